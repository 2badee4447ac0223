//! Polls extension API servers for their discovery and OpenAPI documents, and keeps the last ones during an outage.
//!
//! Each server is polled independently, when its APIService changes or its documents are old.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use http::{HeaderName, Response};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use trireme_machinery::codec::deep;
use trireme_machinery::status::Status;

use super::{BootstrapController, ControllerContext};
use crate::aggregation::{Aggregation, Server, entries};
use crate::openapi::{Remote, Remotes, Specification};

/// The timeouts for a resource list and for a full document.
const TIMEOUT: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(60)];
/// The polling intervals for a server that responded, and for one that did not.
const POLL_INTERVALS: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(5)];
/// When a server is polled again if its last poll reported no result, not even a failure.
const LOST_POLL_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of concurrent polls.
const MAX_CONCURRENT: usize = 16;
/// How long readiness waits for the first poll of all servers.
const FIRST_POLL_TIMEOUT: Duration = Duration::from_secs(10);

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// The controller that fetches the documents of aggregated servers.
pub(crate) struct RemoteDocuments {
    poller: Poller,
    /// Only the controller's own task uses it.
    round: Mutex<Round>,
}

/// The past and current polls.
#[derive(Default)]
struct Round {
    /// By APIService name.
    polls: HashMap<String, LastPoll>,
    in_flight: JoinSet<(Arc<Server>, Remote)>,
    /// Whether an earlier round has run.
    later: bool,
}

/// The server that was last polled, and when that result expires.
struct LastPoll {
    server: Arc<Server>,
    until: Instant,
}

/// Polls one server.
#[derive(Clone)]
struct Poller {
    aggregation: Aggregation,
}

// === impl RemoteDocuments ===

impl RemoteDocuments {
    /// Creates the controller.
    pub(crate) fn new(deps: &ControllerContext) -> Self {
        Self::of(deps.aggregation.clone())
    }

    fn of(aggregation: Aggregation) -> Self {
        Self { poller: Poller { aggregation }, round: Mutex::default() }
    }

    /// Starts the polls that are due, up to the concurrency limit.
    fn begin(&self, round: &mut Round) {
        let aggregation = &self.poller.aggregation;
        let (servers, remotes, now) = (aggregation.servers(), aggregation.remotes().load_full(), Instant::now());
        round.polls.retain(|name, _| servers.iter().any(|server| server.name == *name));
        for server in servers.iter() {
            let polls = round.polls.get(&server.name);
            let is_current = polls.is_some_and(|polls| Arc::ptr_eq(&polls.server, server) && now < polls.until);
            if is_current || round.in_flight.len() >= MAX_CONCURRENT {
                continue;
            }
            let before = remotes.get(&server.group, &server.version).cloned();
            let (poller, server) = (self.poller.clone(), server.clone());
            round
                .polls
                .insert(server.name.clone(), LastPoll { server: server.clone(), until: now + LOST_POLL_TIMEOUT });
            round.in_flight.spawn(async move {
                let remote = poller.read(&server, before.as_ref()).await;
                (server, remote)
            });
        }
    }

    /// Publishes the current state, including a server's latest response.
    fn publish(&self, remote: Option<Remote>) {
        let aggregation = &self.poller.aggregation;
        let (remotes, remote) = (aggregation.remotes(), remote.map(Arc::new));
        let before = remotes.load_full();
        let of = |server: &Arc<Server>| {
            let remote =
                remote.as_ref().filter(|remote| remote.group == server.group && remote.version == server.version);
            remote.or_else(|| before.get(&server.group, &server.version)).cloned()
        };
        let now = Remotes::new(aggregation.servers().iter().filter_map(of).collect());
        if !now.is(&before) {
            remotes.store(Arc::new(now));
        }
    }
}

// === impl Poller ===

impl Poller {
    async fn get(
        &self,
        server: &Server,
        path: &str,
        headers: &[(HeaderName, &str)],
        timeout: Duration,
    ) -> Result<Response<Bytes>, String> {
        let address = self.aggregation.locate(server).map_err(|status| status.message)?;
        address.request(server, path, headers, timeout).await
    }

    /// Fetches a server's documents, falling back to the previous ones.
    async fn read(&self, server: &Server, before: Option<&Arc<Remote>>) -> Remote {
        let entry = match &server.discovery {
            Some(list) => Ok(json!({"resources": entries::converted(list)})),
            None if server.available => self.resources(server).await,
            None => Err("service unavailable".to_owned()),
        };
        if let Err(reason) = &entry {
            tracing::debug!(
                api_service = server.name,
                reason,
                "failed to fetch an aggregated API's discovery document"
            );
        }
        let fresh = entry.is_ok();
        let mut remote = Remote {
            group: server.group.clone(),
            version: server.version.clone(),
            group_priority: server.group_priority,
            version_priority: server.version_priority,
            entry: entry.ok().or_else(|| Some(before?.entry.clone())).unwrap_or_else(|| json!({})),
            fresh,
            document: before.and_then(|before| before.document.clone()),
            specification: before.and_then(|before| before.specification.clone()),
            etag: before.map(|before| before.etag.clone()).unwrap_or_default(),
        };
        if fresh && server.available {
            self.document(server, &mut remote).await;
            self.specification(server, &mut remote).await;
        }
        remote
    }

