//! The chain of authorizers, and the message of a denial.
//!
//! Most authorizers decide synchronously from the cache. A webhook cannot, and some callers cannot wait, such as a CEL
//! expression in mid-evaluation. They use a [`Decider`], which records the webhook calls that are needed.
//! [`Decider::run_with_webhooks`] makes those calls and repeats the caller's work with the results, so that work must
//! have no side effects.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::time::Instant;
use trireme_machinery::field;
use trireme_machinery::go::quote;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::Status;

use super::attributes::{Attributes, Decision, Verdict};
use super::escalation::full_authority_rules;
use super::node::NodeAuthorizer;
use super::rbac::{PolicyRule, Rbac};
use super::webhook::{ReviewRequest, Webhook};
use crate::types::{Context, UserInfo};
use trireme_service::cache::Digest;

/// An authorization mode, as in `--authorization-mode`.
pub(crate) enum Mode {
    /// Allows everything (for tests).
    AlwaysAllow,
    /// Has no opinion on any request, so only another authorizer can allow it.
    AlwaysDeny,
    /// Grants kubelets the access that their pods need.
    Node(Arc<NodeAuthorizer>),
    /// Roles and bindings.
    Rbac(Arc<Rbac>),
    /// Delegates to a webhook.
    Webhook(Arc<Webhook>),
}

/// An authorizer in the chain.
pub(crate) struct NamedAuthorizer {
    /// Its name in the chain.
    pub(crate) name: String,
    /// The authorizer.
    pub(crate) mode: Mode,
}

/// Authorizes every request. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Authorizer {
    /// The authorizers consulted, in order, after the privileged group check.
    chain: Arc<ArcSwap<Vec<NamedAuthorizer>>>,
    rbac: Arc<Rbac>,
}

/// Authorizes synchronously, using the webhook decisions fetched so far. Use one per operation; clones share the
/// decisions.
#[derive(Clone)]
pub(crate) struct Decider {
    chain: Arc<Vec<NamedAuthorizer>>,
    rbac: Arc<Rbac>,
    /// `None` if there are no webhooks.
    decisions: Option<Arc<Mutex<WebhookDecisions>>>,
}

/// The webhook decisions fetched for one `Decider`.
#[derive(Default)]
struct WebhookDecisions {
    fetched: Vec<(Arc<Webhook>, Digest, Decision)>,
    /// The webhook call that is needed before the operation can complete.
    pending: Option<(Arc<Webhook>, ReviewRequest)>,
}

/// A user's permissions in a namespace, as far as the authorizers can list them.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    /// The rules.
    pub(crate) rules: Vec<PolicyRule>,
    /// Errors from rule resolution.
    pub(crate) errors: Vec<String>,
    /// Whether an authorizer cannot list its rules.
    pub(crate) incomplete: bool,
}

// === impl Authorizer ===

impl Authorizer {
    /// Creates an authorizer from a chain.
    #[must_use]
    pub(crate) fn new(chain: Vec<NamedAuthorizer>, rbac: Arc<Rbac>) -> Self {
        Self { chain: Arc::new(ArcSwap::from_pointee(chain)), rbac }
    }

    /// Replaces the chain.
    pub(crate) fn replace_chain(&self, chain: Vec<NamedAuthorizer>) {
        self.chain.store(Arc::new(chain));
    }

    /// A `Decider` with no webhook decisions yet.
    #[must_use]
    pub(crate) fn decider(&self) -> Decider {
        let chain = self.chain.load_full();
        let has_webhooks = chain.iter().any(|entry| matches!(entry.mode, Mode::Webhook(_)));
        Decider { chain, rbac: self.rbac.clone(), decisions: has_webhooks.then(Arc::default) }
    }

    /// Authorizes the caller. The first authorizer with an opinion decides; if none has one, the request is not
    /// allowed.
    pub(crate) async fn authorize(&self, context: &Context, attributes: &Attributes<'_>) -> Decision {
        let decider = self.decider();
        decider.run_with_webhooks(context.deadline, || decider.authorize(&context.user, attributes)).await
    }

    /// Like [`Self::authorize`], but returns the error for the caller unless the request is allowed.
    pub(crate) async fn require(&self, context: &Context, attributes: &Attributes<'_>) -> Result<(), Status> {
        let decision = self.authorize(context, attributes).await;
        decision.rejection(&context.user, attributes).map_or(Ok(()), Err)
    }

    /// The permissions of `user` in `namespace`.
    #[must_use]
    pub(crate) fn rules_for(&self, user: &UserInfo, namespace: &str) -> Rules {
        let mut resolved = Rules::default();
        for entry in self.chain.load().iter() {
            let unsupported = match &entry.mode {
                Mode::AlwaysAllow => {
                    resolved.rules.extend(full_authority_rules());
                    continue;
                }
                Mode::Rbac(rbac) => {
                    let (rules, errors) = rbac.rules_for(user, namespace);
                    resolved.rules.extend(rules);
                    resolved.errors.extend(errors);
                    continue;
                }
                Mode::Node(_) if user.node_name().is_some() => "node",
                Mode::Node(_) | Mode::AlwaysDeny => continue,
                Mode::Webhook(_) => "webhook",
            };
            resolved.incomplete = true;
            resolved.errors.push(format!("{unsupported} authorizer does not support user rule resolution"));
        }
        resolved
    }
}

