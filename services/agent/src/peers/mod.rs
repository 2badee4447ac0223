//! Meets the other machines of the control plane, including those that `recover` or `restore` left behind, so that two
//! generations of a cluster never serve side by side.
//!
//! The `caller` contacts every machine that this one knows of, and the `server` responds to the others. Both sides of a
//! call learn the other's generation, so it is enough that either knows the other's address.

mod caller;
mod server;

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc, time::Duration};

use rustls::{ClientConfig, ServerConfig};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trireme_cluster::{AgentSettings, spec::AddressRange};
use trireme_lifecycle::{admin::AdminClient, membership::registry};
use trireme_machine::state::{StateDir, generation::Generation};
use trireme_pki::{CaName, Identity};
use trireme_proto::trireme::agent::v1::MachineState;
use trireme_service::{
    tasks::{self, OnPanic, Tasks},
    tls::{self, CaBundle, ClientAuth},
};

/// Without a quorum, the store does not respond.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// What the other machines last reported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) virtual_addresses: BTreeMap<Ipv4Addr, VirtualAddresses>,
    pub(crate) problems: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

/// The virtual addresses in a machine's specification.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct VirtualAddresses {
    api: Option<Ipv4Addr>,
    pool: Option<AddressRange>,
}

impl VirtualAddresses {
    pub(crate) fn contains(&self, address: Ipv4Addr) -> bool {
        self.api == Some(address) || self.pool.is_some_and(|pool| pool.contains(address))
    }
}

/// The results of meeting other machines.
pub(crate) struct Meetings {
    pub(crate) view: watch::Receiver<View>,
    /// Cancelled once this machine has met a newer generation.
    pub(crate) superseded: CancellationToken,
}

/// This machine, as its peers see it.
#[derive(Clone)]
struct Local {
    state: StateDir,
    virtual_addresses: VirtualAddresses,
    superseded: CancellationToken,
}

impl Local {
    /// Reads the generation each time, because `recover` changes it while the agent runs.
    fn describe(&self) -> anyhow::Result<MachineState> {
        let message = MachineState {
            generation: Some(self.state.history()?.generation.into()),
            api_address: self.virtual_addresses.api.map(|address| address.to_string()).unwrap_or_default(),
            load_balancer_pool: self.virtual_addresses.pool.map(String::from).unwrap_or_default(),
            registry_version: self.state.processes().registry_version(),
        };
        Ok(message)
    }

    /// Compares generations with the machine at `address`. Returns its virtual addresses if they are the same.
    fn meet(&self, address: Ipv4Addr, other: MachineState) -> anyhow::Result<Option<VirtualAddresses>> {
        let own = self.state.history()?.generation;
        let generation = Generation::from(other.generation.unwrap_or_default());
        if generation.supersedes(&own) {
            return self.give_way(generation, address).map(|()| None);
        }
        if generation != own {
            return Ok(None);
        }
        if other.registry_version > self.state.processes().registry_version() {
            tasks::detach(self.clone().check_rollback(generation, address, other.registry_version));
        }
        Ok(Some(VirtualAddresses {
            api: other.api_address.parse().ok(),
            pool: other.load_balancer_pool.try_into().ok(),
        }))
    }

    /// Stops this machine if its store has a quorum, and yet lacks a change of the machines that the one at `address` has
    /// seen. Usually this agent has only not read that change yet.
    async fn check_rollback(self, generation: Generation, address: Ipv4Addr, seen: u64) {
        let is_rolled_back = async {
            if self.state.cluster()?.is_some_and(|cluster| cluster.member.is_none()) {
                return Ok(true);
            }
            let version = registry::read_latest(&AdminClient::open(&self.state)?).await?.version;
            anyhow::Ok(version.is_some_and(|version| version < seen))
        };
        if let Ok(Ok(true)) = tokio::time::timeout(READ_TIMEOUT, is_rolled_back).await
            && self.state.history().is_ok_and(|history| history.generation == generation)
            && let Err(error) = self.give_way(generation, address)
        {
            tracing::warn!("{error:#}");
        }
    }

    /// It stops even if its disk is full, and then meets the successor again at its next start.
    fn give_way(&self, generation: Generation, address: Ipv4Addr) -> anyhow::Result<()> {
        let _stop = self.superseded.drop_guard_ref();
        self.state.record_successor(generation, address)
    }
}

/// Starts meeting other machines, if there are any. At boot it returns after the first round, so that a superseded
/// machine does not start its store. `conflicts` lists the virtual addresses that other machines have too.
pub(crate) async fn start(
    state: StateDir,
    settings: &AgentSettings,
    conflicts: watch::Receiver<Vec<String>>,
    tasks: &Tasks,
) -> Meetings {
    let (published, view) = watch::channel(View::default());
    let failover = settings.failover.as_ref();
    let virtual_addresses = failover.map(|it| VirtualAddresses { api: it.api_address, pool: it.pool });
    let superseded = CancellationToken::new();
    let local = Local { state, virtual_addresses: virtual_addresses.unwrap_or_default(), superseded };
    let mut meetings = Meetings { view, superseded: local.superseded.clone() };
    // A single host meets a restored cluster at the API's virtual address.
    let has_peers =
        failover.is_some_and(|it| it.own_address.is_some() || it.api_address.is_some() && it.balancer.is_none());
    let is_booting = local.state.processes().pid("store-1").is_none();
    match start_actors(local, has_peers, conflicts, published.clone(), tasks).await {
        Ok(true) if is_booting => drop(tokio::time::timeout(caller::TIMEOUT * 2, meetings.view.changed()).await),
        Ok(_) => {}
        Err(error) => {
            let problem = format!("the agent cannot compare generations with other machines: {error:#}");
            tracing::warn!("{problem}");
            published.send_modify(|view| view.problems.push(problem));
        }
    }
    meetings
}

/// Returns whether there are machines to meet.
async fn start_actors(
    local: Local,
    has_peers: bool,
    conflicts: watch::Receiver<Vec<String>>,
    published: watch::Sender<View>,
    tasks: &Tasks,
) -> anyhow::Result<bool> {
    if local.state.successor()?.is_some() {
        local.superseded.cancel();
        return Ok(false);
    }
    if !has_peers && local.state.history()?.former_servers.is_empty() {
        return Ok(false);
    }
    let (client, server) = tls_configs(&local.state)?;
    // Its own calls still work, and they carry both generations.
    let warning = server::start(local.clone(), server, tasks).await.err().map(|error| format!("{error:#}"));
    let caller = caller::start(local, client, warning, conflicts, published);
    tasks.spawn_until_shutdown("peers", OnPanic::Log, async move {
        let _actor = caller;
        std::future::pending().await
    });
    Ok(true)
}

/// Only the machines of the control plane have certificates of the store's CA.
fn tls_configs(state: &StateDir) -> anyhow::Result<(Arc<ClientConfig>, Arc<ServerConfig>)> {
    let file = |stem: &str, extension: &str| state.pki_dir().join(format!("{stem}.{extension}"));
    let load = |identity: Identity| tls::Identity::from_files(file(&identity.file, "crt"), file(&identity.file, "key"));
    let ca = CaBundle::from_file(file(CaName::Store.file(), "crt"))?;
    let client = tls::client_config(&ca, Some(&load(Identity::operator())?), tls::ALPN_H2)?;
    let serving = load(Identity::store_member("store-1", &[]))?;
    Ok((client, tls::server_config(&serving, &ClientAuth::Required(ca), tls::ALPN_H2)?))
}
