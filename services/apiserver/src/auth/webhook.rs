//! The webhook authorizer, which sends SubjectAccessReviews and caches the decisions.
//!
//! Its configuration specifies what a failed call means. Upstream: `k8s.io/apiserver/plugin/pkg/authorizer/webhook`.

mod conditions;
mod review;

use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;
use trireme_machinery::field;
use trireme_machinery::path::Path;

use super::attributes::{Attributes, Decision, Verdict};
use super::configuration::WebhookConfiguration;
use crate::types::UserInfo;
use crate::webhooks::{CallError, Clients, RemoteWebhook, RetryPolicy};
use trireme_service::cache::{Digest, LookupCache, digest};

pub(super) use conditions::Conditions;
use review::Version;

/// The maximum number of cached responses.
const MAX_CACHED: usize = 8192;
/// A response is cached only if the caller-controlled attributes are shorter than this.
const MAX_CACHED_ATTRIBUTE_BYTES: usize = 10_000;
/// The initial retry backoff.
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);

/// The webhook authorizer.
pub(crate) struct Webhook {
    name: String,
    remote: RemoteWebhook,
    version: Version,
    retry: RetryPolicy,
    /// The verdict when the call fails.
    failure_verdict: Verdict,
    conditions: Conditions,
    /// The cache TTLs for allowed requests and for all others.
    ttls: [Duration; 2],
    cache: LookupCache<Decision, Digest>,
}

/// A request to the webhook.
pub(crate) struct ReviewRequest {
    spec: Value,
    /// The cache key.
    pub(super) key: Digest,
    is_cacheable: bool,
}

// === impl Webhook ===

impl Webhook {
    /// The webhook that a configuration describes.
    pub(crate) fn new(name: &str, config: &WebhookConfiguration, clients: &Clients) -> Result<Self, String> {
        let version = Version::parse(&config.subject_access_review_version)?;
        let kubeconfig =
            config.connection_info.kube_config_file.as_deref().ok_or("the webhook has no kubeConfigFile")?;
        let conditions = Conditions::read(config.conditions(), &Path::nil());
        let cache_ttl = |enabled: bool, ttl: Duration| if enabled { ttl } else { Duration::ZERO };
        Ok(Self {
            name: name.to_owned(),
            remote: RemoteWebhook::load(clients, kubeconfig)?,
            version,
            retry: RetryPolicy {
                attempt_timeout: config.timeout.to_duration(),
                initial_backoff: INITIAL_BACKOFF,
                retry_all_errors: false,
            },
            failure_verdict: if config.failure_policy == "Deny" { Verdict::Deny } else { Verdict::NoOpinion },
            conditions: conditions.map_err(|errors| field::aggregate(&errors))?,
            ttls: [
                cache_ttl(config.cache_authorized_requests, config.authorized_ttl.to_duration()),
                cache_ttl(config.cache_unauthorized_requests, config.unauthorized_ttl.to_duration()),
            ],
            cache: LookupCache::new(MAX_CACHED),
        })
    }

    /// The review to send for a request, or the decision if the webhook is not to be called.
    pub(super) fn review_request(
        &self,
        user: &UserInfo,
        attributes: &Attributes<'_>,
    ) -> Result<ReviewRequest, Decision> {
        if !self.conditions.is_empty() {
            match self.conditions.matches(&review::spec(user, attributes, true)) {
                Ok(true) => {}
                Ok(false) => return Err(Decision::no_opinion("")),
                Err(reason) => return Err(self.failure_decision(reason)),
            }
        }
        let spec = review::spec(user, attributes, false);
        let a = attributes;
        let fields = [a.namespace, a.verb, a.group, a.version, a.resource, a.subresource, a.name, a.path];
        let is_cacheable = fields.iter().map(|text| text.len()).sum::<usize>() < MAX_CACHED_ATTRIBUTE_BYTES;
        Ok(ReviewRequest { key: digest(&spec.to_string()), spec, is_cacheable })
    }

    /// The cached decision, if it has not expired.
    pub(super) fn cached(&self, request: &ReviewRequest) -> Option<Decision> {
        self.cache.get(&request.key)
    }

    /// Calls the webhook.
    pub(super) async fn call(&self, request: &ReviewRequest, deadline: Instant) -> Decision {
        let started = Instant::now();
        let review = self.version.review(&request.spec);
        let response = self.remote.review::<review::Status>(&review, deadline, &self.retry).await;
        let result = match &response {
            Ok(_) => "success",
            Err(_) if Instant::now() >= deadline => "canceled",
            Err(error) if error.timed_out => "timeout",
            Err(_) => "error",
        };
        let labels = [("name", self.name.clone()), ("result", result.to_owned())];
        metrics::counter!("apiserver_authorization_webhook_evaluations_total", &labels).increment(1);
        metrics::histogram!("apiserver_authorization_webhook_duration_seconds", &labels)
            .record(started.elapsed().as_secs_f64());
        let response = match response {
            Ok(response) => response,
            Err(CallError { reason, .. }) => {
                tracing::error!(webhook = self.name, %reason, "authorization webhook failed");
                if self.failure_verdict == Verdict::NoOpinion && result != "canceled" {
                    metrics::counter!("apiserver_authorization_webhook_evaluations_fail_open_total", &labels)
                        .increment(1);
                }
                return self.failure_decision(reason);
            }
        };
        let [authorized_ttl, unauthorized_ttl] = self.ttls;
        let cache_ttl = if response.allowed { authorized_ttl } else { unauthorized_ttl };
        let decision = response.decision();
        if request.is_cacheable {
            self.cache.put(request.key, decision.clone(), cache_ttl);
        }
        decision
    }

    fn failure_decision(&self, reason: String) -> Decision {
        Decision { verdict: self.failure_verdict, reason: String::new(), error: Some(reason) }
    }
}

#[cfg(test)]
mod tests;
