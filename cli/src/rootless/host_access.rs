//! Lets the cluster reach the host's servers, and of those on its loopback interface only the ones that the user named.
//!
//! | from | to | leads to |
//! |---|---|---|
//! | a node | the loopback address of a proxy, a collector, a registry or a named port | that address of the host |
//! | a Pod | a named port of `host.trireme.internal` | that port of the host's loopback interface |
//! | a Pod | any other port of `host.trireme.internal` | that port of the host's present address |

use std::{
    collections::BTreeSet,
    fs,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Context as _;
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::sleep,
};
use trireme_lifecycle::converge;
use trireme_machine::{
    host::{self, rootless},
    process::FileId,
    state::{self, StateDir},
};
use trireme_service::tasks;

use super::{
    host_files::{self, Uplink},
    tunnel::{self, Request},
};

/// Short enough for a proxy to be reachable before a new node's first pull.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The parts of the host that the cluster should reach.
#[derive(PartialEq, Eq)]
struct Wanted {
    /// The loopback addresses that the nodes use, such as a proxy's.
    services: BTreeSet<SocketAddr>,
    /// The ports of the host's loopback interface that the user has opened to Pods.
    named_ports: BTreeSet<u16>,
    /// `None` while the host is offline.
    host_address: Option<Ipv4Addr>,
}

/// What [`Wanted`] is computed from, in a form that is cheap to read and to compare.
#[derive(Default, PartialEq)]
struct Inputs {
    plan: Option<FileId>,
    spec: Option<FileId>,
    host_address: Option<Ipv4Addr>,
}

struct Access<'a> {
    state: &'a StateDir,
    uplink: Uplink,
    listeners: JoinSet<()>,
    /// `None` unless all of it was applied.
    applied: Option<Wanted>,
}

/// Keeps the host's servers reachable from the cluster, as its configuration and the host's network change. Never returns.
pub(super) async fn run(state: &StateDir, uplink: Uplink) {
    let mut access = Access { state, uplink, listeners: JoinSet::new(), applied: None };
    let mut last_inputs = Inputs::default();
    let mut last_sync = Instant::now();

    loop {
        // A file's ID changes when it is written again. The files do not exist before the first `up` has written them.
        let inputs = Inputs {
            plan: FileId::of(&state.processes().plan_file()).ok(),
            spec: FileId::of(&state.spec_file()).ok(),
            host_address: host_files::host_address(&host_files::directory(state)),
        };

        // A sync that has failed, for example on a port in use, is repeated even without a change.
        let is_retry_due = access.applied.is_none() && last_sync.elapsed() > RETRY_INTERVAL;
        if inputs != last_inputs || is_retry_due {
            // A failure is recorded in a file, from which `trireme status` shows it as a warning.
            let result = access.sync(inputs.host_address).await;
            if let Err(error) = record(result) {
                eprintln!("failed to record the access to the host: {error:#}");
            }

            last_inputs = inputs;
            last_sync = Instant::now();
        }

        sleep(POLL_INTERVAL).await;
    }
}

/// Why a part of the host is not reachable, if this process is in the namespaces.
pub(super) fn warning() -> Option<String> {
    fs::read_to_string(warning_file()).ok()
}

fn warning_file() -> PathBuf {
    Path::new(rootless::DIRECTORY).join("host-warning")
}

/// Writes the warning for a failed sync, or removes it after a successful one.
fn record(result: anyhow::Result<()>) -> anyhow::Result<()> {
    match result {
        Ok(()) => state::if_exists(&warning_file(), fs::remove_file).map(drop),
        Err(error) => Ok(fs::write(warning_file(), format!("the cluster cannot reach the host: {error:#}"))?),
    }
}

