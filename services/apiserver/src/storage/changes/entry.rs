//! Turns stored versions into entries of the change feed, and leaves out heartbeats.

use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;
use trireme_machinery::codec::{deep, protobuf};
use trireme_machinery::gvk::GroupResource;
use trireme_proto::mvccpb::event::EventType;
use trireme_proto::mvccpb::{Event, KeyValue};

use super::redact::redact;
use crate::storage::codec::{self, Codec};
use crate::storage::encryption::ENCRYPTED_PREFIX;
use crate::storage::raw_object::RawObject;
use crate::storage::{Encryption, follow, keys};

/// A version of an object.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Entry {
    action: Action,
    revision: i64,
    /// The resource and its group, such as `deployments.apps`.
    resource: String,
    namespace: String,
    name: String,
    uid: String,
    /// Whether the write changed nothing but the status.
    status_only: bool,
    /// The time of the write; 0 if unknown.
    time_micros: i64,
    /// Absent if no API server with a change feed made the write, and in snapshots.
    #[serde(skip_serializing_if = "Option::is_none")]
    author: Option<Box<RawValue>>,
    /// Without `managedFields`. Absent for a deletion, and if the value cannot be decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<Box<RawValue>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
enum Action {
    Created,
    Updated,
    Deleted,
    /// It existed at the revision of a snapshot.
    Observed,
}

/// Decodes the values of any resource.
pub(crate) struct Decoder<'a> {
    pub(crate) root: &'a str,
    /// Finds the codec of a resource by its part of the key.
    pub(crate) codec: &'a (dyn Fn(&str) -> Option<Codec> + Sync),
    pub(crate) encryption: &'a Encryption,
}

/// What a key refers to.
struct Target<'a> {
    key: &'a str,
    resource: GroupResource,
    /// None for a custom resource whose definition has been deleted since.
    codec: Option<Codec>,
    namespace: &'a str,
    name: &'a str,
}

impl Decoder<'_> {
    /// The entry for an event of the log, unless it is a heartbeat or not about an object.
    pub(super) async fn event(&self, event: &Event, author: Option<&RawValue>) -> Option<Entry> {
        let version = event.kv.as_ref()?;
        let action = match event.r#type() {
            EventType::Delete => Action::Deleted,
            EventType::Put if version.create_revision == version.mod_revision => Action::Created,
            EventType::Put => Action::Updated,
        };
        let entry = self.entry(action, version, event.prev_kv.as_ref()).await?;
        Some(Entry { author: author.map(RawValue::to_owned), ..entry })
    }

    /// The entry for an object of a snapshot.
    pub(super) async fn snapshot_entry(&self, version: &KeyValue) -> Option<Entry> {
        self.entry(Action::Observed, version, None).await
    }

    async fn entry(&self, action: Action, version: &KeyValue, previous: Option<&KeyValue>) -> Option<Entry> {
        let target = self.target(follow::key_of(version)?)?;
        let resource = target.resource.to_string();
        if resource == "leases.coordination.k8s.io" {
            return None;
        }
        let before = self.decode_json(&target, previous).await;
        let after = self.decode_json(&target, (action != Action::Deleted).then_some(version)).await;
        let old = before.as_deref().and_then(Members::parse);
        let new = after.as_deref().and_then(Members::parse);
        let status_only = old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| is_status_only(old, new));
        let update = before.as_deref().zip(after.as_deref());
        if status_only && resource == "nodes" && update.is_some_and(|(before, after)| is_node_heartbeat(before, after))
        {
            return None;
        }
        let latest = if action == Action::Deleted { &old } else { &new };
        let uid = latest.as_ref().map(|latest| latest.metadata.parse_or_default("uid"));
        let mut object = new.map(|new| strip_managed_fields(&new, version.mod_revision));
        if resource == "secrets" || version.value.starts_with(ENCRYPTED_PREFIX) {
            let before = before.as_deref().map(parse);
            object = object.map(|json| redact(&parse(&json), before.as_ref()).to_string().into());
        }
        Some(Entry {
            action,
            revision: version.mod_revision,
            resource,
            namespace: target.namespace.to_owned(),
            name: target.name.to_owned(),
            uid: uid.unwrap_or_default(),
            status_only,
            time_micros: super::written_at(version),
            author: None,
            object: object.and_then(|json| RawValue::from_string(String::from_utf8(json).ok()?).ok()),
        })
    }

    fn target<'k>(&self, key: &'k str) -> Option<Target<'k>> {
        let registered =
            keys::resource_candidates(self.root, key).find_map(|(storage, rest)| Some(((self.codec)(storage)?, rest)));
        let (resource, codec, rest) = match registered {
            Some((codec, rest)) => (codec.kind.group_resource(), Some(codec), rest),
            None => {
                let (storage, rest) = keys::resource_candidates(self.root, key).next()?;
                let (group, plural) = storage.split_once('/').filter(|(group, _)| group.contains('.'))?;
                (GroupResource::new(group, plural), None, rest)
            }
        };
        let (namespace, name) = rest.split_once('/').unwrap_or(("", rest));
        Some(Target { key, resource, codec, namespace, name })
    }

    /// A stored value, decrypted and as JSON.
    async fn decode_json(&self, target: &Target<'_>, version: Option<&KeyValue>) -> Option<Bytes> {
        let version = version?;
        self.encryption.fetch_keys(std::iter::once(&version.value)).await;
        let value = self.encryption.decrypt(&target.resource, target.key, &version.value).ok()?.value;
        if !value.starts_with(protobuf::MAGIC) {
            return Some(value);
        }
        Some(target.codec.as_ref()?.read(target.key, &value, version.mod_revision, None).ok()?.encode())
    }
}

