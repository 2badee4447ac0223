//! Polls extension API servers for their discovery and OpenAPI documents, and keeps the last ones during an outage.
//!
//! Each server is polled independently, when its APIService changes or its documents expire.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http::HeaderName;
use http::header::{ACCEPT, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use trireme_machinery::codec::deep;
use trireme_machinery::status::Status;
use trireme_service::tasks;

use super::{BootstrapController, ControllerContext};
use crate::aggregation::{Aggregation, Server, entries};
use crate::openapi::{RemoteApi, RemoteApis, Specification};
use crate::webhooks::go_json;
use crate::webhooks::response::Response;

/// The timeouts for a resource list and for a full document.
const TIMEOUTS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(60)];
/// The polling intervals for a server that responded, and for one that did not.
const POLL_INTERVALS: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(5)];
/// How long to wait before polling a server again if its last poll never completed.
const LOST_POLL_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of concurrent polls.
const MAX_CONCURRENT_POLLS: usize = 16;
/// How long readiness waits for the first poll of all servers.
const FIRST_POLL_TIMEOUT: Duration = Duration::from_secs(10);

const AGGREGATED_MEDIA_TYPE: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// The controller that fetches the documents of aggregated servers.
pub(crate) struct RemoteDocuments {
    poller: Poller,
    /// Only the controller's own task uses it.
    state: Mutex<PollState>,
}

/// The past and current polls.
#[derive(Default)]
struct PollState {
    /// By APIService name.
    last: HashMap<String, LastPoll>,
    in_flight: JoinSet<(Arc<Server>, RemoteApi)>,
    /// Whether an earlier round has run.
    has_run: bool,
}

/// The server that was last polled, and when that result expires.
struct LastPoll {
    server: Arc<Server>,
    expires_at: Instant,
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
        Self::with_aggregation(deps.aggregation.clone())
    }

    fn with_aggregation(aggregation: Aggregation) -> Self {
        Self { poller: Poller { aggregation }, state: Mutex::default() }
    }

    /// Starts the polls that are due, up to the concurrency limit.
    fn start_due_polls(&self, state: &mut PollState) {
        let aggregation = &self.poller.aggregation;
        let (servers, remotes, now) =
            (aggregation.servers(), aggregation.remote_documents().load_full(), Instant::now());
        state.last.retain(|name, _| servers.iter().any(|server| server.name == *name));
        for server in servers.iter() {
            let last = state.last.get(&server.name);
            let is_current = last.is_some_and(|last| Arc::ptr_eq(&last.server, server) && now < last.expires_at);
            if is_current || state.in_flight.len() >= MAX_CONCURRENT_POLLS {
                continue;
            }
            let previous = remotes.get(&server.group, &server.version).cloned();
            let (poller, server) = (self.poller.clone(), server.clone());
            state
                .last
                .insert(server.name.clone(), LastPoll { server: server.clone(), expires_at: now + LOST_POLL_TIMEOUT });
            state.in_flight.spawn(async move {
                let remote = poller.fetch(&server, previous.as_ref()).await;
                (server, remote)
            });
        }
    }

    /// Publishes the current state, including a server's latest response.
    fn publish(&self, remote: Option<RemoteApi>) {
        let aggregation = &self.poller.aggregation;
        let (remotes, remote) = (aggregation.remote_documents(), remote.map(Arc::new));
        let previous = remotes.load_full();
        let remote_for = |server: &Arc<Server>| {
            let remote =
                remote.as_ref().filter(|remote| remote.group == server.group && remote.version == server.version);
            remote.or_else(|| previous.get(&server.group, &server.version)).cloned()
        };
        let updated = RemoteApis::new(aggregation.servers().iter().filter_map(remote_for).collect());
        if !updated.is_same(&previous) {
            remotes.store(Arc::new(updated));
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
    ) -> Result<Response, String> {
        let address = self.aggregation.locate(server).map_err(|status| status.message)?;
        address.request(server, path, headers, timeout).await
    }

    /// Fetches a server's documents, falling back to the previous ones.
    async fn fetch(&self, server: &Server, previous: Option<&Arc<RemoteApi>>) -> RemoteApi {
        let entry = match &server.discovery {
            Some(list) => entries::from_resource_list(list.clone()),
            None if server.available => self.fetch_resources(server).await,
            None => Err("service unavailable".to_owned()),
        };
        if let Err(reason) = &entry {
            tracing::debug!(
                api_service = server.name,
                reason,
                "failed to fetch an aggregated API's discovery document"
            );
        }
        let is_current = entry.is_ok();
        let mut remote = RemoteApi {
            group: server.group.clone(),
            version: server.version.clone(),
            group_priority: server.group_priority,
            version_priority: server.version_priority,
            entry: entry.ok().or_else(|| Some(previous?.entry.clone())).unwrap_or_else(|| json!({})),
            is_current,
            openapi_v3_url: previous.and_then(|previous| previous.openapi_v3_url.clone()),
            specification: previous.and_then(|previous| previous.specification.clone()),
            etag: previous.map(|previous| previous.etag.clone()).unwrap_or_default(),
        };
        if is_current && server.available {
            self.fetch_openapi_v3_url(server, &mut remote).await;
            self.fetch_openapi_v2(server, &mut remote).await;
        }
        remote
    }

    /// Fetches a server's resources, in the form of the aggregated discovery document.
    async fn fetch_resources(&self, server: &Server) -> Result<Value, String> {
        let root = if server.group.is_empty() { "/api" } else { "/apis" };
        let response = self.get(server, root, &[(ACCEPT, AGGREGATED_MEDIA_TYPE)], TIMEOUTS[0]).await?;
        let content_type = response.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        if response.status == 200 && content_type.is_some_and(is_aggregated_media_type) {
            return entries::find(go_json::parse(&response.body)?, &server.group, &server.version);
        }

        let path = server.path();
        let list = self.get(server, &path, &[(ACCEPT, "application/json")], TIMEOUTS[0]).await?;
        if list.status != 200 {
            return Err(format!("failed to download legacy discovery for {path}: {}", list.status));
        }
        entries::from_resource_list(go_json::parse(&list.body)?)
    }

    /// Fetches the URL of a server's OpenAPI v3 document.
    async fn fetch_openapi_v3_url(&self, server: &Server, remote: &mut RemoteApi) {
        if let Ok(index) = self.get(server, "/openapi/v3", &[(ACCEPT, "application/json")], TIMEOUTS[0]).await
            && !index.status.is_server_error()
        {
            let index: Value = deep::from_slice(&index.body).unwrap_or_default();
            let key = server.path();
            let url = &index["paths"][key.trim_start_matches('/')]["serverRelativeURL"];
            remote.openapi_v3_url = url.as_str().map(str::to_owned);
        }
    }

    /// Fetches a server's OpenAPI v2 document.
    async fn fetch_openapi_v2(&self, server: &Server, remote: &mut RemoteApi) {
        let headers = [(ACCEPT, "application/json"), (IF_NONE_MATCH, remote.etag.as_str())];
        let headers = if remote.etag.is_empty() { &headers[..1] } else { &headers[..] };
        let Ok(response) = self.get(server, "/openapi/v2", headers, TIMEOUTS[1]).await else { return };
        if response.status != 200 {
            return;
        }
        let etag = response.headers.get(ETAG).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
        let path = format!("{}/", server.path());
        let parse = move || {
            let document: Value = deep::from_slice(&response.body).ok()?;
            Some(Arc::new(Specification::new(document, &path)))
        };
        if let Ok(Some(specification)) = tasks::blocking(parse).await {
            (remote.specification, remote.etag) = (Some(specification), etag);
        }
    }
}

