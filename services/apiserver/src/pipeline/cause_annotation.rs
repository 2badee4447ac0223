//! Shows an object's intent as the annotation of KEP-5915 to a client that opts in; see `docs/guides/operators.md`.
//!
//! The annotation exists only in that client's responses. It is removed from whatever the client writes.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::codec::deep;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, tree};
use trireme_telemetry::{Hop, TraceParent};

use super::update::Change;
use crate::types::{Request, Stored};

const ANNOTATION: &str = "tracing.k8s.io/traceparent";
/// The start of every [`Stored::body`].
const METADATA_PREFIX: &[u8] = br#"{"metadata":"#;

/// Whether the client has opted in.
pub(super) fn is_requested(request: &Request) -> bool {
    request.param("triremeCauses") == Some("annotation")
}

/// Returns a copy of the object that has the annotation, or the object itself if it has no intent.
pub(crate) fn annotate(stored: &Arc<Stored>) -> Arc<Stored> {
    let Some(intent) = intent(stored) else { return stored.clone() };

    // Only the metadata before the managed fields is parsed, which is a small part of most objects.
    let body = stored.body.read();
    let (head, tail) = body.split_at(stored.managed_fields.start);
    let metadata = deep::from_slice::<Value>(&[&head[METADATA_PREFIX.len()..], b"}".as_slice()].concat());
    let Ok(mut metadata) = metadata else { return stored.clone() };
    tree::set(&mut metadata, &["annotations", ANNOTATION], intent.to_string());

    // The tail has the brace that closes the metadata.
    let mut annotated = [METADATA_PREFIX, metadata.to_string().as_bytes()].concat();
    annotated.pop();
    let managed_fields = annotated.len()..annotated.len() + stored.managed_fields.len();
    annotated.extend_from_slice(tail);
    Arc::new(Stored { body: Bytes::from(annotated).into(), managed_fields, ..Stored::clone(stored) })
}

fn intent(stored: &Stored) -> Option<TraceParent> {
    Hop::Watch.propagate(stored.cause.as_deref()?.intent)
}

/// Removes the annotation from a new object or an applied configuration.
pub(super) fn remove(object: &mut Value) {
    restore(object, &Value::Null);
}

/// Gives the annotation the value that it has at the same place of `old`, which is usually none. This covers the whole
/// object, because operators copy annotations into Pod templates, where each new value would start a rollout.
fn restore(new: &mut Value, old: &Value) {
    match new {
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                restore(item, &old[index]);
            }
        }
        Value::Object(fields) => fields.retain(|name, value| {
            if name == ANNOTATION && value.is_string() {
                value.clone_from(&old[ANNOTATION]);
                return !value.is_null();
            }

            let had_annotation = value.get(ANNOTATION).is_some();
            restore(value, &old[name]);
            let is_emptied = had_annotation && value.as_object().is_some_and(|rest| rest.is_empty());
            !(is_emptied && name == "annotations")
        }),
        _ => {}
    }
}

/// A change by a client that sees the annotation.
pub(super) struct AnnotatedChange<'a> {
    change: &'a mut dyn Change,
    intent: Option<TraceParent>,
}

impl<'a> AnnotatedChange<'a> {
    /// `cached` is the object to be changed, as a read would find it.
    pub(super) fn new(change: &'a mut dyn Change, cached: Option<&Stored>) -> Self {
        Self { change, intent: cached.and_then(intent) }
    }
}

#[async_trait]
impl Change for AnnotatedChange<'_> {
    async fn apply(&mut self, old: Option<&Value>) -> Result<Value, Status> {
        // A JSON patch is written against the object that the client has read, and may rely on its map of annotations.
        let mut seen = old.cloned();
        if let (Some(seen), Some(intent)) = (&mut seen, self.intent) {
            meta::set_annotation(seen, ANNOTATION, &intent.to_string());
        }

        let mut new = self.change.apply(seen.as_ref()).await?;
        restore(&mut new, old.unwrap_or(&Value::Null));
        Ok(new)
    }

    async fn validate(&mut self, new: &Value, old: &Value) -> Result<(), Status> {
        self.change.validate(new, old).await
    }

    fn can_create(&self, kind: &Kind) -> bool {
        self.change.can_create(kind)
    }

    fn uid(&self) -> Option<&str> {
        self.change.uid()
    }
}
