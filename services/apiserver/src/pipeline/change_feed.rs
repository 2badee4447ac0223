//! Serves the change feed at `/apis/feed.trireme.dev/v1/{changes,objects}`, and attributes writes for it.
//!
//! These are resource paths so that RBAC grants them only by name or with a wildcard over all resources.

use trireme_machinery::status::Status;
use trireme_telemetry::Cause;

use super::ApiResponse;
use super::engine::{Engine, method_not_allowed};
use crate::storage::changes::{Decoder, Reader};
use crate::storage::{Transaction, author};
use crate::types::{Body, Context, RawResponse, Request};

pub(super) const GROUP: &str = "feed.trireme.dev";

impl Engine {
    pub(super) async fn read_change_feed(&self, context: &Context, request: &Request) -> Result<ApiResponse, Status> {
        let info = &request.info;
        if !self.change_feed {
            let mut status = Status::unknown_resource();
            status.message = "the change feed is disabled: start the API server with --enable-change-feed".to_owned();
            return Err(status);
        }
        // A request that was authorized for one namespace or name must not read them all.
        if info.version != "v1" || !info.namespace.is_empty() || !info.name.is_empty() {
            return Err(Status::unknown_resource());
        }
        if info.verb != "list" {
            return Err(method_not_allowed());
        }
        let codec = |resource: &str| self.cache.codec(resource);
        let decoder = Decoder { root: &self.root, codec: &codec, encryption: &self.encryption };
        let reader = Reader { client: &self.client, decoder, deadline: context.deadline };
        let param = |name| request.param(name).unwrap_or_default();
        let page = match info.resource.as_str() {
            "changes" => reader.changes(param("store"), revision_param(request, "after")?).await?,
            "objects" => {
                reader
                    .snapshot(
                        revision_param(request, "revision")?,
                        revision_param(request, "after")?,
                        param("continue"),
                    )
                    .await?
            }
            _ => return Err(Status::unknown_resource()),
        };
        Ok(ApiResponse::Raw(RawResponse {
            code: 200,
            content_type: "application/json".to_owned(),
            headers: Vec::new(),
            body: Body::Full(serde_json::to_vec(&page).map_err(Status::internal)?.into()),
        }))
    }

    /// Adds the request's user to a transaction. Leases are heartbeats, which the feed leaves out.
    pub(super) fn record_user_for_change_feed(
        &self,
        transaction: &mut Transaction,
        context: &Context,
        cause: Option<Cause>,
    ) {
        if self.change_feed && !transaction.changes.iter().all(|change| self.is_lease(&change.key)) {
            let traceparent = cause.and_then(|cause| cause.cause).map(|span| span.to_string());
            transaction.changes.push(author::attribution_write(context, traceparent));
        }
    }

    pub(super) fn is_lease(&self, key: &str) -> bool {
        key.strip_prefix(&*self.root).is_some_and(|rest| rest.starts_with("/leases/"))
    }
}

fn revision_param(request: &Request, name: &str) -> Result<i64, Status> {
    let Some(text) = request.param(name) else { return Ok(0) };
    let revision = text.parse().ok().filter(|revision| *revision >= 0);
    revision.ok_or_else(|| Status::bad_request(format!("{name} must be a revision, not {text:?}")))
}
