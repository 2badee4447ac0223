//! Serves each Service's `healthCheckNodePort`, which tells load balancers whether this node has a ready endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, AsyncContext as _, Context, StreamHandler};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use nix::sys::socket::{setsockopt, sockopt};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio_stream::wrappers::WatchStream;
use trireme_client::{Object as _, ObjectKey};
use trireme_service::Backoff;
use trireme_service::actor::{self, Address, Limits};
use trireme_service::tasks;

use crate::family::Family;
use crate::model::{NodeView, ServicePort};
use crate::plan::{NodePortAddresses, RuleOptions};
use crate::sync::Progress;

const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REQUEST_BYTES: u64 = 16 * 1024;
const LISTEN_BACKLOG: u32 = 128;

/// The checks that match the current rules, by the address to listen on.
pub(crate) type HealthChecks = BTreeMap<SocketAddr, HealthCheck>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HealthCheck {
    service: ObjectKey,
    local_endpoints: usize,
}

pub(crate) fn plan(
    services: &[Arc<Service>],
    ports: &[ServicePort],
    node: &NodeView,
    options: &RuleOptions,
) -> HealthChecks {
    let addresses = match options.node_ports {
        NodePortAddresses::Primary => node.addresses.as_slice(),
        NodePortAddresses::Within(_) => &[options.family.unspecified()],
    };
    let mut checks = HealthChecks::new();
    for service in services {
        let node_port = service.spec.as_ref().and_then(|spec| u16::try_from(spec.health_check_node_port?).ok());
        let Some(node_port) = node_port.filter(|node_port| *node_port != 0) else { continue };
        let key = service.key();
        let mut matching = ports
            .iter()
            .filter(|port| port.name.namespace == key.namespace && port.name.service == key.name)
            .peekable();
        // The Service has no cluster IP of this family.
        if matching.peek().is_none() {
            continue;
        }
        let endpoints =
            matching.flat_map(|port| &port.endpoints).filter(|(_, endpoint)| endpoint.local && endpoint.ready);
        let pods: BTreeSet<IpAddr> = endpoints.map(|((address, _), _)| *address).collect();
        let check = HealthCheck { service: key.clone(), local_endpoints: pods.len() };
        checks.extend(addresses.iter().map(|address| (SocketAddr::from((*address, node_port)), check.clone())));
    }
    checks
}

#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) checks: watch::Receiver<HealthChecks>,
    /// The ranges of `--nodeport-addresses`, of both families.
    pub(crate) ranges: Vec<IpNet>,
    pub(crate) progress: Progress,
    /// The proxy is unhealthy while a change has waited for this long.
    pub(crate) max_lag: Duration,
}

/// The actor that opens and closes listeners as the checks change.
pub(crate) struct Listeners {
    server: Server,
    /// Serves the requests, which would wait for a long sync on an actor's thread.
    runtime: Handle,
    tasks: JoinSet<()>,
    by_address: BTreeMap<SocketAddr, AbortHandle>,
}

impl Listeners {
    pub(crate) fn spawn(server: Server) -> Address<Self> {
        let runtime = Handle::current();
        let create = move || Self {
            server: server.clone(),
            runtime: runtime.clone(),
            tasks: JoinSet::new(),
            by_address: BTreeMap::new(),
        };
        actor::spawn("health check listeners", create, Limits::default())
    }
}

impl Actor for Listeners {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.add_stream(WatchStream::new(self.server.checks.clone()));
    }
}

impl StreamHandler<HealthChecks> for Listeners {
    fn handle(&mut self, desired: HealthChecks, _: &mut Context<Self>) {
        let Self { server, runtime, tasks, by_address } = self;
        actor::timed(|| {
            by_address.extract_if(.., |address, _| !desired.contains_key(address)).for_each(|(_, task)| task.abort());
            for address in desired.into_keys() {
                by_address.entry(address).or_insert_with(|| tasks.spawn_on(server.clone().listen(address), runtime));
            }
            while tasks.try_join_next().is_some() {}
        });
    }
}