// === impl Decider ===

impl Decider {
    /// The RBAC authorizer, for rule resolution in escalation checks.
    #[must_use]
    pub(crate) fn rbac(&self) -> &Rbac {
        &self.rbac
    }

    /// Authorizes `user`. While a webhook call is pending, nothing is allowed: see [`Self::run_with_webhooks`].
    #[must_use]
    pub(crate) fn authorize(&self, user: &UserInfo, attributes: &Attributes<'_>) -> Decision {
        if user.is_privileged() {
            return Decision::allow("");
        }
        let (mut reasons, mut errors) = (Vec::new(), Vec::new());
        for NamedAuthorizer { name, mode } in self.chain.iter() {
            let decision = match mode {
                Mode::AlwaysAllow => Decision::allow(""),
                Mode::AlwaysDeny => Decision::no_opinion("Everything is forbidden."),
                Mode::Node(node) => node.authorize(user, attributes),
                Mode::Rbac(rbac) => rbac.authorize(user, attributes),
                Mode::Webhook(webhook) => self.webhook_decision(webhook, user, attributes),
            };
            if decision.verdict != Verdict::NoOpinion {
                return decision;
            }
            if !decision.reason.is_empty() {
                reasons.push(format!("{name}: {}", decision.reason));
            }
            errors.extend(decision.error);
        }
        let error = (!errors.is_empty()).then(|| field::aggregate(&errors));
        Decision { error, ..Decision::no_opinion(reasons.join("\n")) }
    }

    /// Repeats `work`, which uses this decider or a clone of it, until no webhook call is pending.
    pub(crate) async fn run_with_webhooks<T>(&self, deadline: Instant, mut work: impl FnMut() -> T) -> T {
        loop {
            let (webhook, request) = {
                let outcome = work();
                match self.take_pending() {
                    Some(pending) => pending,
                    None => return outcome,
                }
            };
            // Boxed, because it is rare and would otherwise enlarge every request's future.
            let decision = Box::pin(webhook.call(&request, deadline)).await;
            if let Some(decisions) = &self.decisions {
                decisions.lock().fetched.push((webhook, request.key, decision));
            }
        }
    }

    fn take_pending(&self) -> Option<(Arc<Webhook>, ReviewRequest)> {
        self.decisions.as_ref()?.lock().pending.take()
    }

    /// The webhook's decision, or a denial until it has been called.
    fn webhook_decision(&self, webhook: &Arc<Webhook>, user: &UserInfo, attributes: &Attributes<'_>) -> Decision {
        let request = match webhook.review_request(user, attributes) {
            Ok(request) => request,
            Err(decision) => return decision,
        };
        let Some(decisions) = &self.decisions else { return Decision::deny("") };
        let mut decisions = decisions.lock();
        let fetched =
            decisions.fetched.iter().find(|(source, key, _)| Arc::ptr_eq(source, webhook) && *key == request.key);
        if let Some((_, _, decision)) = fetched {
            return decision.clone();
        }
        if let Some(decision) = webhook.cached(&request) {
            decisions.fetched.push((webhook.clone(), request.key, decision.clone()));
            return decision;
        }
        // Make one call at a time, because its result may make later ones unnecessary.
        decisions.pending.get_or_insert_with(|| (webhook.clone(), request));
        Decision::deny("")
    }
}

impl fmt::Debug for Decider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decider").finish_non_exhaustive()
    }
}

// === impl Decision ===

impl Decision {
    /// The error for the caller unless the request is allowed. An authorizer failure is not reported as Forbidden.
    #[must_use]
    pub(crate) fn rejection(&self, user: &UserInfo, attributes: &Attributes<'_>) -> Option<Status> {
        match &self.error {
            _ if self.allowed() => None,
            Some(error) => Some(Status::internal(error)),
            None => Some(forbidden(user, attributes, &self.reason)),
        }
    }
}

/// The Forbidden error for `attributes`, with upstream's message.
#[must_use]
pub(crate) fn forbidden(user: &UserInfo, attributes: &Attributes<'_>, reason: &str) -> Status {
    let username = quote(&user.name);
    let verb = attributes.verb;
    let mut message = if attributes.is_resource {
        let resource = match attributes.subresource {
            "" => attributes.resource.to_owned(),
            sub => format!("{}/{sub}", attributes.resource),
        };
        let scope = match attributes.namespace {
            "" => "at the cluster scope".to_owned(),
            namespace => format!("in the namespace {}", quote(namespace)),
        };
        let (resource, group) = (quote(&resource), quote(attributes.group));
        format!("User {username} cannot {verb} resource {resource} in API group {group} {scope}")
    } else {
        format!("User {username} cannot {verb} path {}", quote(attributes.path))
    };
    // Escape anything that a browser could interpret as markup.
    message = message.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    if !reason.is_empty() {
        message.push_str(": ");
        message.push_str(reason);
    }
    let resource = GroupResource { group: attributes.group.to_owned(), resource: attributes.resource.to_owned() };
    Status::forbidden(&resource, attributes.name, &message)
}
