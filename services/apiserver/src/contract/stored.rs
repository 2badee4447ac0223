//! An object in the watch cache: encoded once, served many times.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use trireme_machinery::codec::deep;
use trireme_machinery::labels;
use trireme_telemetry::Cause;

/// The `apiVersion` and `kind` of what is stored under one prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TypeMeta {
    /// As `apps/v1`.
    pub(crate) api_version: String,
    /// As `Deployment`.
    pub(crate) kind: String,
}

/// What of an object's metadata is asked for at every request of a client or a worker.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Summary {
    /// When it may go; None while nobody asked for its deletion.
    pub(crate) deletion_timestamp: Option<Timestamp>,
    /// Its annotations.
    pub(crate) annotations: Option<BTreeMap<String, String>>,
}

/// Names and their values.
pub(crate) type Pairs = Box<[(Box<str>, Box<str>)]>;

/// A version of an object. Immutable and shared.
#[derive(Debug, Clone)]
pub(crate) struct Stored {
    /// What it is.
    pub(crate) type_meta: Arc<TypeMeta>,
    /// Its key in the store.
    pub(crate) key: Box<str>,
    /// Its namespace; empty for cluster-scoped objects.
    pub(crate) namespace: Box<str>,
    /// Its name.
    pub(crate) name: Box<str>,
    /// Its uid.
    pub(crate) uid: Box<str>,
    /// Its resourceVersion.
    pub(crate) revision: i64,
    /// Why this version was written.
    pub(crate) cause: Option<Arc<Cause>>,
    /// Its labels, sorted by key.
    pub(crate) labels: Pairs,
    /// What field selectors can ask for, beside name and namespace.
    pub(crate) fields: Pairs,
    /// The object as JSON without `apiVersion` and `kind`, `metadata` first, and in it the resourceVersion.
    pub(crate) body: Bytes,
    /// The value as it is stored, if its definition reads it as another: a later definition may read it otherwise again.
    pub(crate) raw: Option<Bytes>,
    /// Whether it would be sealed with another key now. A plugin's key changes at any time, so only a read of the store says
    /// this, never the cache.
    pub(crate) stale: bool,
    /// Where `metadata.managedFields` stand in the body, with the comma before them: at the end of the metadata, and empty
    /// where there are none.
    pub(crate) managers: Range<usize>,
}

// === impl Stored ===

impl Stored {
    /// The object, parsed. It costs a parse: callers that need it again keep it.
    pub(crate) fn value(&self) -> Value {
        let mut value: Value = deep::from_slice(&self.body).unwrap_or_default();
        if let Value::Object(map) = &mut value {
            map.insert("apiVersion".to_owned(), Value::String(self.type_meta.api_version.clone()));
            map.insert("kind".to_owned(), Value::String(self.type_meta.kind.clone()));
        }
        value
    }

    /// A part of its metadata, without a parse of the whole.
    pub(crate) fn glance(&self) -> Summary {
        #[derive(Default, Deserialize)]
        struct Object {
            metadata: Summary,
        }
        serde_json::from_slice::<Object>(&self.body).unwrap_or_default().metadata
    }

    /// What a field selector finds under a name of its kind.
    pub(crate) fn field(&self, name: &str) -> &str {
        self.fields.iter().find_map(|(known, value)| (**known == *name).then_some(&**value)).unwrap_or_default()
    }

    /// The whole object as JSON, with `kind` and `apiVersion` in front.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.body.len() + 64);
        self.encode_into(&mut out);
        out.into()
    }

    /// The object as JSON without `metadata.managedFields`.
    pub(crate) fn encode_unmanaged(&self) -> Bytes {
        if self.managers.is_empty() {
            return self.encode();
        }
        let (before, behind) = (&self.body[..self.managers.start], &self.body[self.managers.end..]);
        let mut out = Vec::with_capacity(before.len() + behind.len() + 64);
        prefixed(&self.type_meta, before, &mut out);
        out.extend_from_slice(behind);
        out.into()
    }

    /// The object as JSON with nothing but its metadata, and that without `managedFields`.
    pub(crate) fn encode_metadata(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.managers.start + 64);
        prefixed(&self.type_meta, &self.body[..self.managers.start], &mut out);
        out.extend_from_slice(b"}}");
        out.into()
    }

    /// Its metadata as JSON.
    pub(crate) fn metadata(&self) -> &[u8] {
        // It is the first of the body, and ends behind the managed fields.
        self.body.get(r#"{"metadata":"#.len()..=self.managers.end).unwrap_or(b"{}")
    }

    /// Appends the whole object as JSON.
    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) {
        prefixed(&self.type_meta, &self.body, out);
    }

    /// The value of a label.
    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        let at = self.labels.binary_search_by(|(k, _)| (**k).cmp(key)).ok()?;
        Some(&self.labels[at].1)
    }
}

impl labels::Labels for Stored {
    fn lookup(&self, key: &str) -> Option<&str> {
        self.label(key)
    }
}

/// Appends `body` (a JSON object) with `kind` and `apiVersion` in front.
pub(crate) fn prefixed(type_meta: &TypeMeta, body: &[u8], out: &mut Vec<u8>) {
    // Kinds and versions are names of letters, digits, dots and slashes: nothing to escape.
    out.extend_from_slice(b"{\"kind\":\"");
    out.extend_from_slice(type_meta.kind.as_bytes());
    out.extend_from_slice(b"\",\"apiVersion\":\"");
    out.extend_from_slice(type_meta.api_version.as_bytes());
    out.push(b'"');
    let rest = body.get(1..).unwrap_or_default();
    if rest.first().is_some_and(|b| *b != b'}') {
        out.push(b',');
    }
    out.extend_from_slice(rest);
}
