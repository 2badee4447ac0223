//! MutatingAdmissionWebhook: calls the webhooks one after another.
//!
//! Each sees the previous one's changes, decoded and defaulted again. Audit events record that the object changed and, from
//! the level Request on, the patch.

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
use super::configured::Webhook;
use super::review::Verdict;
use super::{WebhookDispatcher, Webhooks};
use crate::contract::Objects;
use crate::contract::record::Level;
use crate::input::decode;

/// The key prefixes of the audit annotations that record whether the object was mutated, and the patch.
const ANNOTATION: &str = "mutation.webhook.admission.k8s.io/";
const PATCH: &str = "patch.webhook.admission.k8s.io/";

/// The `MutatingAdmissionWebhook` admission plugin.
pub(crate) struct MutatingAdmissionWebhook {
    objects: Arc<dyn Objects>,
    webhooks: Webhooks,
}

/// The result of applying a webhook's patch.
struct Changed {
    /// The object, in the version of the request.
    object: Value,
    /// Whether the object changed.
    differs: bool,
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
        seen: &VersionedObjects<'_>,
    ) -> Result<Option<Changed>, CallError> {
        let dispatcher = &self.webhooks.dispatcher;
        let verdict = Call { webhook, attributes, matched, seen, mutating: true }.invoke(&dispatcher.clients).await?;
        let Some(patch) = read_patch(&verdict)? else { return Ok(None) };
        let Some(object) = seen.object.as_deref() else {
            let name = quote(&webhook.name);
            return Err(internal(format!(
                "admission webhook {name} attempted to modify the object, which is not supported for this operation"
            )));
        };
        if verdict.patch_type != "JSONPatch" {
            return Err(CallError::CallFailed(format!("unsupported patch type {}", quote(&verdict.patch_type))));
        }
        let kind = matched.body(&self.objects.reader().kinds());
        let kind = kind.ok_or_else(|| internal(format!("no kind {} is registered", matched.gvk)))?;
        let patched = patch.apply(object).map_err(|error| internal(error.to_string()))?;
        if !meta::gvk(&patched).kind.is_empty() && meta::gvk(&patched) != meta::gvk(object) {
            return Err(internal(format!("admission webhook {} changed the object's kind", quote(&webhook.name))));
        }
        let decoded = decode::decode(&kind, patched, Strictness::Ignore);
        let (mut changed, _) = decoded.map_err(|status| internal(status.message))?;
        let differs = changed != *object;
        kind.default(&mut changed);
        if matched.gvk != attributes.gvk() {
            let converted = dispatcher.converter.convert(&matched.kind, attributes.kind, changed).await;
            changed = converted.map_err(|status| internal(status.message))?;
        }
        Ok(Some(Changed { object: changed, differs, patch: verdict.patch }))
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
    let rejected =
        |reason: String| CallError::CallFailed(format!("received undecodable patch in webhook response: {reason}"));
    let patch: Value = deep::from_slice(&verdict.patch).map_err(|error| rejected(error.to_string()))?;
    if patch == json!([]) {
        return Ok(None);
    }
    Patch::decode(&patch).map(Some).map_err(|error| rejected(error.to_string()))
}

#[async_trait]
impl Plugin for MutatingAdmissionWebhook {
    fn name(&self) -> &'static str {
        "MutatingAdmissionWebhook"
    }

    fn configure(&mut self, configuration: Option<Value>) -> Result<(), String> {
        self.webhooks.configure(configuration)
    }

    fn handles(&self, _: super::super::Operation) -> bool {
        true
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        let webhooks = self.webhooks.applicable(attributes);
        if webhooks.is_empty() {
            return Ok(());
        }
        let second = attributes.reinvocation.is_second;
        if second {
            attributes.reinvocation.webhooks.resume(attributes.object.as_deref().unwrap_or(&Value::Null));
        }
        for (index, webhook) in webhooks.iter().enumerate() {
            if second && !attributes.reinvocation.webhooks.is_due(&webhook.id) {
                continue;
            }
            let matching = match self.webhooks.seen(webhook, attributes).await? {
                Some((matched, seen)) => self.invoke(webhook, attributes, &matched, &seen).await,
                None => continue,
            };
            let differs = matches!(&matching, Ok(Some(changed)) if changed.differs);
            let (configuration, name) = (quote(&webhook.configuration), quote(&webhook.name));
            let at = format!("round_{}_index_{index}", u8::from(second));
            let key = format!("{ANNOTATION}{at}");
            let context = attributes.context;
            context
                .annotate(&key, format!(r#"{{"configuration":{configuration},"webhook":{name},"mutated":{differs}}}"#));
            if differs {
                attributes.reinvocation.webhooks.changed();
                attributes.reinvocation.wanted = true;
            }
            if webhook.is_reinvoked {
                attributes.reinvocation.webhooks.await_changes(&webhook.id);
            }
            match matching {
                Ok(None) => {}
                Ok(Some(changed)) => {
                    if context.audit.level >= Level::Request {
                        let patch = String::from_utf8_lossy(&changed.patch);
                        let value = format!(
                            r#"{{"configuration":{configuration},"webhook":{name},"patch":{patch},"patchType":"JSONPatch"}}"#
                        );
                        context.annotate(&format!("{PATCH}{at}"), value);
                    }
                    attributes.replace(changed.object);
                }
                Err(CallError::Rejected(status)) => return Err(status),
                Err(CallError::CallFailed(reason)) if webhook.fail_open => {
                    tracing::warn!(webhook = webhook.name, %reason, "failed calling webhook; failing open");
                    context.annotate(&format!("failed-open.{key}"), &webhook.name);
                    if context.deadline <= Instant::now() {
                        return Err(call::deadline_exceeded());
                    }
                }
                Err(CallError::CallFailed(reason)) => return Err(call::call_failed(webhook, &reason)),
            }
        }
        if attributes.reinvocation.wanted && !second {
            attributes.reinvocation.webhooks.pause(attributes.object.as_deref().unwrap_or(&Value::Null));
        }
        Ok(())
    }
}
