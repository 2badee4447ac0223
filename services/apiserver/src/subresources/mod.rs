//! Subresources with their own handlers, and kinds that are never stored.
//!
//! Reviews and TokenRequests are dispatched to [`crate::auth::reviews`] and [`crate::tokens`]. The other subresources
//! (`status`, `scale`, `ephemeralcontainers`, `resize`, `finalize`, `approval`) are updates with different rules, which
//! the engine handles.

mod aggregated;
pub(crate) mod binding;
mod body_admission;
pub(crate) mod connect;
pub(crate) mod eviction;
pub(crate) mod kubelet;
mod links;
pub(crate) mod logs;
pub(crate) mod proxy;
mod reverse_proxy;
mod saved_logs;
mod simulated;
mod streams;

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::status::Status;

use crate::admission;
use crate::aggregation::Aggregation;
use crate::auth::reviews::Reviews;
use crate::auth::{self, Authenticator, Authorizer};
use crate::cache::Cache;
use crate::config::Config;
use crate::error::Error;
use crate::input::bodies::BodyKinds;
use crate::input::decode;
use crate::pipeline::{
    ApiResponse, Handler, ObjectBody, ObjectResponse, dedup_owners, ensure_namespace_matches,
    set_unstored_managed_fields,
};
use crate::required_kinds;
use crate::tokens::issue::IssuerSettings;
use crate::tokens::{Issuer, flags};
use crate::types::{Context, Objects, Request};
use kubelet::Kubelets;

/// Serves all subresources.
#[derive(Clone)]
pub(crate) struct Subresources {
    inner: Arc<Inner>,
}

struct Inner {
    objects: Arc<dyn Objects>,
    cache: Cache,
    authenticator: Authenticator,
    authorizer: Authorizer,
    reviews: Reviews,
    issuer: Option<Issuer>,
    kubelets: Kubelets,
    chain: admission::Chain,
    bodies: BodyKinds,
    aggregation: Aggregation,
    /// Whether redirects from aggregated servers are withheld from clients.
    rejects_redirects: bool,
    /// The Pod logs of a fork.
    saved_logs: Option<std::path::PathBuf>,
    /// Whether this is a test server, whose Nodes may be simulated.
    is_disposable: bool,
    has_simulated_nodes: bool,
    pods: Arc<Kind>,
    budgets: Arc<Kind>,
}

/// The dependencies of the subresources.
pub(crate) struct Dependencies {
    /// Reads and writes objects.
    pub(crate) objects: Arc<dyn Objects>,
    /// The built-in kinds.
    pub(crate) registry: Arc<Registry>,
    /// The cache, which knows all kinds.
    pub(crate) cache: Cache,
    /// Authentication and authorization.
    pub(crate) auth: auth::AuthComponents,
    /// The admission plugins for subresource bodies.
    pub(crate) chain: admission::Chain,
    /// The aggregated API servers.
    pub(crate) aggregation: Aggregation,
}

