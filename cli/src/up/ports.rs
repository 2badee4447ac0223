//! Assigns ports: the same as in the previous run, or free ones.

use std::{
    collections::BTreeMap,
    net::{TcpListener, UdpSocket},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};

use super::options::{Component, Options};
use crate::{
    process::{self, POLL_INTERVAL},
    ready, request,
    state::StateDir,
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
    /// Assigns the named ports. Previous assignments are reused, unless another process took the port while its owner
    /// was down; the peer ports of a multi-member store cannot change. Kubelets get the default port, except on a
    /// host-network node (see `nodes`) while another process uses it.
    ///
    /// # Errors
    /// The requested API server port is in use by another process.
    pub(crate) fn choose(
        state: &StateDir,
        names: &[String],
        nodes: &BTreeMap<u8, bool>,
        options: &Options,
    ) -> anyhow::Result<Self> {
        let mut ports = state.ports()?;
        let is_running = process::pid(state, "apiserver")?.is_some();
        let previous = ports.get("apiserver").copied();
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        let api_port = match options.api_port {
            Some(requested) if is_running && previous != Some(requested) => {
                bail!("the API server runs on port {}: stop it with `trireme down` first", previous.unwrap_or(API_PORT))
            }
            Some(requested) if is_running || wait_until_free(is_tcp_free, requested, deadline) => requested,
            Some(requested) => bail!("port {requested} is in use; choose another with --api-port"),
            None => match previous {
                Some(previous) if is_running || wait_until_free(is_tcp_free, previous, deadline) => previous,
                Some(previous) if serves_a_copy(state, previous)? => find_free_port()?,
                Some(previous) => {
                    bail!("the API server's port {previous} is in use; free it, or choose another with --api-port")
                }
                None if is_tcp_free(API_PORT) => API_PORT,
                None => find_free_port()?,
            },
        };
        ports.insert("apiserver".to_owned(), api_port);
        for name in names {
            let (previous, is_running) = (ports.get(name).copied(), process::pid(state, &owner(name))?.is_some());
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
            let is_idle_store = name.starts_with("store") && !options.components().contains(&Component::Store);
            let is_reusable = previous.is_some_and(|port| {
                is_idle_store || is_running || wait_until_free(is_tcp_and_udp_free, port, deadline)
            });
            if !is_reusable {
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

    /// The port of that name; every name in use is in the table.
    pub(crate) fn get(&self, name: &str) -> anyhow::Result<u16> {
        self.0.get(name).copied().with_context(|| format!("no port was chosen for {name}"))
    }
}

/// Forgets the ports of a moved or copied cluster, except the API server's if they are free.
pub(super) fn release(state: &StateDir) -> anyhow::Result<()> {
    let previous = state.ports()?;
    let mut ports = previous.clone();
    ports.retain(|name, port| {
        is_fixed_peer_port(name, &previous) || matches!(name.as_str(), "apiserver" | "resources") && is_tcp_free(*port)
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
    let connect = async { tokio::time::timeout(ready::CHECK_TIMEOUT, request::connect_tls(port, &ca)).await };
    Ok(matches!(tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(connect), Ok(Ok(_))))
}

/// The node whose kubelet listens on the named port.
fn kubelet_node(port_name: &str) -> Option<u8> {
    port_name.strip_prefix("kubelet-")?.parse().ok()
}

/// The process that listens on the named port.
fn owner(port_name: &str) -> String {
    match port_name {
        "resources" => "apiserver".to_owned(),
        "store" | "store-peer" | "store-health" => "store-1".to_owned(),
        port_name => port_name.replace("-peer", "").replace("-health", "").replace("-stream", ""),
    }
}

/// Whether the port is free or becomes free soon. A killed process keeps its sockets until its last thread exits.
fn wait_until_free(is_available: fn(u16) -> bool, port: u16, deadline: Instant) -> bool {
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
    use crate::{process::Process, process::ReadinessCheck, up::options::options};

    #[test]
    fn a_port_taken_by_another_process_is_reassigned() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(&directory.path().join("state")).unwrap();
        let names = ["scheduler", "store-peer", "dns-health"].map(str::to_owned);
        let choose = || Ports::choose(&state, &names, &BTreeMap::new(), &options(&[])).unwrap();
        let before = choose();
        assert_eq!(choose(), before);
        let port = |ports: &Ports, name: &str| ports.get(name).unwrap();
        let dns = Process {
            name: "dns".to_owned(),
            binary: "/bin/sleep".into(),
            arguments: vec!["600".to_owned()],
            environment: vec![],
            namespace: None,
            niceness: 0,
            ready: ReadinessCheck::Tcp(1),
        };
        dns.start(&state).unwrap();
        let _listeners = names.each_ref().map(|name| TcpListener::bind(("0.0.0.0", port(&before, name))).unwrap());
        let after = choose();
        process::stop(&state, &["dns".to_owned()]).unwrap();
        assert_ne!(port(&after, "scheduler"), port(&before, "scheduler"));
        assert_ne!(port(&after, "store-peer"), port(&before, "store-peer"));
        assert_eq!(port(&after, "dns-health"), port(&before, "dns-health"), "a running process keeps its port");
    }

    #[test]
    fn a_multi_member_store_fails_if_a_peer_port_is_taken() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let names = ["store-peer", "store-2-peer", "store-3-peer"].map(str::to_owned);
        let choose = || Ports::choose(&state, &names, &BTreeMap::new(), &options(&[]));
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
            let ports = Ports::choose(&state, &names, &[(1, true), (2, false), (3, false)].into(), &options(&[]));
            let ports = ports.unwrap();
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
    fn port_names_map_to_processes() {
        let owners = ["resources", "dns-health", "kubelet-health-1", "containerd-stream-2", "controllers-2"].map(owner);
        assert_eq!(owners, ["apiserver", "dns", "kubelet-1", "containerd-2", "controllers-2"]);
    }
}
