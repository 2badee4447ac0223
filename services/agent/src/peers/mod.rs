//! Meets the other machines of the control plane, including those that `recover` or `restore` left behind, so that two
//! generations of a cluster never serve side by side.
//!
//! The `caller` contacts every machine that this one knows of, and the `server` responds to the others. Both sides of a
//! call learn the other's generation, so it is enough that either knows the other's address.

mod caller;
mod server;

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc};

use rustls::{ClientConfig, ServerConfig};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trireme_cluster::{AgentSettings, spec::AddressRange};
use trireme_machine::state::{StateDir, generation::Generation};
use trireme_pki::{CaName, Identity};
use trireme_proto::trireme::agent::v1::MachineState;
use trireme_service::{
    tasks::{OnPanic, Tasks},
    tls::{self, CaBundle, ClientAuth},
};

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
        let mut message = MachineState::default();
        message.generation = Some(self.state.history()?.generation.into());
        message.api_address = self.virtual_addresses.api.map(|address| address.to_string()).unwrap_or_default();
        message.load_balancer_pool = self.virtual_addresses.pool.map(String::from).unwrap_or_default();
        Ok(message)
    }

    /// Compares generations with the machine at `address`. Returns its virtual addresses if they are the same.
    fn meet(&self, address: Ipv4Addr, other: MachineState) -> anyhow::Result<Option<VirtualAddresses>> {
        let own = self.state.history()?.generation;
        let generation = Generation::from(other.generation.unwrap_or_default());
        if generation.supersedes(&own) {
            // It stops even if its disk is full, and then meets the successor again at its next start.
            let _stop = self.superseded.drop_guard_ref();
            self.state.record_successor(generation, address)?;
            return Ok(None);
        }
        let api = other.api_address.parse().ok();
        Ok((generation == own).then(|| VirtualAddresses { api, pool: other.load_balancer_pool.try_into().ok() }))
    }
}

/// Starts meeting other machines, if there are any. At boot it returns after the first round, so that a superseded
/// machine does not start its store.
pub(crate) async fn start(state: StateDir, settings: &AgentSettings, tasks: &Tasks) -> Meetings {
    let (published, view) = watch::channel(View::default());
    let failover = settings.failover.as_ref();
    let virtual_addresses = failover.map(|it| VirtualAddresses { api: it.api_address, pool: it.pool });
    let superseded = CancellationToken::new();
    let local = Local { state, virtual_addresses: virtual_addresses.unwrap_or_default(), superseded };
    let mut meetings = Meetings { view, superseded: local.superseded.clone() };
    let is_member = failover.is_some_and(|failover| failover.own_address.is_some());
    let is_booting = local.state.processes().pid("store-1").is_none();
    match start_actors(local, is_member, published.clone(), tasks).await {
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
    is_member: bool,
    published: watch::Sender<View>,
    tasks: &Tasks,
) -> anyhow::Result<bool> {
    if local.state.successor()?.is_some() {
        local.superseded.cancel();
        return Ok(false);
    }
    if !is_member && local.state.history()?.former_servers.is_empty() {
        return Ok(false);
    }
    let (client, server) = tls_configs(&local.state)?;
    // Its own calls still work, and they carry both generations.
    let warning = server::start(local.clone(), server, tasks).await.err().map(|error| format!("{error:#}"));
    let caller = caller::start(local, client, warning, published);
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
