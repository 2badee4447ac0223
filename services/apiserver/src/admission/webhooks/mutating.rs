//! MutatingAdmissionWebhook: calls the webhooks one after another.
//!
//! Each webhook sees the previous one's changes, decoded and defaulted again. Audit events record whether the object
//! changed and, at level Request or above, the patch.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::{Map, Value};
use tokio::time::Instant;
use trireme_kinds::Kind;
use trireme_machinery::go::quote;
use trireme_machinery::meta;
use trireme_machinery::patch::json::Patch;
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::status::Status;

use super::super::matching::Matched;
use super::super::versioned::VersionedObjects;
use super::super::{Attributes, Plugin};
use super::call::{self, Call, CallError};
use super::source::Webhook;
use super::{WebhookDispatcher, Webhooks, instrumentation};
use crate::input::decode;
use crate::types::Objects;
use crate::types::audit::Level;
use crate::webhooks::go_json;

/// The key prefixes of the audit annotations that record whether the object was mutated, and the patch.
const MUTATION_ANNOTATION_PREFIX: &str = "mutation.webhook.admission.k8s.io/";
const PATCH_ANNOTATION_PREFIX: &str = "patch.webhook.admission.k8s.io/";

/// The `MutatingAdmissionWebhook` admission plugin.
pub(crate) struct MutatingAdmissionWebhook {
    objects: Arc<dyn Objects>,
    webhooks: Webhooks,
}

/// The result of applying a webhook's patch.
struct Patched {
    /// The object, in the version of the request.
    object: Value,
    /// Whether the object changed.
    mutated: bool,
    /// The patch that the webhook sent.
    patch: Vec<u8>,
}

// === impl MutatingAdmissionWebhook ===

impl MutatingAdmissionWebhook {
    /// Calls the webhooks of `configurations`.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, configurations: Arc<Kind>, dispatcher: WebhookDispatcher) -> Self {
        Self { webhooks: Webhooks::new(objects.clone(), configurations, dispatcher), objects }
    }

    /// Calls one webhook. Returns `None` if it changes nothing.
    async fn invoke(
        &self,
        webhook: &Webhook,
        attributes: &Attributes<'_>,
        matched: &Matched,
        objects: &VersionedObjects<'_>,
    ) -> Result<Option<Patched>, CallError> {
        let call = Call { webhook, attributes, matched, objects, mutating: true };
        let started = Instant::now();
        let result = self.call_and_patch(&call).await;
        instrumentation::record(&call, started.elapsed(), result.as_ref().err());
        result
    }

    async fn call_and_patch(&self, call: &Call<'_>) -> Result<Option<Patched>, CallError> {
        let &Call { webhook, attributes, matched, objects, .. } = call;
        let dispatcher = &self.webhooks.dispatcher;
        let verdict = call.invoke(&dispatcher.clients).await?;
        let Some(patch) = read_patch(&verdict.patch)? else { return Ok(None) };
        let Some(object) = objects.object.as_deref() else {
            let name = quote(&webhook.name);
            return Err(internal(format!(
                "admission webhook {name} attempted to modify the object, which is not supported for this operation"
            )));
        };
        if verdict.patch_type != "JSONPatch" {
            return Err(CallError::failed(400, format!("unsupported patch type {}", quote(&verdict.patch_type))));
        }
        let kind = matched.body_kind(&self.objects.reader().kinds());
        let kind = kind.ok_or_else(|| internal(format!("no kind {} is registered", matched.gvk)))?;
        let patched = patch.apply(object).map_err(|error| internal(error.to_string()))?;
        if changes_kind(object, &patched) {
            return Err(internal(format!("admission webhook {} changed the object's kind", quote(&webhook.name))));
        }
        let decoded = decode::decode(&kind, patched, Strictness::Ignore);
        let (mut changed, _) = decoded.map_err(|status| internal(status.message))?;
        let mutated = changed != *object;
        kind.default(&mut changed);
        if matched.gvk != attributes.gvk() {
            let converted = dispatcher.converter.convert(&matched.kind, attributes.kind, changed).await;
            changed = converted.map_err(|status| internal(status.message))?;
        }
        Ok(Some(Patched { object: changed, mutated, patch: verdict.patch }))
    }
}

fn internal(reason: String) -> CallError {
    CallError::Internal(Status::internal(reason))
}

/// Parses a webhook's patch. Returns `None` if it has no operations.
fn read_patch(text: &[u8]) -> Result<Option<Patch>, CallError> {
    if text.is_empty() {
        return Ok(None);
    }

    let undecodable =
        |reason: String| CallError::failed(503, format!("received undecodable patch in webhook response: {reason}"));
    let mut operations: Vec<Map<String, Value>> =
        go_json::parse(text).and_then(go_json::from_value).map_err(undecodable)?;
    if operations.is_empty() {
        return Ok(None);
    }

    // Upstream reads a field only when an operation needs it. One of the wrong type is then an error in applying the
    // patch, which no `failurePolicy` ignores.
    for operation in &mut operations {
        operation.retain(|name, value| name == "value" || value.is_string());
    }
    Patch::decode(&Value::from(operations)).map(Some).map_err(|error| undecodable(error.to_string()))
}