impl Access<'_> {
    /// Opens the listeners and writes the rules through which the cluster reaches the host, unless they are current.
    async fn sync(&mut self, host_address: Option<Ipv4Addr>) -> anyhow::Result<()> {
        let Some(wanted) = self.wanted(host_address)? else {
            return Ok(()); // The cluster is not running.
        };
        if self.applied.as_ref() == Some(&wanted) {
            return Ok(());
        }

        // Start over. If a step below fails, `applied` stays unset, which makes the caller retry. Open connections have
        // tasks of their own, and continue.
        self.applied = None;
        self.listeners.shutdown().await;

        // A failure for the nodes does not keep the Pods from being served.
        let for_nodes = self.serve_nodes(&wanted.services).await;
        let for_pods = self.serve_pods(&wanted).await;
        for_pods.and(for_nodes)?;

        self.applied = Some(wanted);
        Ok(())
    }

    /// What the cluster should reach, if it has a plan and a specification.
    fn wanted(&self, host_address: Option<Ipv4Addr>) -> anyhow::Result<Option<Wanted>> {
        let Some(spec) = self.state.spec()? else { return Ok(None) };
        let Some(plan) = self.state.processes().plan() else { return Ok(None) };

        // A proxy is configured in the environment of the cluster's processes.
        let environment = Vec::from_iter(plan.processes.into_iter().flat_map(|process| process.environment));
        let mut services = converge::loopback_services(&spec, &environment);

        // The cluster's own servers listen at these ports in the namespaces, so they cannot lead to the host.
        let own_ports = BTreeSet::from_iter(self.state.ports()?.into_values().chain(spec.registry));
        services.retain(|service| !own_ports.contains(&service.port()));

        let named_ports = spec.network.loopback_ports.iter().map(|port| port.get()).collect();
        Ok(Some(Wanted { services, named_ports, host_address }))
    }

    /// Listens in the namespaces at each of these loopback addresses, and forwards to the same address of the host.
    async fn serve_nodes(&mut self, services: &BTreeSet<SocketAddr>) -> anyhow::Result<()> {
        let mut first_error = None;
        for &address in services {
            // `localhost` has two addresses, and the host's server may listen on only one, so the other is tried too.
            let mut targets = vec![address];
            targets.extend(services.iter().filter(|other| other.port() == address.port() && **other != address));

            // One failure does not stop the others. IPv6 may be disabled, so a failure for such an address is none.
            if let Err(error) = self.listen(address, targets).await
                && address.is_ipv4()
            {
                first_error.get_or_insert(error);
            }
        }

        match first_error {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Writes the nftables rules that redirect connections to `host.trireme.internal`, which is the gateway's address.
    async fn serve_pods(&mut self, wanted: &Wanted) -> anyhow::Result<()> {
        // Each port that the user has named leads to a listener here, which forwards to the host's loopback interface.
        let mut rules = String::new();
        for &port in &wanted.named_ports {
            let targets = vec![(Ipv4Addr::LOCALHOST, port).into(), (Ipv6Addr::LOCALHOST, port).into()];
            let any_free_port = (self.uplink.guest(), 0).into();
            let listener = self.listen(any_free_port, targets).await?;
            rules += &format!("tcp dport {port} dnat to {listener}; ");
        }

        // Every other port leads to the host's address on its network, unless it is offline.
        if let Some(address) = wanted.host_address {
            rules += &format!("dnat to {address}; ");
        }

        // One transaction replaces the table. It is added first, because deleting a table that does not exist fails.
        // `prerouting` sees the connections of Pods, and `output` those of processes in this network namespace.
        let jump = format!("priority -110; ip daddr {} jump to_host;", self.uplink.gateway());
        let script = format!(
            "add table ip host; delete table ip host; table ip host {{ chain to_host {{ {rules}}}; \
             chain prerouting {{ type nat hook prerouting {jump} }}; chain output {{ type nat hook output {jump} }}; }}"
        );
        host::run("nft", &[&script])?;
        Ok(())
    }

    /// Forwards the connections to `address` to the first of the host's `targets` that accepts. Returns the bound address.
    async fn listen(&mut self, address: SocketAddr, targets: Vec<SocketAddr>) -> anyhow::Result<SocketAddr> {
        let listener = TcpListener::bind(address).await.with_context(|| format!("failed to listen on {address}"))?;
        let bound = listener.local_addr()?;

        let socket = tunnel::socket(self.state);
        self.listeners.spawn(async move {
            loop {
                let Ok((client, _)) = listener.accept().await else {
                    sleep(tunnel::RETRY_DELAY).await;
                    continue;
                };

                let forwarding = forward(client, socket.clone(), Request::Connect(targets.clone()));
                // On an error the connection closes, which the client reports.
                tasks::detach(async { drop(forwarding.await) });
            }
        });
        Ok(bound)
    }
}

/// Connects a client in the namespaces to a server of the host, through the launcher's tunnel.
async fn forward(mut client: TcpStream, socket: PathBuf, request: Request) -> anyhow::Result<()> {
    let mut server = tunnel::open(&socket, &request).await?;
    client.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}
