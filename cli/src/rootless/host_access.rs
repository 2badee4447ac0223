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

/// What is to be reachable.
#[derive(PartialEq, Eq)]
struct Wanted {
    services: BTreeSet<SocketAddr>,
    named_ports: BTreeSet<u16>,
    host_address: Option<Ipv4Addr>,
}

/// The versions of the plan and the specification, and the host's address.
type Inputs = ([Option<FileId>; 2], Option<Ipv4Addr>);

struct Access<'a> {
    state: &'a StateDir,
    uplink: Uplink,
    listeners: JoinSet<()>,
    /// `None` unless all of it was applied.
    applied: Option<Wanted>,
}

/// Never returns.
pub(super) async fn run(state: &StateDir, uplink: Uplink) {
    let mut access = Access { state, uplink, listeners: JoinSet::new(), applied: None };
    let (mut last_inputs, mut last_sync) = (Inputs::default(), Instant::now());
    loop {
        let versions = [state.processes().plan_file(), state.spec_file()].map(|file| FileId::of(&file).ok());
        let inputs = (versions, host_files::host_address(&host_files::directory(state)));
        if inputs != last_inputs || access.applied.is_none() && last_sync.elapsed() > RETRY_INTERVAL {
            let result = access.sync(inputs.1).await;
            if let Err(error) = record(result) {
                eprintln!("failed to record the access to the host: {error:#}");
            }
            (last_inputs, last_sync) = (inputs, Instant::now());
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

fn record(result: anyhow::Result<()>) -> anyhow::Result<()> {
    match result {
        Ok(()) => state::if_exists(&warning_file(), fs::remove_file).map(drop),
        Err(error) => Ok(fs::write(warning_file(), format!("the cluster cannot reach the host: {error:#}"))?),
    }
}

impl Access<'_> {
    async fn sync(&mut self, host_address: Option<Ipv4Addr>) -> anyhow::Result<()> {
        let (Some(plan), Some(spec)) = (self.state.processes().plan(), self.state.spec()?) else { return Ok(()) };
        let environment = Vec::from_iter(plan.processes.into_iter().flat_map(|process| process.environment));
        let mut services = converge::loopback_services(&spec, &environment);
        // The cluster's own servers listen at these ports here.
        let own = BTreeSet::from_iter(self.state.ports()?.into_values().chain(spec.registry));
        services.retain(|service| !own.contains(&service.port()));

        let named_ports = spec.network.loopback_ports.iter().map(|port| port.get()).collect();
        let wanted = Wanted { services, named_ports, host_address };
        if self.applied.as_ref() == Some(&wanted) {
            return Ok(());
        }

        // Open connections have tasks of their own, and continue.
        self.applied = None;
        self.listeners.shutdown().await;
        let for_nodes = self.serve_nodes(&wanted.services).await;
        self.serve_pods(&wanted).await.and(for_nodes)?;
        self.applied = Some(wanted);
        Ok(())
    }

    async fn serve_nodes(&mut self, services: &BTreeSet<SocketAddr>) -> anyhow::Result<()> {
        let mut outcome = Ok(());
        for address in services {
            // `localhost` has two addresses, and the service may listen on only one.
            let others = services.iter().filter(|other| other.port() == address.port() && *other != address);
            let listening = self.listen(*address, std::iter::once(address).chain(others).copied().collect()).await;
            // IPv6 may be disabled.
            if address.is_ipv4() {
                outcome = outcome.and(listening.map(drop));
            }
        }
        outcome
    }

    async fn serve_pods(&mut self, wanted: &Wanted) -> anyhow::Result<()> {
        let mut rules = String::new();
        for &port in &wanted.named_ports {
            let targets = vec![(Ipv4Addr::LOCALHOST, port).into(), (Ipv6Addr::LOCALHOST, port).into()];
            let listener = self.listen((self.uplink.guest(), 0).into(), targets).await?;
            rules += &format!("tcp dport {port} dnat to {listener}; ");
        }
        rules.extend(wanted.host_address.map(|address| format!("dnat to {address}; ")));

        let jump = format!("priority -110; ip daddr {} jump to_host;", self.uplink.gateway());
        let script = format!(
            "add table ip host; delete table ip host; table ip host {{ chain to_host {{ {rules}}}; \
             chain prerouting {{ type nat hook prerouting {jump} }}; chain output {{ type nat hook output {jump} }}; }}"
        );
        host::run("nft", &[&script]).map(drop)
    }

    /// Forwards the connections to `address` to the first of the host's `targets` that accepts. Returns the bound address.
    async fn listen(&mut self, address: SocketAddr, targets: Vec<SocketAddr>) -> anyhow::Result<SocketAddr> {
        let listener = TcpListener::bind(address).await.with_context(|| format!("failed to listen on {address}"))?;
        let (bound, socket) = (listener.local_addr()?, tunnel::socket(self.state));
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

async fn forward(mut client: TcpStream, socket: PathBuf, request: Request) -> anyhow::Result<()> {
    let mut server = tunnel::open(&socket, &request).await?;
    client.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}