/// The unparsed members of an object and of its metadata.
struct Members<'a> {
    object: RawObject<'a>,
    metadata: RawObject<'a>,
}

impl<'a> Members<'a> {
    fn parse(json: &'a [u8]) -> Option<Self> {
        let object: RawObject<'_> = serde_json::from_slice(json).ok()?;
        Some(Self { metadata: serde_json::from_str(object.get("metadata")?).ok()?, object })
    }
}

/// An object's JSON with a `resourceVersion` and without `managedFields`.
fn strip_managed_fields(members: &Members<'_>, revision: i64) -> Vec<u8> {
    let (body, managed_fields) = codec::write_body(&members.metadata, revision, &members.object);
    let mut object = [&body[..managed_fields.start], &body[managed_fields.end..body.len() - 1]].concat();
    for (name, value) in members.object.iter().filter(|(name, _)| matches!(*name, "apiVersion" | "kind")) {
        codec::push_member(&mut object, name, value);
    }
    object.push(b'}');
    object
}

/// Compares the stored text, which an API server prints the same way each time.
fn is_status_only(before: &Members<'_>, after: &Members<'_>) -> bool {
    fn are_equal(a: &RawObject<'_>, b: &RawObject<'_>, ignored: &[&str]) -> bool {
        let is_compared = |(name, _): &(&str, &str)| !ignored.contains(name);
        a.iter().filter(is_compared).eq(b.iter().filter(is_compared))
    }
    are_equal(&before.object, &after.object, &["metadata", "status"])
        && are_equal(&before.metadata, &after.metadata, &["managedFields", "resourceVersion"])
}

/// Whether two statuses of a Node differ only in when the kubelet last reported its conditions.
fn is_node_heartbeat(before: &[u8], after: &[u8]) -> bool {
    let status = |node: &[u8]| {
        let mut status = parse(node).get_mut("status").map(Value::take).unwrap_or_default();
        let conditions = status.get_mut("conditions").and_then(Value::as_array_mut);
        for condition in conditions.into_iter().flatten().filter_map(Value::as_object_mut) {
            condition.remove("lastHeartbeatTime");
        }
        status
    };
    status(before) == status(after)
}

fn parse(json: &[u8]) -> Value {
    deep::from_slice(json).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn adds_revision_and_strips_managed_fields() {
        let mut object = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "1"},
            "metadata": {"name": "m", "uid": "u", "managedFields": [{"manager": "kubectl"}]},
        });
        let json = strip_managed_fields(&Members::parse(object.to_string().as_bytes()).unwrap(), 7);
        object["metadata"] = json!({"name": "m", "uid": "u", "resourceVersion": "7"});
        assert_eq!(serde_json::from_slice::<Value>(&json).unwrap(), object);
    }

    #[test]
    fn label_and_spec_changes_are_not_status_only() {
        let before = Members::parse(br#"{"metadata":{"name":"a"},"spec":1,"status":1}"#).unwrap();
        for (after, expected) in [
            (r#"{"metadata":{"managedFields":[],"name":"a"},"spec":1,"status":2}"#, true),
            (r#"{"metadata":{"name":"a"},"spec":2,"status":1}"#, false),
            (r#"{"metadata":{"labels":{"a":"b"},"name":"a"},"spec":1,"status":1}"#, false),
        ] {
            assert_eq!(is_status_only(&before, &Members::parse(after.as_bytes()).unwrap()), expected, "{after}");
        }
    }

    #[test]
    fn detects_node_heartbeats() {
        let node = |status: &str, time: &str| {
            let conditions = json!([{"type": "Ready", "status": status, "lastHeartbeatTime": time}]);
            json!({"metadata": {"name": "n", "resourceVersion": time}, "status": {"conditions": conditions}})
                .to_string()
                .into_bytes()
        };
        assert!(is_node_heartbeat(&node("True", "1"), &node("True", "2")));
        assert!(!is_node_heartbeat(&node("True", "1"), &node("False", "2")));
    }
}