/// Whether a patch named another kind or version. Removing either field is allowed, since decoding restores it.
fn changes_kind(original: &Value, patched: &Value) -> bool {
    let differs = |before: &str, after: &str| !after.is_empty() && after != before;
    differs(meta::kind(original), meta::kind(patched))
        || differs(meta::api_version(original), meta::api_version(patched))
}

#[async_trait]
impl Plugin for MutatingAdmissionWebhook {
    fn name(&self) -> &'static str {
        "MutatingAdmissionWebhook"
    }

    fn configure(&mut self, configuration: Option<Value>) -> Result<(), String> {
        self.webhooks.configure(configuration)
    }

    fn is_costly(&self, resource: &str) -> bool {
        self.webhooks.source.is_costly(resource)
    }

    fn may_expose(&self, resource: &str) -> bool {
        self.webhooks.source.may_match(resource)
    }

    fn handles(&self, _: super::super::Operation) -> bool {
        true
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        let webhooks = self.webhooks.applicable(attributes)?;
        if webhooks.is_empty() {
            return Ok(());
        }
        let is_reinvoke = attributes.reinvocation.is_reinvoke;
        if is_reinvoke {
            attributes.reinvocation.webhooks.start_second_round(attributes.object.as_deref().unwrap_or(&Value::Null));
        }
        for (index, webhook) in webhooks.iter().enumerate() {
            if is_reinvoke && !attributes.reinvocation.webhooks.should_reinvoke(&webhook.id) {
                continue;
            }
            let result = match self.webhooks.match_webhook(webhook, attributes).await? {
                Some((matched, objects)) => self.invoke(webhook, attributes, &matched, &objects).await,
                None => continue,
            };
            let mutated = matches!(&result, Ok(Some(patched)) if patched.mutated);
            let (configuration, name) = (quote(&webhook.configuration), quote(&webhook.name));
            let suffix = format!("round_{}_index_{index}", u8::from(is_reinvoke));
            let key = format!("{MUTATION_ANNOTATION_PREFIX}{suffix}");
            let context = attributes.context;
            context.add_audit_annotation(
                &key,
                format!(r#"{{"configuration":{configuration},"webhook":{name},"mutated":{mutated}}}"#),
            );
            if mutated {
                attributes.reinvocation.webhooks.mark_changed();
                attributes.reinvocation.should_reinvoke = true;
            }
            if webhook.reinvoke_if_needed {
                attributes.reinvocation.webhooks.add_reinvocable(&webhook.id);
            }
            match result {
                Ok(None) => {}
                Ok(Some(patched)) => {
                    if context.audit.level >= Level::Request {
                        let patch = String::from_utf8_lossy(&patched.patch);
                        let value = format!(
                            r#"{{"configuration":{configuration},"webhook":{name},"patch":{patch},"patchType":"JSONPatch"}}"#
                        );
                        context.add_audit_annotation(&format!("{PATCH_ANNOTATION_PREFIX}{suffix}"), value);
                    }
                    attributes.replace_object(patched.object);
                }
                Err(CallError::Denied(status) | CallError::Internal(status)) => return Err(status),
                Err(CallError::CallFailed { reason, .. }) if webhook.fail_open => {
                    tracing::warn!(webhook = webhook.name, %reason, "failed calling webhook; failing open");
                    context.add_audit_annotation(&format!("failed-open.{key}"), &webhook.name);
                    if context.deadline <= Instant::now() {
                        return Err(call::deadline_exceeded());
                    }
                }
                Err(CallError::CallFailed { reason, .. }) => return Err(call::call_failed(webhook, &reason)),
            }
        }
        if attributes.reinvocation.should_reinvoke && !is_reinvoke {
            attributes.reinvocation.webhooks.end_first_round(attributes.object.as_deref().unwrap_or(&Value::Null));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The results are those of kube-apiserver 1.34.
    #[test]
    fn a_patch_is_read_as_leniently_as_upstream_reads_it() {
        for text in ["", "null", "[ ]"] {
            assert!(matches!(read_patch(text.as_bytes()), Ok(None)), "{text}");
        }
        assert!(matches!(read_patch(b"{}"), Err(CallError::CallFailed { .. })));

        let apply = |text: &str| read_patch(text.as_bytes()).unwrap().unwrap().apply(&json!({}));
        let added = apply(r#"[{"op": "add", "from": 0, "path": "/a", "value": ["\ud800", null]}]"#);
        assert_eq!(added.unwrap(), json!({"a": ["\u{fffd}", null]}));
        for text in ["[null]", r#"[{"op": 0, "path": "/a"}]"#] {
            assert_eq!(apply(text).unwrap_err().to_string(), "Unexpected kind: unknown");
        }
    }

    #[test]
    fn a_patch_may_remove_the_kind_or_version_but_not_change_them() {
        let original = json!({"apiVersion": "v1", "kind": "ConfigMap"});
        assert!(!changes_kind(&original, &json!({"kind": "ConfigMap"})));
        assert!(!changes_kind(&original, &json!({})));
        assert!(changes_kind(&original, &json!({"kind": "Secret"})));
        assert!(changes_kind(&original, &json!({"apiVersion": "v2"})));
    }
}
