//! Maintains `metadata.managedFields`.

use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::meta;
use trireme_machinery::ownership::{
    self, ApplyError, Conflict, ConversionError, Element, FieldWriter, OneVersion, Set, Version, Versions,
};
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::status::{Cause, Reason, Status, cause};

use super::engine::Engine;
use crate::conversion::uses_webhook;
use crate::input::options::WriteOptions;
use crate::types::{Context, Request};

/// The maximum length of a field manager's name.
const MAX_MANAGER_LEN: usize = 128;
/// The manager name of a client that provides none.
const UNKNOWN_MANAGER: &str = "unknown";

/// Tracks field ownership for one write.
pub(super) struct FieldManager<'a> {
    pub(super) engine: &'a Engine,
    pub(super) context: &'a Context,
    /// The kind of the request's object.
    pub(super) kind: &'a Kind,
    pub(super) subresource: &'a str,
    pub(super) options: &'a WriteOptions,
}

// === impl FieldManager ===

impl FieldManager<'_> {
    /// Records field ownership in `new`, unless it is already recorded. `old` is the previous object, or `None` for a
    /// create.
    pub(super) async fn track(&self, old: Option<&Value>, new: &mut Value) {
        if self.options.is_apply {
            return;
        }
        let (version, name) = (version(self.kind, self.subresource), self.name());
        let author = self.author(&version, &name);
        match old {
            Some(old) => author.update(self, old, new).await,
            None => author.update(self, &version.empty(), new).await,
        }
    }

    /// Like [`Self::track`] for a new object without entries, and leaves its entry [folded](ownership::folded).
    pub(super) fn track_folded_create(&self, new: &mut Value) {
        let version = version(self.kind, self.subresource);
        self.author(&version, &self.name()).create_folded(new);
    }

    /// Like [`Self::track`] for objects with folded entries. The top-level fields `untouched` are equal in both.
    pub(super) async fn track_folded_update(&self, old: &Value, new: &mut Value, untouched: &[&str]) {
        let mut version = version(self.kind, self.subresource);
        version.ignored.members.extend(untouched.iter().map(|name| Element::field(name)));
        self.author(&version, &self.name()).update_folded(self, old, new, untouched).await;
    }

    /// Returns the result of applying `desired` to `live`.
    pub(super) async fn apply(&self, live: &Value, desired: &Value) -> Result<Value, Status> {
        let (version, name) = (version(self.kind, self.subresource), self.name());
        let applied = self.author(&version, &name).apply(self, live, desired, self.options.force).await;
        applied.map_err(|rejection| match rejection {
            ApplyError::SchemaMismatch(errors) => {
                let (namespace, name, gvk) = (meta::namespace(desired), meta::name(desired), self.kind.gvk());
                let reason = ownership::format_violations(&errors);
                let message = format!("failed to create typed patch object ({namespace}/{name}; {gvk}): {reason}");
                Status::failure(500, Reason::Unknown, message)
            }
            ApplyError::Conflict(conflicts) => conflict_status(&conflicts),
            ApplyError::Conversion(reason) => Status::failure(500, Reason::Unknown, reason.to_string()),
        })
    }

    fn name(&self) -> String {
        manager_name(&self.options.field_manager, &self.context.user_agent)
    }

    fn author<'b>(&'b self, version: &'b Version, manager: &'b str) -> FieldWriter<'b> {
        FieldWriter { version, manager, subresource: self.subresource, now: self.context.now }
    }

    async fn convert_version(&self, object: Value, from: &str, to: &str) -> Result<Value, Status> {
        let from = self.engine.kind_in_version(self.kind, from).ok_or_else(Status::unknown_resource)?;
        let to = self.engine.kind_in_version(self.kind, to).ok_or_else(Status::unknown_resource)?;
        // Conversion needs a decoded object, and a merged or pruned one is not decoded yet.
        let (object, _) =
            from.decode_merged(object, Strictness::Ignore).map_err(|error| from.cannot_be_handled(&error))?;
        self.engine.components()?.converter.convert(&from, &to, object).await
    }
}

