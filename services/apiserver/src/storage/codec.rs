//! Converts between stored values and [`Stored`] objects.
//!
//! Values are JSON, or protobuf if kube-apiserver wrote them. Only the top-level keys, the metadata and the selectable
//! fields of JSON are parsed; the rest is copied verbatim.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_kinds::custom::CrdKinds;
use trireme_machinery::codec::{deep, json_writer, protobuf};
use trireme_machinery::schema::decode::Strictness;
use trireme_telemetry::Cause;

use super::raw_object::RawObject;
use super::serialized::{RawParts, Serialized};
use crate::error::{Error, ValueError};
use crate::types::{Stored, Strings, TypeMeta};

/// The prefix of every [`Stored`] body, which the revision follows.
const BODY_PREFIX: &str = r#"{"metadata":{"resourceVersion":""#;

/// Builds `Stored` objects of one kind.
#[derive(Debug, Clone)]
pub(crate) struct Codec {
    /// The kind in its storage version.
    pub(crate) kind: Arc<Kind>,
    /// For a custom resource, the kind in every version of its CRD.
    pub(crate) versions: Arc<[Arc<Kind>]>,
    type_meta: Arc<TypeMeta>,
    /// The codecs of earlier storage versions, if their objects keep that version until they are converted.
    older: Arc<[Codec]>,
}

// === impl Codec ===

impl Codec {
    /// Creates the codec for a kind in its storage version.
    pub(crate) fn new(kind: Arc<Kind>) -> Self {
        let field_names = kind.hooks.selectable_field_names().into_iter().map(str::to_owned).collect();
        let type_meta = TypeMeta { api_version: kind.api_version(), kind: kind.kind.clone(), field_names };
        Self { kind, versions: Arc::default(), type_meta: Arc::new(type_meta), older: Arc::default() }
    }

    /// Creates the codec for a CRD's kind.
    pub(crate) fn for_crd(crd: &CrdKinds) -> Self {
        let CrdKinds { stored, versions, .. } = crd;
        // Without a conversion webhook, every object is read as the storage version.
        let uses_webhook = stored.custom.as_ref().is_some_and(|custom| custom.conversion.is_some());
        let older = versions.iter().filter(|kind| uses_webhook && kind.version != stored.version);
        let older = older.cloned().map(Self::new).collect();
        Self { versions: versions.as_slice().into(), older, ..Self::new(stored.clone()) }
    }

    /// Decodes a decrypted store value.
    pub(crate) fn read(
        &self,
        key: &str,
        value: &[u8],
        revision: i64,
        cause: Option<Arc<Cause>>,
    ) -> Result<Stored, Error> {
        let result = if value.starts_with(protobuf::MAGIC) {
            self.read_protobuf(value).map(|object| self.build(key, &object, revision, cause))
        } else if !deep::is_within_depth_limit(value) {
            Err(ValueError::TooDeep)
        } else if self.kind.custom.is_some() || may_lack_defaults(value) {
            // Its CRD or its kind's defaults may have changed since it was written.
            deep::from_slice(value).map_err(ValueError::from).and_then(|object| {
                let codec = self.codec_for(&object);
                let object = codec.apply_defaults(object)?;
                let serialized = Serialized::new(&object);
                let raw = (serialized.value() != value).then(|| Box::new(Bytes::copy_from_slice(value)));
                Ok(Stored { raw, ..codec.build_from_parts(key, &object, &serialized, revision, cause) })
            })
        } else {
            self.parse(key, value, revision, cause).map_err(ValueError::from)
        };
        result.map_err(|source| Error::StoredValue { key: key.to_owned(), source })
    }

    /// The codec of the version that a value names.
    fn codec_for(&self, object: &Value) -> &Self {
        self.older.iter().find(|codec| object["apiVersion"] == *codec.type_meta.api_version).unwrap_or(self)
    }

