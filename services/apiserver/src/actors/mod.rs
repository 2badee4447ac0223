//! Serves the statistics of every process's actors, and crashes an actor for an administrator.
//!
//! | module | concern |
//! |---|---|
//! | `streams` | the processes that are connected to this API server |
//! | `remote` | calls to the store's members, and to the other API servers for their processes |
//! | `missing` | the replicas that Nodes and Leases show to exist, but that no API server has |
//!
//! Nothing is stored, and nothing is sent unless a user asks.

mod missing;
mod remote;
mod streams;

use std::sync::Arc;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use futures::future::LocalBoxFuture;
use serde_json::Value;
use tokio_util::sync::CancellationToken;
use trireme_machinery::status::{Reason, Status};
use trireme_service::actor::report::{CRASH_PATH, Query, READ_PATH, Replica, Report, STREAM_PATH, VIEW};

use self::streams::Streams;
use crate::auth::Attributes;
use crate::config::Config;
use crate::pipeline::Engine;
use crate::rest::Proxy;
use crate::types::{Context, Reader as _, Request, Stored};

/// How long a process has to respond.
const TIMEOUT: Duration = Duration::from_secs(2);
/// For how long a replica that has disappeared without a shutdown is listed as unread.
const LOST_RETENTION: Duration = Duration::from_secs(300);
/// The parameter with which one API server asks another only for its own processes.
const LOCAL: &str = "local=true";

/// Handles the requests about actors, and passes others to the next proxy.
#[derive(Clone)]
pub(crate) struct Actors {
    engine: Engine,
    config: Arc<Config>,
    /// The name of this API server's identity Lease.
    lease_name: String,
    streams: Arc<Streams>,
    next: Arc<dyn Proxy>,
}

impl Proxy for Actors {
    fn handles(&self, request: &Request) -> bool {
        let is_own = match (request.info.verb.as_str(), request.info.path.as_str()) {
            ("get", READ_PATH) => request.param(VIEW.0) == Some(VIEW.1),
            ("post", CRASH_PATH | STREAM_PATH) => true,
            _ => false,
        };
        is_own || self.next.handles(request)
    }

    fn forward(
        &self,
        context: Arc<Context>,
        http: HttpRequest,
        payload: Payload,
    ) -> LocalBoxFuture<'static, HttpResponse> {
        if ![READ_PATH, CRASH_PATH, STREAM_PATH].contains(&context.info.path.as_str()) {
            return self.next.forward(context, http, payload);
        }

        let this = self.clone();
        Box::pin(async move {
            let query = Query::parse(http.query_string());
            let is_local = http.query_string().split('&').any(|parameter| parameter == LOCAL);
            let response = match context.info.path.as_str() {
                STREAM_PATH => this.streams.accept(query, payload),
                _ => this.report(&context, &query, is_local).await.map(|report| HttpResponse::Ok().json(report)),
            };
            response.unwrap_or_else(|status| {
                let code = StatusCode::from_u16(status.code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
                HttpResponse::build(code).json(status)
            })
        })
    }
}

impl Actors {
    pub(crate) fn new(
        engine: Engine,
        config: Arc<Config>,
        lease_name: String,
        shutdown: CancellationToken,
        next: Arc<dyn Proxy>,
    ) -> Self {
        Self { engine, config, lease_name, streams: Arc::new(Streams::new(shutdown)), next }
    }

    async fn report(&self, context: &Context, query: &Query, is_local: bool) -> Result<Report, Status> {
        let mut report = Report { crash_refusal: self.crash_refusal(context).await?, ..Report::default() };
        if context.info.path == CRASH_PATH {
            if let Some(refusal) = report.crash_refusal {
                return Err(Status::failure(403, Reason::Forbidden, refusal));
            }
            if query.service.is_none() || query.replica.is_none() || query.crash.is_none() {
                return Err(Status::bad_request("specify the parameters service, replica and crash"));
            }
        } else if query.crash.is_some() {
            return Err(Status::bad_request(format!("to crash an actor, send a POST to {CRASH_PATH}")));
        }

        report.replicas = match is_local {
            true => self.query_local(query).await,
            false => self.query_cluster(context, query).await,
        };
        if let Some(actor) = &query.crash
            && !is_local
        {
            check_crashed(&report.replicas, query, actor)?;
        }
        Ok(report)
    }