impl Versions for FieldManager<'_> {
    fn find(&self, api_version: &str) -> Option<Version> {
        self.engine.kind_in_version(self.kind, api_version).map(|kind| version(&kind, self.subresource))
    }

    fn share_paths(&self) -> bool {
        self.kind.custom.is_some() && !uses_webhook(self.kind)
    }

    async fn convert(&self, object: Value, from: &str, to: &str) -> Result<Value, ConversionError> {
        self.convert_version(object, from, to).await.map_err(|status| ConversionError(status.message))
    }
}

/// 409, with every field that another manager owns.
fn conflict_status(conflicts: &[Conflict]) -> Status {
    let cause = |conflict: &Conflict| Cause {
        reason: cause::FIELD_MANAGER_CONFLICT.to_owned(),
        message: format!("conflict with {}", conflict.manager),
        field: conflict.field.clone(),
    };
    let message = match conflicts {
        [only] => format!("Apply failed with 1 conflict: conflict with {}: {}", only.manager, only.field),
        several => {
            let mut lines = Vec::new();
            for group in several.chunk_by(|a, b| a.manager == b.manager) {
                lines.extend(group.first().map(|first| format!("conflicts with {}:", first.manager)));
                lines.extend(group.iter().map(|conflict| format!("- {}", conflict.field)));
            }
            format!("Apply failed with {} conflicts: {}", several.len(), lines.join("\n"))
        }
    };
    Status::apply_conflict(conflicts.iter().map(cause).collect(), message)
}

/// Describes `kind` to the field manager, for a write to `subresource`.
fn version(kind: &Kind, subresource: &str) -> Version {
    Version {
        api_version: kind.api_version(),
        schema: kind.schema.clone(),
        ty: kind.ty,
        is_mutable: kind.custom.is_some(),
        ignored: ignored_fields(kind, subresource),
    }
}

/// Records field ownership in an object that is returned but never stored.
pub(crate) async fn set_unstored_managed_fields(
    context: &Context,
    kind: &Kind,
    object: &mut Value,
    request: &Request,
) -> Result<(), Status> {
    let options = WriteOptions::read(request, "CreateOptions")?;
    let (version, manager) = (version(kind, ""), manager_name(&options.field_manager, &context.user_agent));
    let author = FieldWriter { version: &version, manager: &manager, subresource: "", now: context.now };
    author.update(&OneVersion, &version.empty(), object).await;
    Ok(())
}

/// The manager name that the client specified, or else the first part of its user agent.
fn manager_name(specified: &str, user_agent: &str) -> String {
    if !specified.is_empty() {
        return specified.to_owned();
    }
    let first = user_agent.split('/').next().unwrap_or_default();
    let name: String = first.chars().filter(|c| !c.is_control()).take(MAX_MANAGER_LEN).collect();
    if name.is_empty() { UNKNOWN_MANAGER.to_owned() } else { name }
}