    /// Decodes a value written by an upstream API server.
    fn read_protobuf(&self, value: &[u8]) -> Result<Value, ValueError> {
        let kind = &self.kind;
        let unknown = protobuf::decode_envelope(value)?;
        if unknown.kind != kind.kind || unknown.api_version != kind.api_version() {
            return Err(ValueError::KindMismatch { kind: unknown.kind, api_version: unknown.api_version });
        }
        self.apply_defaults(protobuf::decode(&kind.schema, kind.ty, unknown.raw)?)
    }

    /// Applies defaults to an object and prunes its unknown fields.
    fn apply_defaults(&self, object: Value) -> Result<Value, ValueError> {
        let kind = &self.kind;
        let (mut object, _) = kind
            .decode(object, Strictness::Ignore)
            .map_err(|error| ValueError::SchemaMismatch(Box::new(kind.cannot_be_handled(&error))))?;
        kind.default(&mut object);
        Ok(object)
    }

    /// Builds a `Stored` from an already decoded object.
    pub(crate) fn build(&self, key: &str, object: &Value, revision: i64, cause: Option<Arc<Cause>>) -> Stored {
        self.build_from_parts(key, object, &Serialized::new(object), revision, cause)
    }

    /// Returns the value to store for an object, and the object as it will be read back, without its revision and
    /// cause. The latter is `None` for a custom resource, because its CRD is applied again on every read.
    pub(crate) fn write(&self, key: &str, object: &Value, raw: RawParts<'_>) -> (Bytes, Option<Stored>) {
        let serialized = Serialized::with_raw_parts(object, raw);
        let stored = self.kind.custom.is_none().then(|| self.build_from_parts(key, object, &serialized, 0, None));
        (serialized.into_bytes(), stored)
    }

    /// Builds a `Stored` from an object that is available both parsed and serialized.
    fn build_from_parts(
        &self,
        key: &str,
        object: &Value,
        serialized: &Serialized<'_>,
        revision: i64,
        cause: Option<Arc<Cause>>,
    ) -> Stored {
        self.assemble(key, &serialized.metadata(), &serialized.members(), self.fields(object), revision, cause)
    }

    fn parse(
        &self,
        key: &str,
        value: &[u8],
        revision: i64,
        cause: Option<Arc<Cause>>,
    ) -> Result<Stored, serde_json::Error> {
        let parts: RawObject<'_> = serde_json::from_slice(value)?;
        let metadata = parts.get("metadata").map(serde_json::from_str).transpose()?.unwrap_or_default();
        let fields = self.fields(&parts.parse_paths(&self.kind.hooks.selectable_field_paths())?);
        Ok(self.assemble(key, &metadata, &parts, fields, revision, cause))
    }

    /// Extracts the selectable fields.
    fn fields(&self, object: &Value) -> Strings {
        self.type_meta.field_names.iter().map(|name| self.kind.hooks.selectable_field(object, name)).collect()
    }

    fn assemble(
        &self,
        key: &str,
        metadata: &RawObject<'_>,
        parts: &RawObject<'_>,
        field_values: Strings,
        revision: i64,
        cause: Option<Arc<Cause>>,
    ) -> Stored {
        let labels: BTreeMap<Box<str>, Option<Box<str>>> = metadata.parse_or_default("labels");
        let (body, managed_fields) = write_body(metadata, revision, parts);
        Stored {
            type_meta: self.type_meta.clone(),
            key: key.into(),
            namespace: metadata.parse_or_default("namespace"),
            name: metadata.parse_or_default("name"),
            uid: metadata.parse_or_default("uid"),
            revision,
            cause,
            labels: labels.into_iter().map(|(key, value)| (key, value.unwrap_or_default())).collect(),
            field_values,
            body: body.into(),
            raw: None,
            has_stale_key: false,
            managed_fields,
        }
    }
}