impl Subresources {
    /// Creates the handler from its dependencies and the flags.
    pub(crate) fn new(dependencies: Dependencies, config: &Config) -> Result<Self, Error> {
        let Dependencies { objects, registry, cache, auth, chain, aggregation } = dependencies;
        let missing = |name: &str| Error::MissingKind(name.to_owned());
        let issuer = match flags::signing_key(config)? {
            None => None,
            Some(key) => {
                let settings = IssuerSettings {
                    key,
                    issuer: config.service_account_issuer.first().cloned().unwrap_or_default(),
                    audiences: flags::audiences(config),
                    max_lifetime: config.service_account_max_token_expiration,
                    extend_expiration: config.service_account_extend_token_expiration,
                };
                Some(Issuer::new(objects.clone(), &registry, settings).ok_or_else(|| missing("serviceaccounts"))?)
            }
        };
        let inner = Inner {
            pods: required_kinds::kind(&registry, "", "pods")?,
            budgets: required_kinds::kind(&registry, "policy", "poddisruptionbudgets")?,
            kubelets: Kubelets::new(objects.clone(), &registry, config)?,
            bodies: BodyKinds::new(&registry).ok_or_else(|| missing("bodies"))?,
            reviews: Reviews::new(auth.authenticator.clone(), auth.authorizer.clone()),
            authenticator: auth.authenticator,
            authorizer: auth.authorizer,
            objects,
            cache,
            issuer,
            chain,
            aggregation,
            saved_logs: config.testing.fork_dir.as_ref().map(|dir| dir.join("pods")),
            is_disposable: config.testing.disposable,
            has_simulated_nodes: config.testing.disposable || config.testing.enable_simulated_nodes,
            rejects_redirects: config.aggregator_reject_forwarding_redirect,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    async fn respond(&self, context: &Context, request: &Request) -> Option<Result<ApiResponse, Status>> {
        let info = &request.info;
        let kind = self.inner.cache.kinds().by_resource(&info.group, &info.version, &info.resource)?;
        let key = (info.group.as_str(), info.resource.as_str(), info.subresource.as_str(), info.verb.as_str());
        Some(match key {
            ("", "pods", "binding", "create") | ("", "bindings", "", "create") => {
                self.bind(context, request, &kind).await
            }
            ("", "pods", "eviction", "create") => self.evict(context, request, &kind).await,
            ("", "pods", "log", "get") => self.logs(request).await,
            ("", "serviceaccounts", "token", "create") => self.token(context, request, &kind).await,
            (_, _, "", "create") if kind.storage.is_empty() && Reviews::is_review(&kind.kind) => {
                self.review(context, request, &kind).await
            }
            _ => return None,
        })
    }

    async fn review(&self, context: &Context, request: &Request, kind: &Arc<Kind>) -> Result<ApiResponse, Status> {
        let namespace = &request.info.namespace;
        let mut review = decode::body(context, kind, request)?;
        ensure_namespace_matches(&mut review, namespace)?;
        dedup_owners(context, &mut review, false);
        // The caller owns the fields it submitted. The result has no manager.
        set_unstored_managed_fields(context, kind, &mut review, request).await?;
        let admission = self.admission(context, request, kind)?;
        admission.mutate(&mut review).await?;
        dedup_owners(context, &mut review, true);
        Reviews::validate(&kind.kind, namespace, &review)?;
        admission.validate(&mut review).await?;
        Ok(created_response(kind, self.inner.reviews.evaluate(context, &kind.kind, review).await))
    }

    async fn token(&self, context: &Context, request: &Request, kind: &Arc<Kind>) -> Result<ApiResponse, Status> {
        let issuer = self.inner.issuer.as_ref().ok_or_else(Status::unknown_resource)?;
        let body_kind = &self.inner.bodies.token_request;
        let mut body = decode::body(context, body_kind, request)?;
        let info = &request.info;
        let admission = self.admission(context, request, kind)?;
        admission.mutate(&mut body).await?;
        let account = issuer.default_and_validate(context, &info.namespace, &info.name, &mut body).await?;
        admission.validate(&mut body).await?;
        Ok(created_response(body_kind, issuer.issue(context, &account, body).await?))
    }
}

#[async_trait]
impl Handler for Subresources {
    async fn handle(&self, context: &Context, request: &Request) -> Option<Result<ApiResponse, Status>> {
        self.respond(context, request).await
    }

    fn is_aggregated(&self, path: &str) -> bool {
        self.inner.aggregation.server_for(path).is_some()
    }
}

/// Whether the request is a dry run.
fn is_dry_run(request: &Request) -> bool {
    request.params("dryRun").any(|value| value == "All")
}

fn created_response(kind: &Arc<Kind>, object: Value) -> ApiResponse {
    ApiResponse::Object(ObjectResponse { code: 201, kind: Some(kind.clone()), object: ObjectBody::Value(object) })
}

/// `Status: Success` with 201, the response to an action that stores no object.
fn created_status() -> ApiResponse {
    let mut status = Status::success(None);
    status.code = 201;
    ApiResponse::Status(Box::new(status))
}
