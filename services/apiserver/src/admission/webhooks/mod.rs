//! MutatingAdmissionWebhook and ValidatingAdmissionWebhook.
//!
//! A failed call rejects the write unless the webhook's `failurePolicy` is Ignore. No webhook is called for the resources
//! of [`super::matching::is_exempt`], and no call outlives the request's deadline.

mod call;
mod conditions;
mod configured;
pub(crate) mod mutating;
mod review;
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
use crate::contract::Objects;
use crate::conversion::Converter;
use crate::webhooks::{Clients, Identities};
use configured::{Configured, Webhook};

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
    configured: Configured,
}

// === impl Webhooks ===

impl Webhooks {
    fn new(objects: Arc<dyn Objects>, configurations: Arc<Kind>, dispatcher: WebhookDispatcher) -> Self {
        Self { dispatcher, configured: Configured::new(objects, configurations) }
    }

    /// Loads the credentials used to authenticate to webhooks.
    fn configure(&mut self, configuration: Option<Value>) -> Result<(), String> {
        let Some(document) = configuration else { return Ok(()) };
        let Settings { kube_config_file: path } =
            configuration::typed(document, "apiserver.config.k8s.io/v1", "WebhookAdmissionConfiguration")?;
        if path.as_os_str().is_empty() {
            return Ok(());
        }
        if !path.is_absolute() {
            let reason = "must be an absolute file path";
            return Err(field::invalid(&Path::new("kubeConfigFile"), &path, reason).to_string());
        }
        self.dispatcher.clients = self.dispatcher.clients.identified(Identities::load(&path)?);
        Ok(())
    }

    /// The webhooks that may apply to a write.
    fn applicable(&self, attributes: &Attributes<'_>) -> Arc<[Webhook]> {
        if is_exempt(attributes) { Arc::default() } else { self.configured.now() }
    }

    /// How a write matches a webhook, and the objects to send to it; `None` if the webhook is skipped.
    async fn seen<'a>(
        &self,
        webhook: &Webhook,
        attributes: &'a Attributes<'_>,
    ) -> Result<Option<(Matched, VersionedObjects<'a>)>, Status> {
        let criteria = webhook.criteria.as_ref().map_err(Status::internal)?;
        let Some(matched) = self.dispatcher.matcher.find(criteria, attributes).await? else { return Ok(None) };
        let seen = VersionedObjects::new(&self.dispatcher.converter, &matched, attributes).await?;
        let holds = conditions::hold(webhook, attributes, &matched, &seen, &self.dispatcher.authorizer).await?;
        Ok(holds.then_some((matched, seen)))
    }
}