impl Server {
    async fn listen(self, address: SocketAddr) {
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            let Err(error) = self.accept(address).await;
            tracing::warn!(%address, %error, "failed to serve a health check node port; retrying");
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn accept(&self, address: SocketAddr) -> io::Result<std::convert::Infallible> {
        let listener = bind(address)?;
        loop {
            let (stream, _) = listener.accept().await?;
            let check = self.checks.borrow().get(&address).cloned();
            if let Some(check) = check.filter(|_| stream.local_addr().is_ok_and(|local| self.serves(local.ip()))) {
                let response = response(&check, self.progress.check(self.max_lag).is_ok());
                tasks::detach(async { drop(tokio::time::timeout(REQUEST_TIMEOUT, respond(stream, response)).await) });
            }
        }
    }

    /// Whether `--nodeport-addresses` includes this address of the node.
    fn serves(&self, local: IpAddr) -> bool {
        let mut ranges = self.ranges.iter().filter(|range| Family::of(local).has(range)).peekable();
        ranges.peek().is_none() || ranges.any(|range| range.contains(&local))
    }
}

/// Listens in one family only, since each family counts its own endpoints.
fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if address.is_ipv6() {
        setsockopt(&socket, sockopt::Ipv6V6Only, &true)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(LISTEN_BACKLOG)
}

/// Builds the same response as kube-proxy, for any path.
fn response(HealthCheck { service, local_endpoints }: &HealthCheck, is_proxy_healthy: bool) -> String {
    let status = if *local_endpoints > 0 && is_proxy_healthy { "200 OK" } else { "503 Service Unavailable" };
    let body = json!({
        "service": {"namespace": service.namespace, "name": service.name},
        "localEndpoints": local_endpoints,
        "serviceProxyHealthy": is_proxy_healthy,
    });
    let body = body.to_string();
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nX-Content-Type-Options: nosniff\r\n\
         X-Load-Balancing-Endpoint-Weight: {local_endpoints}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}

async fn respond(mut stream: TcpStream, response: String) -> io::Result<()> {
    // Closing a connection with an unread request would reset it.
    let mut lines = BufReader::new((&mut stream).take(MAX_REQUEST_BYTES)).lines();
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    stream.write_all(response.as_bytes()).await
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use serde_json::Value;

    use super::*;
    use crate::model::service_ports;

    fn object<T: serde::de::DeserializeOwned>(value: &Value) -> [Arc<T>; 1] {
        [Arc::new(serde_json::from_slice(value.to_string().as_bytes()).unwrap())]
    }

    #[test]
    fn a_check_counts_the_ready_pods_of_this_node() {
        let ports = json!([{"name": "a", "port": 80}, {"name": "b", "port": 81}]);
        let services = object(&json!({
            "metadata": {"namespace": "default", "name": "web"},
            "spec": {"clusterIP": "10.96.0.2", "healthCheckNodePort": 30001, "ports": ports},
        }));
        let slices = object(&json!({
            "metadata": {"namespace": "default", "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4",
            "ports": ports,
            "endpoints": [
                {"addresses": ["10.244.0.2"], "nodeName": "a"},
                {"addresses": ["10.244.0.3"], "nodeName": "a", "conditions": {"ready": false}},
                {"addresses": ["10.244.1.2"], "nodeName": "b", "conditions": {"ready": false, "serving": true}},
            ],
        }));
        let check = |name: &str| {
            let node = NodeView { name: name.to_owned(), addresses: vec![[10, 0, 0, 1].into()], ..NodeView::default() };
            let plan = |family| {
                let options = crate::Args::parse_from(["proxy"]).options(family).unwrap();
                plan(&services, &service_ports(&services, &slices, &node, family), &node, &options)
            };
            assert!(plan(Family::Ipv6).is_empty());
            let checks = plan(Family::Ipv4);
            checks[&SocketAddr::from(([10, 0, 0, 1], 30001))].clone()
        };
        assert_eq!((check("a").local_endpoints, check("b").local_endpoints), (1, 0));
        assert!(response(&check("a"), true).starts_with("HTTP/1.1 200 "));
        assert!(response(&check("a"), false).starts_with("HTTP/1.1 503 "));
        assert!(response(&check("b"), true).starts_with("HTTP/1.1 503 "));
    }
}
