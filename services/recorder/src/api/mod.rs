//! The secure port: the aggregated API, the audit webhook and `/metrics`.

mod history;
mod request;
mod timeline;
mod traces;

use http::Method;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, watch};
use trireme_aggregation::{
    Access, ApiGroup, FrontProxy, Handler, Request, ResourceAccess, Response, authorize, method_not_allowed,
};
use trireme_client::Client;
use trireme_machinery::status::Status;
use trireme_service::access::Caller;
use trireme_service::actor::Address;
use trireme_service::endpoints;
use trireme_service::tls::CaBundle;

use self::request::Route;
use crate::audit;
use crate::db::{AuditFilter, Db, Table};
use crate::error::Error;
use crate::follower::Follower;
use crate::writer::{AppendAudit, Writer};
use trireme_history::{AUDIT_LOG, AUDIT_LOGS, AuditLog, GROUP, HISTORIES, TIMELINES, TRACES, VERSION};

/// Enough for a batch of 400 events with bodies, should an audit policy include them.
const MAX_AUDIT_BYTES: usize = 64 << 20;
/// Of one trace or timeline. Each takes up to two SubjectAccessReviews.
const MAX_SUBJECTS: usize = 100;

/// Bounds the memory for traces and timelines, which any user may request.
static READS: Semaphore = Semaphore::const_new(2);

pub(crate) static API_GROUP: ApiGroup =
    ApiGroup { server: "recorder", name: GROUP, versions: &[VERSION], resources, static_discovery: true };

pub(crate) struct Api {
    pub(crate) client: Client,
    pub(crate) front_proxy: FrontProxy,
    pub(crate) client_ca: Option<CaBundle>,
    pub(crate) jaeger_url: Option<String>,
    pub(crate) stores_spans: bool,
    pub(crate) db: Db,
    pub(crate) follower: Address<Follower>,
    pub(crate) writer: Address<Writer>,
    pub(crate) latest: watch::Sender<i64>,
}

/// A response body with its `kind` and `apiVersion`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Typed<T> {
    kind: &'static str,
    api_version: String,
    #[serde(flatten)]
    content: T,
}

impl Handler for Api {
    const SPAN: &str = "serve history";
    const REQUESTS_METRIC: &str = "recorder_api_requests_total";

    async fn handle(&self, request: Request<'_>) -> Result<Response, Status> {
        match request.head.uri.path() {
            "/audit" => self.receive_audit(request).await,
            "/metrics" => self.metrics(&request).await,
            _ => self.serve_api(request).await,
        }
    }
}

impl Api {
    async fn serve_api(&self, request: Request<'_>) -> Result<Response, Status> {
        let caller = self.front_proxy.authenticate(&request)?;
        match Route::parse(&request.head)? {
            Route::Discovery(document) => {
                authorize(&self.client, &caller, &Access::Path(request.head.uri.path())).await?;
                Response::json(&document)
            }
            Route::History(query) => respond("History", self.history(&caller, &query).await?),
            Route::Trace(id) => respond("Trace", self.trace(&caller, &id).await?),
            Route::Timeline(query) => respond("Timeline", self.timeline(&caller, &query).await?),
            Route::TimelineWatch => timeline::watch(&self.latest),
            Route::Spans => self.receive_spans(request).await,
            Route::AuditLog(filter) => respond("AuditLog", self.audit_log(&caller, &filter).await?),
        }
    }

    async fn audit_log(&self, caller: &Caller, filter: &AuditFilter) -> Result<AuditLog, Status> {
        let namespace = filter.namespace.as_deref().unwrap_or_default();
        let access = ResourceAccess {
            verb: "get",
            group: GROUP,
            version: VERSION,
            resource: AUDIT_LOGS,
            namespace,
            name: AUDIT_LOG,
        };
        authorize(&self.client, caller, &Access::Resource(access)).await?;
        let (records, more) = self.db.audit(filter, self.jaeger_url.as_deref()).await?;
        let since = records.first().filter(|_| more).map(|record| record.origin.time).or(filter.since);
        let gaps = self.db.gaps(Table::Audit, since, filter.until).await?;
        Ok(AuditLog { records, more, gaps, pruned_until: self.db.pruned_until(Table::Audit).await? })
    }

    /// Responds only after the commit, so that the API server retries a batch that was not stored.
    async fn receive_audit(&self, request: Request<'_>) -> Result<Response, Status> {
        self.front_proxy.verify(&request)?;
        // The aggregator has the same certificate, and must not be a way for users to post records.
        if request.head.method != Method::POST || request.head.headers.contains_key("x-remote-user") {
            return Err(method_not_allowed());
        }
        let records = audit::parse(&request.body(MAX_AUDIT_BYTES).await?);
        let records = records.map_err(|error| Status::bad_request(format!("the body is not an EventList: {error}")))?;
        self.writer.send(AppendAudit(records)).await.map_err(Error::from)??;
        Response::json(&Status::success(None))
    }

    async fn metrics(&self, request: &Request<'_>) -> Result<Response, Status> {
        let peer = self.client_ca.as_ref().and_then(|ca| ca.verify_client(request.peer_certificates).ok());
        let peer = peer.ok_or_else(|| Status::unauthorized("Unauthorized"))?;
        let groups = peer.organizations.into_iter().chain(["system:authenticated".to_owned()]).collect();
        let caller = Caller { name: peer.common_name, groups, ..Caller::default() };
        authorize(&self.client, &caller, &Access::Path("/metrics")).await?;
        Ok(endpoints::metrics().into())
    }
}

fn typed<T>(kind: &'static str, content: T) -> Typed<T> {
    Typed { kind, api_version: format!("{GROUP}/{VERSION}"), content }
}

fn respond(kind: &'static str, content: impl Serialize) -> Result<Response, Status> {
    Response::json(&typed(kind, content))
}

/// Nothing can be listed or deleted, so backup tools, garbage collection and namespace deletion skip the group.
/// The watch of the timeline is not announced either, since an informer would list first.
fn resources() -> Value {
    json!([
        {"name": AUDIT_LOGS, "singularName": "auditlog", "namespaced": true, "kind": "AuditLog", "verbs": ["get"]},
        {"name": HISTORIES, "singularName": "history", "namespaced": true, "kind": "History", "verbs": ["get"]},
        {"name": TIMELINES, "singularName": "timeline", "namespaced": true, "kind": "Timeline", "verbs": ["get"]},
        {"name": TRACES, "singularName": "trace", "namespaced": false, "kind": "Trace", "verbs": ["create", "get"]},
    ])
}