    /// Fetches its resources, in the form of the aggregated discovery document.
    async fn resources(&self, server: &Server) -> Result<Value, String> {
        let root = if server.group.is_empty() { "/api" } else { "/apis" };
        let all = self.get(server, root, &[(ACCEPT, AGGREGATED)], TIMEOUT[0]).await?;
        let content_type = all.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        if all.status() == 200 && content_type.contains("as=APIGroupDiscoveryList") && content_type.contains("v=v2") {
            let list: Value = deep::from_slice(all.body()).map_err(|error| error.to_string())?;
            return Ok(entries::find(&list, &server.group, &server.version));
        }
        let path = server.path();
        let list = self.get(server, &path, &[(ACCEPT, "application/json")], TIMEOUT[0]).await?;
        if list.status() != 200 {
            return Err(format!("failed to download legacy discovery for {path}: {}", list.status()));
        }
        let list: Value = deep::from_slice(list.body()).map_err(|error| error.to_string())?;
        Ok(json!({"resources": entries::converted(&list)}))
    }

    /// Fetches the location of its OpenAPI document.
    async fn document(&self, server: &Server, remote: &mut Remote) {
        if let Ok(index) = self.get(server, "/openapi/v3", &[(ACCEPT, "application/json")], TIMEOUT[0]).await
            && !index.status().is_server_error()
        {
            let index: Value = deep::from_slice(index.body()).unwrap_or_default();
            let key = server.path();
            let url = &index["paths"][key.trim_start_matches('/')]["serverRelativeURL"];
            remote.document = url.as_str().map(str::to_owned);
        }
    }

    /// Fetches its Swagger document.
    async fn specification(&self, server: &Server, remote: &mut Remote) {
        let headers = [(ACCEPT, "application/json"), (IF_NONE_MATCH, remote.etag.as_str())];
        let headers = if remote.etag.is_empty() { &headers[..1] } else { &headers[..] };
        let Ok(response) = self.get(server, "/openapi/v2", headers, TIMEOUT[1]).await else { return };
        if response.status() != 200 {
            return;
        }
        let etag = response.headers().get(ETAG).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
        let path = format!("{}/", server.path());
        let read = move || {
            let document: Value = deep::from_slice(response.body()).ok()?;
            Some(Arc::new(Specification::new(document, &path)))
        };
        if let Ok(Some(specification)) = tokio::task::spawn_blocking(read).await {
            (remote.specification, remote.etag) = (Some(specification), etag);
        }
    }
}

#[async_trait]
impl BootstrapController for RemoteDocuments {
    fn check(&self) -> &'static str {
        "poststarthook/apiservice-discovery-controller"
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(500)
    }

    async fn run(&self) -> Result<(), Status> {
        let mut round = self.round.lock().await;
        // Slower responses are picked up in a later round.
        let timeout = if std::mem::replace(&mut round.later, true) { self.interval() } else { FIRST_POLL_TIMEOUT };
        let until = Instant::now() + timeout;
        self.publish(None);
        loop {
            self.begin(&mut round);
            let (server, remote) = match timeout_at(until, round.in_flight.join_next()).await {
                Ok(Some(Ok(reported))) => reported,
                Ok(Some(Err(error))) => {
                    tracing::error!(%error, "request to an aggregated API server failed");
                    continue;
                }
                Ok(None) | Err(_) => return Ok(()),
            };
            match round.polls.get_mut(&server.name) {
                Some(polls) if Arc::ptr_eq(&polls.server, &server) => {
                    polls.until = Instant::now() + if remote.fresh { POLL_INTERVALS[0] } else { POLL_INTERVALS[1] };
                    self.publish(Some(remote));
                }
                // Its APIService was deleted or has changed.
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use clap::Parser as _;
    use trireme_kinds::Registry;

    use super::*;
    use crate::auth::testing::Objects;
    use crate::config::Config;

    /// An APIService of a server at this port.
    fn api_service(group: &str, port: u16, priority: i64) -> Value {
        json!({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": format!("v1.{group}")},
            "spec": {
                "group": group, "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": priority,
                "service": {"namespace": "a", "name": "here", "port": port}, "insecureSkipTLSVerify": true,
            },
            "status": {"conditions": [{"type": "Available", "status": "True"}]},
        })
    }

    #[tokio::test]
    async fn servers_are_polled_independently() {
        let listen = || TcpListener::bind("127.0.0.1:0").unwrap();
        // One server accepts connections but never responds, and the other is not listening.
        let unresponsive = listen();
        let (unresponsive_port, gone_port) =
            (unresponsive.local_addr().unwrap().port(), listen().local_addr().unwrap().port());
        let reader = Objects::of([
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "here", "namespace": "a"},
                "spec": {"type": "ExternalName", "externalName": "127.0.0.1"}}),
            api_service("gone.example.com", gone_port, 1),
        ]);
        let config = Config::try_parse_from(["trireme-apiserver"]).unwrap();
        let aggregation = Aggregation::new(reader.clone(), Registry::builtin(), &config).unwrap();
        let controller = RemoteDocuments::of(aggregation.clone());
        let priority = |group: &str| aggregation.remotes().load().get(group, "v1").map(|known| known.version_priority);
        controller.run().await.unwrap();
        assert_eq!(priority("gone.example.com"), Some(1));

        reader.put(api_service("silent.example.com", unresponsive_port, 1));
        controller.run().await.unwrap();
        assert_eq!(controller.round.lock().await.in_flight.len(), 1);
        // A change is picked up while another poll is pending, and that server is not polled twice.
        reader.put(api_service("gone.example.com", gone_port, 2));
        controller.run().await.unwrap();
        assert_eq!((priority("gone.example.com"), priority("silent.example.com")), (Some(2), None));
        assert_eq!(controller.round.lock().await.in_flight.len(), 1);
    }
}
