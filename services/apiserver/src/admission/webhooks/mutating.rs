//! MutatingAdmissionWebhook: calls the webhooks one after another.
//!
//! Each webhook sees the previous one's changes, decoded and defaulted again. Audit events record whether the object
//! changed and, at level Request or above, the patch.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::{Value, json};
use tokio::time::Instant;
use trireme_kinds::Kind;
use trireme_machinery::codec::deep;
use trireme_machinery::go::quote;
use trireme_machinery::meta;
use trireme_machinery::patch::json::Patch;
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::status::Status;

use super::super::matching::Matched;
use super::super::versioned::VersionedObjects;
use super::super::{Attributes, Plugin};
use super::call::{self, Call, CallError};
use super::review::Verdict;
use super::source::Webhook;
use super::{WebhookDispatcher, Webhooks};
use crate::input::decode;
use crate::types::Objects;
use crate::types::audit::Level;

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
        let dispatcher = &self.webhooks.dispatcher;
        let verdict =
            Call { webhook, attributes, matched, objects, mutating: true }.invoke(&dispatcher.clients).await?;
        let Some(patch) = read_patch(&verdict)? else { return Ok(None) };
        let Some(object) = objects.object.as_deref() else {
            let name = quote(&webhook.name);
            return Err(internal(format!(
                "admission webhook {name} attempted to modify the object, which is not supported for this operation"
            )));
        };
        if verdict.patch_type != "JSONPatch" {
            return Err(CallError::CallFailed(format!("unsupported patch type {}", quote(&verdict.patch_type))));
        }
        let kind = matched.body_kind(&self.objects.reader().kinds());
        let kind = kind.ok_or_else(|| internal(format!("no kind {} is registered", matched.gvk)))?;
        let patched = patch.apply(object).map_err(|error| internal(error.to_string()))?;
        if !meta::gvk(&patched).kind.is_empty() && meta::gvk(&patched) != meta::gvk(object) {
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
    CallError::Rejected(Status::internal(reason))
}

/// A verdict's patch, or `None` if it is empty.
fn read_patch(verdict: &Verdict) -> Result<Option<Patch>, CallError> {
    if verdict.patch.is_empty() {
        return Ok(None);
    }
    let undecodable =
        |reason: String| CallError::CallFailed(format!("received undecodable patch in webhook response: {reason}"));
    let patch: Value = deep::from_slice(&verdict.patch).map_err(|error| undecodable(error.to_string()))?;
    if patch == json!([]) {
        return Ok(None);
    }
    Patch::decode(&patch).map(Some).map_err(|error| undecodable(error.to_string()))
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
                Err(CallError::Rejected(status)) => return Err(status),
                Err(CallError::CallFailed(reason)) if webhook.fail_open => {
                    tracing::warn!(webhook = webhook.name, %reason, "failed calling webhook; failing open");
                    context.add_audit_annotation(&format!("failed-open.{key}"), &webhook.name);
                    if context.deadline <= Instant::now() {
                        return Err(call::deadline_exceeded());
                    }
                }
                Err(CallError::CallFailed(reason)) => return Err(call::call_failed(webhook, &reason)),
            }
        }
        if attributes.reinvocation.should_reinvoke && !is_reinvoke {
            attributes.reinvocation.webhooks.end_first_round(attributes.object.as_deref().unwrap_or(&Value::Null));
        }
        Ok(())
    }
}