/// Whether a value has a field that the first release stored without its default. Such an object is defaulted when it
/// is read. Otherwise any update of a Pod would look like a forbidden change to its spec, and any update of a
/// Deployment like a new template.
fn may_lack_defaults(value: &[u8]) -> bool {
    const MARKERS: [&str; 3] = [r#""service":null"#, r#""azureDisk":"#, r#""fileKeyRef":"#];
    std::str::from_utf8(value).is_ok_and(|text| MARKERS.iter().any(|marker| text.contains(marker)))
}

/// Returns the same content at another revision, such as an object's last version at the revision of its deletion.
pub(crate) fn at_revision(last: &Stored, revision: i64, cause: Option<Arc<Cause>>) -> Stored {
    let (old_revision, new_revision) = (last.revision.to_string(), revision.to_string());
    let old_body = last.body.read();
    let rest = old_body.get(BODY_PREFIX.len() + old_revision.len()..).unwrap_or_default();
    let body = Bytes::from([BODY_PREFIX.as_bytes(), new_revision.as_bytes(), rest].concat()).into();
    let shift = |at: usize| at + new_revision.len() - old_revision.len();
    let managed_fields = shift(last.managed_fields.start)..shift(last.managed_fields.end);
    Stored { revision, cause, body, managed_fields, ..last.clone() }
}

/// Returns the body of a [`Stored`] and the range of its managed fields, which come last in the metadata.
pub(super) fn write_body(metadata: &RawObject<'_>, revision: i64, parts: &RawObject<'_>) -> (Bytes, Range<usize>) {
    let mut body = Vec::with_capacity(BODY_PREFIX.len() + parts.min_len() + 24);
    body.extend_from_slice(BODY_PREFIX.as_bytes());
    body.extend_from_slice(revision.to_string().as_bytes());
    body.push(b'"');
    for (name, value) in metadata.iter().filter(|(name, _)| !matches!(*name, "resourceVersion" | "managedFields")) {
        push_member(&mut body, name, value);
    }
    let managed_start = body.len();
    if let Some(managed_fields) = metadata.get("managedFields") {
        push_member(&mut body, "managedFields", managed_fields);
    }
    let managed_range = managed_start..body.len();
    body.push(b'}');
    for (name, value) in parts.iter().filter(|(name, _)| !matches!(*name, "metadata" | "kind" | "apiVersion")) {
        push_member(&mut body, name, value);
    }
    body.push(b'}');
    body.shrink_to_fit();
    (body.into(), managed_range)
}

/// Appends a member to a non-empty object.
pub(super) fn push_member(body: &mut Vec<u8>, name: &str, value: &str) {
    body.push(b',');
    json_writer::write_string(body, name);
    body.push(b':');
    body.extend_from_slice(value.as_bytes());
}

/// Returns the value to store for an object. It omits the resourceVersion, which the store assigns.
pub(crate) fn value(object: &Value) -> Bytes {
    Serialized::new(object).into_bytes()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::Registry;

    use super::*;

    #[test]
    fn pod_from_first_release_gets_current_defaults() {
        let codec = Codec::new(Registry::builtin().by_resource("", "v1", "pods").unwrap());
        let container = json!({"name": "c", "livenessProbe": {"grpc": {"port": 1, "service": null}}});
        let pod = json!({"metadata": {"name": "a"}, "spec": {"containers": [container]}});
        let read = codec.read("/k", &value(&pod), 7, None).unwrap().value();
        assert_eq!(read["spec"]["containers"][0]["livenessProbe"]["grpc"], json!({"port": 1, "service": ""}));
    }

    #[test]
    fn encodes_with_and_without_managed_fields() {
        let codec = Codec::new(Registry::builtin().by_resource("", "v1", "configmaps").unwrap());
        let object = json!({
            "metadata": {"name": "a", "managedFields": [{"manager": "m, \"}"}], "zone": "z"},
            "data": {"metadata": "}", "quo\"te": "x"},
        });
        let created = codec.build("/k", &object, 7, None);
        let read = codec.read("/k", &value(&object), 7, None).unwrap();
        let later = at_revision(&read, 10, None);
        for (stored, revision) in [(&created, "7"), (&read, "7"), (&later, "10")] {
            let mut expected = object.clone();
            expected["apiVersion"] = json!("v1");
            expected["kind"] = json!("ConfigMap");
            expected["metadata"]["resourceVersion"] = json!(revision);
            assert_eq!(serde_json::from_slice::<Value>(&stored.encode()).unwrap(), expected);
            assert_eq!(serde_json::from_slice::<Value>(&stored.metadata()).unwrap(), expected["metadata"]);
            expected["metadata"].as_object_mut().unwrap().remove("managedFields");
            assert_eq!(serde_json::from_slice::<Value>(&stored.encode_without_managed_fields()).unwrap(), expected);
            expected.as_object_mut().unwrap().retain(|part, _| !["data", "quo\"te"].contains(&part.as_str()));
            assert_eq!(serde_json::from_slice::<Value>(&stored.encode_metadata()).unwrap(), expected);
        }
        let bare = codec.build("/k", &json!({"metadata": {"name": "a"}}), 7, None);
        assert_eq!(bare.encode(), bare.encode_without_managed_fields());
        assert_eq!(bare.encode(), bare.encode_metadata());
    }

    /// The object prepared before a write equals the one decoded afterwards.
    #[test]
    fn prepared_object_equals_the_one_read_back() {
        let kind = Registry::builtin().by_resource("", "v1", "pods").unwrap();
        let codec = Codec::new(kind);
        let object = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "a", "namespace": "n", "uid": "u", "resourceVersion": "3", "labels": {"b": "1", "a": "2"},
                         "managedFields": [{"manager": "m"}]},
            "spec": {"nodeName": "n1", "containers": [{"name": "c"}]}, "status": {"phase": "Running"},
        });
        let (value, pending) = codec.write("/k", &object, RawParts::default());
        let read = codec.read("/k", &value, 12, None).unwrap();
        assert_eq!(format!("{:?}", at_revision(&pending.unwrap(), 12, None)), format!("{read:?}"));
        assert_eq!((read.field("spec.nodeName"), read.field("status.phase")), ("n1", "Running"));
    }

    #[test]
    fn preserves_raw_member_text() {
        let codec = Codec::new(Registry::builtin().by_resource("apps", "v1", "controllerrevisions").unwrap());
        let object = json!({"metadata": {"name": "a"}, "data": {"a": 1}, "revision": 1});
        let raw = RawParts { member: Some(("data", r#"{"a": 1}"#)), ..RawParts::default() };
        let (value, pending) = codec.write("/k", &object, raw);
        let read = codec.read("/k", &value, 12, None).unwrap();
        assert_eq!(at_revision(&pending.unwrap(), 12, None).body, read.body);
        assert!(String::from_utf8_lossy(&read.body.read()).contains(r#""data":{"a": 1}"#), "{read:?}");
        assert_eq!(read.value()["data"], object["data"]);
    }

    /// `status.successful` is Kubernetes' selector name for a different Job field.
    #[test]
    fn job_status_successful_selects_succeeded() {
        let kind = Registry::builtin().by_resource("batch", "v1", "jobs").unwrap();
        let job = json!({"metadata": {"name": "a"}, "status": {"succeeded": 3}});
        let read = Codec::new(kind).read("/k", &value(&job), 1, None).unwrap();
        assert_eq!(read.field("status.successful"), "3");
    }

    /// A kind may read a selectable field from a path other than its name, so that path must be decoded too.
    #[test]
    fn selectable_fields_match_the_parsed_object() {
        let kinds = Registry::builtin().iter().filter(|kind| !kind.hooks.selectable_field_names().is_empty());
        // A field of the wrong type counts as absent.
        for (kind, sample) in kinds.flat_map(|kind| [json!("x"), json!(7), json!(true)].map(|sample| (kind, sample))) {
            let mut object = json!({"metadata": {"name": "a"}});
            for path in kind.hooks.selectable_field_paths() {
                let field = path.split('.').fold(&mut object, |value, key| &mut value[key]);
                *field = sample.clone();
            }
            let stored = Codec::new(kind.clone()).read("/k", &value(&object), 1, None).unwrap();
            let actual: Vec<(String, String)> = stored.fields().map(|(k, v)| (k.to_owned(), v.to_owned())).collect();
            let names = kind.hooks.selectable_field_names().into_iter();
            let expected: Vec<_> =
                names.map(|name| (name.to_owned(), kind.hooks.selectable_field(&object, name))).collect();
            assert_eq!(actual, expected, "{} with {sample}", kind.plural);
        }
    }
}
