//! Assigns ports: the same as in the previous run, or free ones.

use std::{
    collections::BTreeMap,
    net::{TcpListener, UdpSocket},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use trireme_cluster::{Port, SHARED_PORTS, Spec};
use trireme_machine::{
    process::{POLL_INTERVAL, probe},
    state::{LocalCluster, StateDir},
};

/// Kubernetes' default API server port.
const API_PORT: u16 = 6443;
/// Kubernetes' default kubelet port. Some clients use it regardless of what the Node reports.
const KUBELET_PORT: u16 = 10250;
/// How long a killed process's port may remain in use.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// The ports of a cluster, by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ports(BTreeMap<String, u16>);

impl Ports {
    /// Assigns the cluster's ports. Previous assignments are reused, unless another process took the port while its
    /// owner was down; the peer ports of a multi-member store cannot change. Kubelets get the default port, except on a
    /// host-network node while another process uses it. Unless `starts_store`, the store's ports are not checked.
    ///
    /// # Errors
    /// The requested API server port is in use by another process.
    pub(crate) fn choose(
        state: &StateDir,
        cluster: &LocalCluster,
        spec: &Spec,
        starts_store: bool,
    ) -> anyhow::Result<Self> {
        let (mut ports, processes, nodes) = (state.ports()?, state.processes(), &cluster.nodes);
        let is_running = processes.pid("apiserver").is_some();
        let previous = ports.get("apiserver").copied();
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        let is_usable = |port| processes.pid("apiserver").is_some() || is_tcp_free(port);
        let is_shared = |name: &str| cluster.member.is_some() && SHARED_PORTS.contains(&name);
        let api_port = match spec.api.port {
            Some(requested) if is_shared("apiserver") && previous != Some(requested) => {
                bail!("the API server's port is the same on all machines of the control plane, and cannot change")
            }
            Some(requested) if is_running && previous != Some(requested) => {
                bail!("the API server runs on port {}: stop it with `trireme down` first", previous.unwrap_or(API_PORT))
            }
            Some(requested) if is_running || wait_until_free(is_tcp_free, requested, deadline) => requested,
            Some(requested) => bail!("port {requested} is in use; choose another with --api-port"),
            None => match previous {
                Some(previous) if wait_until_free(is_usable, previous, deadline) => previous,
                Some(previous) if !is_shared("apiserver") && serves_a_copy(state, previous)? => find_free_port()?,
                Some(previous) => {
                    bail!("the API server's port {previous} is in use; free it, or choose another with --api-port")
                }
                None if is_tcp_free(API_PORT) => API_PORT,
                None => find_free_port()?,
            },
        };
        ports.insert("apiserver".to_owned(), api_port);
        let wanted =
            trireme_cluster::ports(cluster.store_members, spec.controllers, &Vec::from_iter(nodes.keys().copied()));
        for Port { name, process, .. } in wanted.iter().filter(|port| port.name != "apiserver") {
            let (previous, is_running) = (ports.get(name).copied(), processes.pid(process).is_some());
            if let Some(host_network) = kubelet_node(name).and_then(|n| nodes.get(&n))
                && !is_running
            {
                let had_default = previous == Some(KUBELET_PORT);
                let is_available = || {
                    if had_default {
                        wait_until_free(is_tcp_and_udp_free, KUBELET_PORT, deadline)
                    } else {
                        is_tcp_and_udp_free(KUBELET_PORT)
                    }
                };
                if !host_network || api_port != KUBELET_PORT && is_available() {
                    ports.insert(name.clone(), KUBELET_PORT);
                    continue;
                }
            }
            let is_idle_store = name.starts_with("store") && !starts_store;
            let is_reusable = previous.is_some_and(|port| {
                // The agent may be restarting the owner.
                is_idle_store
                    || wait_until_free(
                        |port| processes.pid(process).is_some() || is_tcp_and_udp_free(port),
                        port,
                        deadline,
                    )
            });
            if !is_reusable {
                if let Some(port) = previous.filter(|_| is_shared(name)) {
                    bail!(
                        "port {port} is in use, and every machine of this control plane needs it for {name}; free it"
                    );
                }
                if let Some(port) = previous.filter(|_| is_fixed_peer_port(name, &ports)) {
                    bail!(
                        "the store's peer port {port} is in use, perhaps by a copy of this cluster; \
                         a store with several members cannot change its peer ports"
                    );
                }
                if let Some(port) = previous.filter(|_| name == "resources" && state.join_address_file().exists()) {
                    bail!("the API server's gRPC port {port} is in use, and joined nodes depend on it; free it");
                }
                let mut port = find_free_port()?;
                while ports.values().any(|p| *p == port) {
                    port = find_free_port()?;
                }
                ports.insert(name.clone(), port);
            }
        }
        state.write_ports(&ports)?;
        Ok(Self(ports))
    }

    pub(crate) fn all(&self) -> BTreeMap<String, u16> {
        self.0.clone()
    }

    /// The port of that name; every name in use is in the table.
    pub(crate) fn get(&self, name: &str) -> anyhow::Result<u16> {
        self.0.get(name).copied().with_context(|| format!("no port was chosen for {name}"))
    }
}

/// Assigns the ports of the API server and the console of a stopped cluster, among those that are free in this network
/// namespace. Unlike [`Ports::choose`], it replaces an API port that was taken. Only if `may_use_default` does a new
/// cluster get 6443.
pub fn reserve_host_ports(state: &StateDir, spec: &Spec, may_use_default: bool) -> anyhow::Result<()> {
    let mut ports = state.ports()?;
    if let Some(taken) = spec.api.port.filter(|port| !is_tcp_free(*port)) {
        bail!("port {taken} is in use; choose another with --api-port");
    }
    if let Some(taken) = spec.registry.filter(|port| !is_tcp_free(*port)) {
        bail!("port {taken} is not available; choose another with --registry=PORT");
    }
    let api_port = spec.api.port.or(ports.get("apiserver").copied()).or(may_use_default.then_some(API_PORT));
    for (name, port) in [("apiserver", api_port), ("console", ports.get("console").copied())] {
        ports.insert(name.to_owned(), port.filter(|port| is_tcp_free(*port)).map_or_else(find_free_port, Ok)?);
    }
    state.write_ports(&ports)
}

/// Forgets the ports of a moved or copied cluster, except the API server's if they are free.
pub(super) fn release(state: &StateDir) -> anyhow::Result<()> {
    let previous = state.ports()?;
    let (mut ports, is_member) = (previous.clone(), state.cluster()?.is_some_and(|cluster| cluster.member.is_some()));
    ports.retain(|name, port| {
        is_member && SHARED_PORTS.contains(&name.as_str())
            || is_fixed_peer_port(name, &previous)
            || matches!(name.as_str(), "apiserver" | "resources") && is_tcp_free(*port)
    });
    state.write_ports(&ports)
}

/// Whether the named port cannot change: store members dial each other at the URLs in their Raft log.
fn is_fixed_peer_port(name: &str, ports: &BTreeMap<String, u16>) -> bool {
    name.ends_with("-peer") && ports.contains_key("store-2-peer")
}

/// Whether the server on `port` has this cluster's CA, as a copy that was started first does.
fn serves_a_copy(state: &StateDir, port: u16) -> anyhow::Result<bool> {
    let ca = state.pki_dir().join("ca.crt");
    let connect = async {
        tokio::time::timeout(probe::CHECK_TIMEOUT, probe::connect_tls(([127, 0, 0, 1], port).into(), &ca)).await
    };
    Ok(matches!(trireme_machine::runtime()?.block_on(connect), Ok(Ok(_))))
}

/// The node whose kubelet listens on the named port.
fn kubelet_node(port_name: &str) -> Option<u8> {
    port_name.strip_prefix("kubelet-")?.parse().ok()
}

/// Whether the port is free or becomes free soon. A killed process keeps its sockets until its last thread exits.
fn wait_until_free(is_available: impl Fn(u16) -> bool, port: u16, deadline: Instant) -> bool {
    while !is_available(port) {
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}

fn is_tcp_free(port: u16) -> bool {
    TcpListener::bind(("0.0.0.0", port)).is_ok()
}

/// Also checks UDP, since DNS serves both protocols.
fn is_tcp_and_udp_free(port: u16) -> bool {
    is_tcp_free(port) && UdpSocket::bind(("0.0.0.0", port)).is_ok()
}

/// Finds an unused port below the kernel's ephemeral range.
fn find_free_port() -> anyhow::Result<u16> {
    use std::sync::atomic::{AtomicU16, Ordering};
    static NEXT: AtomicU16 = AtomicU16::new(0);
    const FIRST_PORT: u16 = 20_000;
    const PORT_COUNT: u16 = 9_000;
    // Concurrent runs have adjacent pids, so space their starting points by more than a cluster's number of ports.
    const PID_STRIDE: u32 = 97;
    let start = u16::try_from(std::process::id().wrapping_mul(PID_STRIDE) % u32::from(PORT_COUNT))?;
    for _ in 0..PORT_COUNT {
        let port = FIRST_PORT + (start.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed))) % PORT_COUNT;
        if is_tcp_and_udp_free(port) {
            return Ok(port);
        }
    }
    bail!("no free port from {FIRST_PORT} to {}", FIRST_PORT + PORT_COUNT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::converge::start_sleeper;

    fn choose(state: &StateDir, store_members: u8, nodes: &[(u8, bool)]) -> anyhow::Result<Ports> {
        let nodes = nodes.iter().copied().collect();
        let cluster = LocalCluster::new(String::new(), [0; 3], store_members, nodes);
        Ports::choose(state, &cluster, &Spec::default(), true)
    }

    #[test]
    fn a_port_taken_by_another_process_is_reassigned() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(&directory.path().join("state")).unwrap();
        let names = ["scheduler", "store-peer", "dns-health"].map(str::to_owned);
        let choose = || choose(&state, 1, &[]).unwrap();
        let before = choose();
        assert_eq!(choose(), before);
        let port = |ports: &Ports, name: &str| ports.get(name).unwrap();
        start_sleeper(&state, "dns");
        let _listeners = names.each_ref().map(|name| TcpListener::bind(("0.0.0.0", port(&before, name))).unwrap());
        let after = choose();
        state.processes().stop_orphans().unwrap();
        assert_ne!(port(&after, "scheduler"), port(&before, "scheduler"));
        assert_ne!(port(&after, "store-peer"), port(&before, "store-peer"));
        assert_eq!(port(&after, "dns-health"), port(&before, "dns-health"), "a running process keeps its port");
    }

    #[test]
    fn a_multi_member_store_fails_if_a_peer_port_is_taken() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let choose = || choose(&state, 3, &[]);
        let port = choose().unwrap().get("store-3-peer").unwrap();
        release(&state).unwrap();
        let _listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
        assert!(choose().unwrap_err().to_string().contains(&format!("peer port {port} is in use")));
    }

    /// Clients that know only a Node's name expect this port.
    #[test]
    fn kubelets_use_the_default_port_unless_it_is_taken() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(&directory.path().join("state")).unwrap();
        let names = ["kubelet-1", "kubelet-2", "kubelet-3", "kubelet-health-2"].map(str::to_owned);
        let choose = || {
            let ports = choose(&state, 1, &[(1, true), (2, false), (3, false)]).unwrap();
            names.each_ref().map(|name| ports.get(name).unwrap() == KUBELET_PORT)
        };
        let listener = TcpListener::bind(("0.0.0.0", KUBELET_PORT));
        assert_eq!(choose(), [false, true, true, false]);
        // Only if this test held the port, rather than a cluster on this host.
        if listener.map(drop).is_ok() {
            assert_eq!(choose(), [true, true, true, false]);
        }
    }

    #[test]
    fn the_ports_that_machines_share_cannot_change() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let port = choose(&state, 1, &[]).unwrap().get("store").unwrap();
        let mut cluster = LocalCluster::new(String::new(), [0; 3], 1, Default::default());
        cluster.member = Some(trireme_cluster::Member::first([192, 0, 2, 1].into()));
        let refusal = |spec: &Spec| Ports::choose(&state, &cluster, spec, true).unwrap_err().to_string();
        assert!(refusal(&crate::converge::spec("api: {port: 7443}")).contains("cannot change"));
        let _listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
        assert!(refusal(&Spec::default()).contains("every machine of this control plane needs it"));
    }
}