    /// Why the user may not crash an actor. As for a Fault, the permission for the request alone is not enough.
    async fn crash_refusal(&self, context: &Context) -> Result<Option<String>, Status> {
        if !self.config.testing.enable_faults {
            return Ok(Some("crashing an actor is disabled: the API server needs --enable-faults".to_owned()));
        }

        let everything = Attributes::resource("*", "*", "*");
        let decision = self.engine.components()?.authorizer.authorize(context, &everything).await;
        if decision.rejection(&context.user, &everything).is_none() {
            return Ok(None);
        }
        let user = &context.user.name;
        Ok(Some(format!("only an administrator may crash an actor: user {user:?} needs all verbs on all resources")))
    }

    /// Queries this process, its store members, and the processes that are connected to it.
    async fn query_local(&self, query: &Query) -> Vec<Replica> {
        let (own, members, connected) =
            tokio::join!(query.execute(), self.query_store(query), self.streams.query(query));
        own.into_iter().chain(members).chain(connected).collect()
    }

    async fn query_cluster(&self, context: &Context, query: &Query) -> Vec<Replica> {
        let leases = self.cached("coordination.k8s.io", "leases", Some("kube-system"));
        let leases: Vec<Value> = leases.iter().map(|lease| lease.value()).collect();

        let mut replicas;
        if query.crash.is_some() {
            // API servers may share a store member, which must not get the query twice.
            replicas = self.query_local(query).await;
            if !has_read(&replicas, query) {
                replicas.extend(self.query_peers(context, query, &leases).await);
            }
        } else {
            let (local, of_peers) = tokio::join!(self.query_local(query), self.query_peers(context, query, &leases));
            replicas = [local, of_peers].concat();
        }

        // A process that has moved to another API server is both lost and read. The latter sorts first, and stays.
        replicas.sort_by(|a, b| (a.key(), a.unread.is_some()).cmp(&(b.key(), b.unread.is_some())));
        replicas.dedup_by(|a, b| a.key() == b.key());
        if query.replica.is_some() && has_read(&replicas, query) {
            replicas.retain(|replica| query.selects(&replica.service, &replica.name));
        }

        let mut missing = missing::kubelets(&self.cached("", "nodes", None), &replicas);
        missing.extend(missing::workers(&leases, &replicas, context.now));
        missing.retain(|replica| query.selects(&replica.service, &replica.name));
        replicas.extend(missing);
        replicas.sort_by(|a, b| a.key().cmp(&b.key()));
        replicas
    }

    fn cached(&self, group: &str, resource: &str, namespace: Option<&str>) -> Vec<Arc<Stored>> {
        let reader = &self.engine.reader;
        match reader.kinds().by_resource(group, "v1", resource) {
            Some(kind) => reader.list(&kind, namespace),
            None => Vec::new(),
        }
    }
}

/// Whether a replica that the query selects has responded.
fn has_read(replicas: &[Replica], query: &Query) -> bool {
    replicas.iter().any(|replica| replica.unread.is_none() && query.selects(&replica.service, &replica.name))
}

/// Fails unless the selected replica has crashed the actor.
fn check_crashed(replicas: &[Replica], query: &Query, actor: &str) -> Result<(), Status> {
    let Some(replica) = replicas.iter().find(|replica| query.selects(&replica.service, &replica.name)) else {
        return Err(Status::failure(404, Reason::NotFound, "no API server is connected to that replica"));
    };

    let (service, name) = replica.key();
    if let Some(reason) = &replica.unread {
        return Err(Status::service_unavailable(format!("{service} {name} has not confirmed the crash: {reason}")));
    }
    if replica.crashed.is_none() {
        return Err(Status::failure(404, Reason::NotFound, format!("{service} {name} has no running actor {actor:?}")));
    }
    Ok(())
}