/// Whether a response is the aggregated document, however its media type's parameters are ordered and quoted.
fn is_aggregated_media_type(content_type: &str) -> bool {
    let content_type = content_type.replace([' ', '"'], "");
    AGGREGATED_MEDIA_TYPE.split(';').all(|part| content_type.split(';').any(|found| found.eq_ignore_ascii_case(part)))
}

#[async_trait]
impl BootstrapController for RemoteDocuments {
    fn health_check_name(&self) -> &'static str {
        "poststarthook/apiservice-discovery-controller"
    }

    fn health_check_names(&self) -> Vec<&'static str> {
        vec![
            "poststarthook/apiservice-registration-controller",
            self.health_check_name(),
            "poststarthook/apiservice-openapi-controller",
        ]
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(500)
    }

    async fn run(&self) -> Result<(), Status> {
        let mut state = self.state.lock().await;
        // Slower responses are picked up in a later round.
        let timeout = if std::mem::replace(&mut state.has_run, true) { self.interval() } else { FIRST_POLL_TIMEOUT };
        let deadline = Instant::now() + timeout;
        self.publish(None);
        loop {
            self.start_due_polls(&mut state);
            let (server, remote) = match timeout_at(deadline, state.in_flight.join_next()).await {
                Ok(Some(Ok(result))) => result,
                Ok(Some(Err(error))) => {
                    tracing::error!(%error, "aggregated API poll task failed");
                    continue;
                }
                Ok(None) | Err(_) => return Ok(()),
            };
            match state.last.get_mut(&server.name) {
                Some(last) if Arc::ptr_eq(&last.server, &server) => {
                    last.expires_at =
                        Instant::now() + if remote.is_current { POLL_INTERVALS[0] } else { POLL_INTERVALS[1] };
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

    #[test]
    fn recognizes_the_aggregated_document() {
        let reordered = r#"Application/JSON; as="APIGroupDiscoveryList"; v="v2"; g=apidiscovery.k8s.io; charset=utf-8"#;
        assert!(is_aggregated_media_type(reordered));
        assert!(!is_aggregated_media_type(&AGGREGATED_MEDIA_TYPE.replace("v2", "v2beta1")));
        assert!(!is_aggregated_media_type("application/json"));
    }

    #[tokio::test]
    async fn servers_are_polled_independently() {
        let listen = || TcpListener::bind("127.0.0.1:0").unwrap();
        // One server accepts connections but never responds, and the other is not listening.
        let unresponsive = listen();
        let (unresponsive_port, closed_port) =
            (unresponsive.local_addr().unwrap().port(), listen().local_addr().unwrap().port());
        let reader = Objects::new([
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "here", "namespace": "a"},
                "spec": {"type": "ExternalName", "externalName": "127.0.0.1"}}),
            api_service("gone.example.com", closed_port, 1),
        ]);
        let config = Config::try_parse_from(["trireme-apiserver"]).unwrap();
        let aggregation = Aggregation::new(reader.clone(), Registry::builtin(), &config).unwrap();
        let controller = RemoteDocuments::with_aggregation(aggregation.clone());
        let priority =
            |group: &str| aggregation.remote_documents().load().get(group, "v1").map(|remote| remote.version_priority);
        controller.run().await.unwrap();
        assert_eq!(priority("gone.example.com"), Some(1));

        reader.put(api_service("silent.example.com", unresponsive_port, 1));
        controller.run().await.unwrap();
        assert_eq!(controller.state.lock().await.in_flight.len(), 1);
        // A change is picked up while another poll is pending, and that server is not polled twice.
        reader.put(api_service("gone.example.com", closed_port, 2));
        controller.run().await.unwrap();
        assert_eq!((priority("gone.example.com"), priority("silent.example.com")), (Some(2), None));
        assert_eq!(controller.state.lock().await.in_flight.len(), 1);
    }
}