/// The fields that a write cannot change: the object's status, or everything but the status.
fn ignored_fields(kind: &Kind, subresource: &str) -> Set {
    Set::of(kind.reset_fields(subresource))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::Registry;
    use trireme_machinery::schema::zero;

    use super::*;

    fn write(kind: &Kind, manager: &str, subresource: &str, old: &Value, new: &mut Value) {
        let (version, now) = (version(kind, subresource), "2026-01-03T00:00:00Z".parse().unwrap());
        let author = FieldWriter { version: &version, manager, subresource, now };
        futures::executor::block_on(author.update(&OneVersion, old, new));
    }

    /// Follows the example in the field management documentation.
    #[test]
    fn update_takes_ownership_and_status_belongs_to_its_subresource() {
        let kind = Registry::builtin().by_resource("", "v1", "configmaps").unwrap();
        let fields = |object: &Value, index: usize| object["metadata"]["managedFields"][index]["fieldsV1"].clone();
        let mut first =
            json!({"metadata": {"name": "test-cm", "labels": {"test-label": "test"}}, "data": {"key": "some value"}});
        write(&kind, "a", "", &zero::zero(&kind.schema, kind.ty), &mut first);
        let labels = json!({"f:labels": {".": {}, "f:test-label": {}}});
        assert_eq!(fields(&first, 0), json!({"f:metadata": labels, "f:data": {".": {}, "f:key": {}}}));
        first["metadata"]["uid"] = json!("u");
        let mut second = first.clone();
        second["data"]["key"] = json!("new value");
        write(&kind, "b", "", &first, &mut second);
        assert_eq!(fields(&second, 0), json!({"f:metadata": labels, "f:data": {}}));
        assert_eq!(fields(&second, 1), json!({"f:data": {"f:key": {}}}));

        let kind = Registry::builtin().by_resource("apps", "v1", "deployments").unwrap();
        let old = json!({"metadata": {"name": "d", "uid": "u", "managedFields": [{"manager": "a", "operation": "Update",
            "apiVersion": "apps/v1", "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:replicas": {}}}}]}, "spec": {"replicas": 1}, "status": {}});
        let mut new = old.clone();
        (new["spec"]["replicas"], new["status"]) = (json!(2), json!({"replicas": 1}));
        write(&kind, "c", "status", &old, &mut new);
        assert_eq!(fields(&new, 1), json!({"f:status": {"f:replicas": {}}}));
        assert_eq!(new["metadata"]["managedFields"][1]["subresource"], "status");
    }

    /// Upstream's rule: a manager that takes fields gets a new timestamp, and keeps the fields it already owned.
    #[test]
    fn heartbeat_updates_only_its_managers_timestamp() {
        let kind = Registry::builtin().by_resource("", "v1", "nodes").unwrap();
        let ready = json!({".": {}, "f:lastHeartbeatTime": {}, "f:status": {}, "f:type": {}});
        let managed_fields = |time: &str| {
            json!([
                {"manager": "kubectl", "operation": "Update", "apiVersion": "v1", "time": "2026-01-01T00:00:00Z",
                 "fieldsType": "FieldsV1", "fieldsV1": {"f:metadata": {"f:labels": {".": {}, "f:a": {}}}}},
                {"manager": "kubelet", "operation": "Update", "apiVersion": "v1", "time": time, "subresource": "status",
                 "fieldsType": "FieldsV1", "fieldsV1": {"f:status": {"f:conditions": {"k:{\"type\":\"Ready\"}": ready}}}},
            ])
        };
        let condition = |heartbeat: &str| json!([{"type": "Ready", "status": "True", "lastHeartbeatTime": heartbeat}]);
        let old = json!({
            "metadata": {"name": "n", "uid": "u", "labels": {"a": "b"}, "managedFields": managed_fields("2026-01-02T00:00:00Z")},
            "status": {"conditions": condition("2026-01-02T00:00:00Z")},
        });
        let mut new = old.clone();
        new["status"]["conditions"] = condition("2026-01-03T00:00:00Z");
        write(&kind, "kubelet", "status", &old, &mut new);
        assert_eq!(new["metadata"]["managedFields"], managed_fields("2026-01-03T00:00:00Z"));
    }

    /// The type is atomic, except in this field.
    #[test]
    fn claim_ref_ownership_is_granular() {
        let kind = Registry::builtin().by_resource("", "v1", "persistentvolumes").unwrap();
        let mut volume = json!({"metadata": {"name": "v"}, "spec": {"claimRef": {"name": "c"}}});
        write(&kind, "a", "", &zero::zero(&kind.schema, kind.ty), &mut volume);
        let fields = &volume["metadata"]["managedFields"][0]["fieldsV1"];
        assert_eq!(*fields, json!({"f:spec": {"f:claimRef": {".": {}, "f:name": {}}}}));
    }

    /// Matches behavior recorded from Kubernetes.
    #[test]
    fn service_account_with_unnamed_secret_has_no_managed_fields() {
        let kind = Registry::builtin().by_resource("", "v1", "serviceaccounts").unwrap();
        let has_managed_fields = |secret: Value| {
            let mut account = json!({"metadata": {"name": "a"}, "secrets": [secret]});
            write(&kind, "a", "", &zero::zero(&kind.schema, kind.ty), &mut account);
            account["metadata"].get("managedFields").is_some()
        };
        assert!(has_managed_fields(json!({"name": "s"})));
        assert!(!has_managed_fields(json!({"kind": "Secret"})));
    }

    #[test]
    fn manager_name_defaults_to_the_user_agent() {
        assert_eq!(manager_name("me", "kubectl/v1.37"), "me");
        assert_eq!(manager_name("", "kubectl/v1.37 (linux)"), "kubectl");
        assert_eq!(manager_name("", ""), "unknown");
    }
}
