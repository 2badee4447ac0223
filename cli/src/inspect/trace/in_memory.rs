//! Fetches recent spans from the services themselves: the API server's through the API, and a local cluster's from
//! `/debug/spans`.

use std::{
    fs::File,
    io::{Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    path::Path,
    thread,
    time::Duration,
};

use anyhow::{Context as _, bail};
use nix::sched::{CloneFlags, setns};
use serde_json::Value;
use trireme_inspect::{
    access::Api,
    trace::{Span, decode_spans},
};
use trireme_machine::state::{LocalCluster, StateDir};

/// The request timeout.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A service's debug endpoint.
struct DebugEndpoint {
    service: String,
    address: SocketAddr,
    /// Its node's network namespace, since spans are served only to local callers.
    namespace: Option<String>,
}

/// Returns the spans of a trace that the services still hold, and a note if they could not be found.
pub(super) async fn trace(api: &Api, state_dir: &Path, id: &str) -> anyhow::Result<(Vec<Span>, Option<String>)> {
    let path = format!("/debug/spans?trace={id}");
    let endpoints = match StateDir::existing(state_dir) {
        Some(state) => endpoints(&state)?,
        None => Vec::new(),
    };
    let warning = endpoints
        .is_empty()
        .then(|| format!("showing API server spans only: no cluster found in {} (--state-dir)", state_dir.display()));
    // A thread each, since a thread that entered a namespace stays there.
    let requests: Vec<_> = endpoints
        .into_iter()
        .map(|endpoint| {
            let path = path.clone();
            thread::spawn(move || endpoint.get(&path).map(|spans| decode_spans(&endpoint.service, &spans)))
        })
        .collect();
    let mut spans = match api.get(&path).await {
        Ok(response) => decode_spans("apiserver", &response.body),
        Err(_) => Vec::new(),
    };
    // Skip services that are down.
    spans.extend(requests.into_iter().filter_map(|thread| thread.join().ok()?.ok()).flatten());
    Ok((spans, warning))
}

impl DebugEndpoint {
    fn get(&self, path: &str) -> anyhow::Result<Value> {
        if let Some(namespace) = &self.namespace {
            setns(File::open(Path::new("/run/netns").join(namespace))?, CloneFlags::CLONE_NEWNET)?;
        }
        let mut stream = TcpStream::connect_timeout(&self.address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        write!(stream, "GET {path} HTTP/1.0\r\nhost: {}\r\n\r\n", self.address)?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        let (head, body) = response.split_once("\r\n\r\n").context("no response")?;
        if !head.contains(" 200 ") {
            bail!("{}", head.lines().next().unwrap_or_default());
        }
        Ok(serde_json::from_str(body)?)
    }
}

/// The debug endpoints of a cluster's services.
fn endpoints(state: &StateDir) -> anyhow::Result<Vec<DebugEndpoint>> {
    let Some(cluster) = state.cluster()? else { return Ok(Vec::new()) };
    Ok(state.ports()?.iter().filter_map(|(name, port)| debug_endpoint(&cluster, name, *port)).collect())
}

fn debug_endpoint(cluster: &LocalCluster, name: &str, port: u16) -> Option<DebugEndpoint> {
    let (service, node) = parse_port_name(name)?;
    let host = node.map_or(Ipv4Addr::LOCALHOST, |node| cluster.node_address(node));
    let isolated_node = node.filter(|node| cluster.nodes.get(node) == Some(&false));
    let namespace = isolated_node.map(|node| cluster.namespace(node));
    Some(DebugEndpoint { service: service.to_owned(), address: (host, port).into(), namespace })
}

/// Maps a port name to the service whose endpoints it serves, and to its node if it has one.
fn parse_port_name(name: &str) -> Option<(&str, Option<u8>)> {
    let node = name.rsplit('-').next().and_then(|n| n.parse().ok());
    match name.trim_end_matches(|c: char| c.is_ascii_digit()).trim_end_matches('-') {
        "kubelet-health" => Some(("kubelet", node)),
        service @ ("proxy" | "network" | "local-path") => Some((service, node)),
        service @ ("controllers" | "scheduler" | "simulator" | "cloud-controller") => Some((service, None)),
        "dns-health" => Some(("dns", None)),
        "metrics-server-health" => Some(("metrics-server", None)),
        "recorder-health" => Some(("recorder", None)),
        _ if name.starts_with("store") && name.ends_with("-health") => Some(("store", None)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_names_map_to_services() {
        assert_eq!(parse_port_name("store-health"), Some(("store", None)));
        assert_eq!(parse_port_name("store-3-health"), Some(("store", None)));
        assert_eq!(parse_port_name("kubelet-health-2"), Some(("kubelet", Some(2))));
        assert_eq!(parse_port_name("proxy-1"), Some(("proxy", Some(1))));
        assert_eq!(parse_port_name("scheduler"), Some(("scheduler", None)));
        for other in ["store", "dns", "store-2", "store-peer", "kubelet-1", "apiserver", "nats", "containerd-stream-1"]
        {
            assert_eq!(parse_port_name(other), None, "{other}");
        }
    }
}
