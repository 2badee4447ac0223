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
use super::configuration::Hook;
use crate::contract::UserInfo;
use crate::lookup_cache::{Digest, LookupCache, digest};
use crate::webhooks::{Clients, Remote, RetryPolicy, verdict};

pub(super) use conditions::Conditions;
use review::Version;

/// The maximum number of cached responses.
const MOST: usize = 8192;
/// A response is cached only if the caller-controlled attributes are shorter than this.
const LONGEST: usize = 10_000;
/// The initial retry backoff.
const PAUSE: Duration = Duration::from_millis(500);

/// The webhook authorizer.
pub(crate) struct Webhook {
    name: String,
    remote: Remote,
    version: Version,
    patience: RetryPolicy,
    /// The verdict when the call fails.
    silence: Verdict,
    conditions: Conditions,
    /// The cache TTLs for allowed requests and for all others.
    lives: [Duration; 2],
    answers: LookupCache<Decision, Digest>,
}

/// A request to the webhook.
pub(crate) struct Question {
    spec: Value,
    /// The cache key.
    pub(super) key: Digest,
    is_short: bool,
}

// === impl Webhook ===

impl Webhook {
    /// The webhook that a configuration describes.
    pub(crate) fn new(name: &str, hook: &Hook, clients: &Clients) -> Result<Self, String> {
        let version = Version::of(&hook.subject_access_review_version)?;
        let place = hook.connection_info.kube_config_file.as_deref().ok_or("the webhook has no kubeConfigFile")?;
        let conditions = Conditions::read(hook.conditions(), &Path::nil());
        let life = |counts: bool, ttl: Duration| if counts { ttl } else { Duration::ZERO };
        Ok(Self {
            name: name.to_owned(),
            remote: Remote::load(clients, place)?,
            version,
            patience: RetryPolicy { once: hook.timeout.time(), pause: PAUSE, always: false },
            silence: if hook.failure_policy == "Deny" { Verdict::Deny } else { Verdict::NoOpinion },
            conditions: conditions.map_err(|errors| field::aggregate(&errors))?,
            lives: [
                life(hook.cache_authorized_requests, hook.authorized_ttl.time()),
                life(hook.cache_unauthorized_requests, hook.unauthorized_ttl.time()),
            ],
            answers: LookupCache::new(MOST),
        })
    }

    /// The review to send for a request, or the decision if the webhook is not to be called.
    pub(super) fn question(&self, user: &UserInfo, attributes: &Attributes<'_>) -> Result<Question, Decision> {
        if !self.conditions.is_empty() {
            match self.conditions.hold(&review::spec(user, attributes, true)) {
                Ok(true) => {}
                Ok(false) => return Err(Decision::no_opinion("")),
                Err(why) => return Err(self.failed(why)),
            }
        }
        let spec = review::spec(user, attributes, false);
        let a = attributes;
        let said = [a.namespace, a.verb, a.group, a.version, a.resource, a.subresource, a.name, a.path];
        let is_short = said.iter().map(|text| text.len()).sum::<usize>() < LONGEST;
        Ok(Question { key: digest(&spec.to_string()), spec, is_short })
    }

    /// The cached decision, if it has not expired.
    pub(super) fn remembered(&self, question: &Question) -> Option<Decision> {
        self.answers.get(&question.key)
    }

    /// Calls the webhook.
    pub(super) async fn ask(&self, question: &Question, deadline: Instant) -> Decision {
        let begun = Instant::now();
        let review = self.version.review(&question.spec).to_string();
        let answer = self.remote.ask(review.into(), deadline, &self.patience).await;
        let answer = answer.and_then(|body| verdict::<review::Status>("SubjectAccessReview", &body));
        let result = match &answer {
            Ok(_) => "success",
            Err(_) if Instant::now() >= deadline => "canceled",
            Err(why) if why.ends_with("context deadline exceeded") => "timeout",
            Err(_) => "error",
        };
        let labels = [("name", self.name.clone()), ("result", result.to_owned())];
        metrics::counter!("apiserver_authorization_webhook_evaluations_total", &labels).increment(1);
        metrics::histogram!("apiserver_authorization_webhook_duration_seconds", &labels)
            .record(begun.elapsed().as_secs_f64());
        let answer = match answer {
            Ok(answer) => answer,
            Err(why) => {
                tracing::error!(webhook = self.name, %why, "authorization webhook failed");
                if self.silence == Verdict::NoOpinion && result != "canceled" {
                    metrics::counter!("apiserver_authorization_webhook_evaluations_fail_open_total", &labels)
                        .increment(1);
                }
                return self.failed(why);
            }
        };
        let [yes, other] = self.lives;
        let life = if answer.allowed { yes } else { other };
        let decision = answer.decision();
        if question.is_short {
            self.answers.put(question.key, decision.clone(), life);
        }
        decision
    }

    fn failed(&self, why: String) -> Decision {
        Decision { verdict: self.silence, reason: String::new(), error: Some(why) }
    }
}

#[cfg(test)]
mod tests;
