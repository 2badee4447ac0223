//! MutatingAdmissionWebhook and ValidatingAdmissionWebhook.
//!
//! A failed call rejects the write unless the webhook's `failurePolicy` is Ignore. No webhook is called for the
//! resources of [`super::matching::is_exempt`], and no call outlives the request's deadline.

mod call;
mod conditions;
mod instrumentation;
pub(crate) mod mutating;
mod review;
mod source;
pub(crate) mod validating;

use std::path::PathBuf;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::field;
use trireme_machinery::path::Path;
use trireme_machinery::status::Status;

use super::matching::{Matched, Matcher, is_exempt};
use super::versioned::VersionedObjects;
use super::{Attributes, configuration};
use crate::auth::Authorizer;
use crate::conversion::Converter;
use crate::types::Objects;
use crate::webhooks::{Clients, Identities};
use source::{Webhook, WebhookSource};

/// The dependencies shared by both webhook plugins.
#[derive(Clone)]
pub(crate) struct WebhookDispatcher {
    /// Matches writes against rules.
    pub(crate) matcher: Matcher,
    /// The HTTP clients.
    pub(crate) clients: Clients,
    /// Converts objects between versions.
    pub(crate) converter: Converter,
    /// The authorizer that match conditions query.
    pub(crate) authorizer: Authorizer,
}

/// Either plugin's section of `--admission-control-config-file`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Settings {
    kube_config_file: PathBuf,
}

/// The webhooks of one kind of configuration.
struct Webhooks {
    dispatcher: WebhookDispatcher,
    source: WebhookSource,
}

// === impl Webhooks ===

impl Webhooks {
    fn new(objects: Arc<dyn Objects>, configurations: Arc<Kind>, dispatcher: WebhookDispatcher) -> Self {
        Self { dispatcher, source: WebhookSource::new(objects, configurations) }
    }

    /// Loads the credentials used to authenticate to webhooks.
    fn configure(&mut self, configuration: Option<Value>) -> Result<(), String> {
        let Some(document) = configuration else { return Ok(()) };
        let Settings { kube_config_file: path } =
            configuration::from_value(document, "apiserver.config.k8s.io/v1", "WebhookAdmissionConfiguration")?;
        if path.as_os_str().is_empty() {
            return Ok(());
        }
        if !path.is_absolute() {
            let reason = "must be an absolute file path";
            return Err(field::invalid(&Path::new("kubeConfigFile"), &path, reason).to_string());
        }
        self.dispatcher.clients = self.dispatcher.clients.with_identities(Identities::load(&path)?);
        Ok(())
    }

    /// The webhooks that may apply to a write.
    fn applicable(&self, attributes: &Attributes<'_>) -> Result<Arc<[Webhook]>, Status> {
        if is_exempt(attributes) || crate::outbound::is_isolated() {
            return Ok(Arc::default());
        }

        let webhooks = self.source.current();
        attributes.versions.check_exposure(attributes.kind, webhooks.iter().map(|webhook| &webhook.criteria))?;
        Ok(webhooks)
    }

    /// How a write matches a webhook, and the objects to send to it; `None` if the webhook is skipped.
    async fn match_webhook<'a>(
        &self,
        webhook: &Webhook,
        attributes: &'a Attributes<'_>,
    ) -> Result<Option<(Matched, VersionedObjects<'a>)>, Status> {
        let criteria = webhook.criteria.as_ref().map_err(Status::internal)?;
        let Some(matched) = self.dispatcher.matcher.find(criteria, attributes).await? else { return Ok(None) };
        let objects = VersionedObjects::new(&self.dispatcher.converter, &matched, attributes).await?;
        let is_match =
            conditions::evaluate(webhook, attributes, &matched, &objects, &self.dispatcher.authorizer).await?;
        Ok(is_match.then_some((matched, objects)))
    }
}
