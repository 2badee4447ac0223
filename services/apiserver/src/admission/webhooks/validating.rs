//! ValidatingAdmissionWebhook: calls the webhooks concurrently.

use std::sync::Arc;

use async_trait::async_trait;
use futures::future::join_all;
use serde_json::Value;
use tokio::time::Instant;
use trireme_kinds::Kind;
use trireme_machinery::status::Status;

use super::super::matching::Matched;
use super::super::versioned::VersionedObjects;
use super::super::{Attributes, Operation, Plugin};
use super::call::{self, Call, CallError};
use super::source::Webhook;
use super::{WebhookDispatcher, Webhooks, instrumentation};
use crate::types::Objects;

/// The prefix of audit annotation keys.
const FAILED_OPEN_ANNOTATION_PREFIX: &str = "failed-open.validating.webhook.admission.k8s.io/";

/// The `ValidatingAdmissionWebhook` admission plugin.
pub(crate) struct ValidatingAdmissionWebhook {
    webhooks: Webhooks,
}

// === impl ValidatingAdmissionWebhook ===

impl ValidatingAdmissionWebhook {
    /// Calls the webhooks of `configurations`.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, configurations: Arc<Kind>, dispatcher: WebhookDispatcher) -> Self {
        Self { webhooks: Webhooks::new(objects, configurations, dispatcher) }
    }

    /// Calls one webhook. The index is its position among the matching webhooks.
    async fn invoke(
        &self,
        index: usize,
        webhook: &Webhook,
        attributes: &Attributes<'_>,
        matched: &Matched,
        objects: &VersionedObjects<'_>,
    ) -> Result<(), Status> {
        let call = Call { webhook, attributes, matched, objects, mutating: false };
        let started = Instant::now();
        let result = call.invoke(&self.webhooks.dispatcher.clients).await;
        instrumentation::record(&call, started.elapsed(), result.as_ref().err());

        match result {
            Ok(_) => Ok(()),
            Err(CallError::Denied(status) | CallError::Internal(status)) => Err(status),
            Err(CallError::CallFailed { reason, .. }) if webhook.fail_open => {
                tracing::warn!(webhook = webhook.name, %reason, "failed calling webhook; failing open");
                attributes.context.add_audit_annotation(
                    &format!("{FAILED_OPEN_ANNOTATION_PREFIX}round_0_index_{index}"),
                    &webhook.name,
                );
                Ok(())
            }
            Err(CallError::CallFailed { reason, .. }) => Err(call::call_failed(webhook, &reason)),
        }
    }
}

#[async_trait]
impl Plugin for ValidatingAdmissionWebhook {
    fn name(&self) -> &'static str {
        "ValidatingAdmissionWebhook"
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

    fn handles(&self, _: Operation) -> bool {
        true
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let webhooks = self.webhooks.applicable(attributes)?;
        let mut matching = Vec::new();
        for webhook in webhooks.iter() {
            if let Some((matched, objects)) = self.webhooks.match_webhook(webhook, attributes).await? {
                matching.push((webhook, matched, objects));
            }
        }
        if matching.is_empty() {
            return Ok(());
        }
        if attributes.context.deadline <= Instant::now() {
            return Err(call::deadline_exceeded());
        }
        let calls = matching.iter().enumerate();
        let calls =
            calls.map(|(index, (webhook, matched, objects))| self.invoke(index, webhook, attributes, matched, objects));
        let _wait = attributes.context.start_wait();
        join_all(calls).await.into_iter().collect()
    }
}
