//! Keeps the API and the load balancers reachable when a machine of the control plane is lost.
//!
//! The `monitor` probes every API server. On a joined node the `balancer` sends connections to a healthy one. On the
//! control plane the `announcer` holds this machine's share of the virtual addresses. Neither needs a write to the store,
//! so both work without a quorum.

mod addresses;
mod announcer;
mod balancer;
mod monitor;
mod ownership;

use std::{collections::BTreeMap, path::PathBuf};

use trireme_client::{Client, Config};
use trireme_cluster::{
    AgentSettings,
    failover::{Failover, Server},
};
use trireme_service::tasks::{OnPanic, Tasks};

use self::monitor::Monitor;
use crate::{Processes, control};

/// Starts the parts that the settings ask for.
pub(crate) async fn start(processes: &Processes, settings: &Failover, tasks: &Tasks) -> anyhow::Result<()> {
    let (monitor, peers) = Monitor::start(processes.clone(), settings.clone());
    if let Some(balancer) = &settings.balancer {
        balancer::start(balancer, &peers, tasks).await?;
    }
    let announcer = settings.announces().then(|| announcer::start(settings.clone(), peers, tasks));
    tasks.spawn_until_shutdown("failover", OnPanic::Log, async move {
        let _actors = (monitor, announcer);
        std::future::pending().await
    });
    Ok(())
}

/// Returns a warning for each virtual address or pool that is in none of this machine's subnets.
///
/// # Errors
/// One of them is the machine's own address.
pub fn check_addresses(settings: &AgentSettings) -> anyhow::Result<Vec<String>> {
    let failover = settings.failover.as_ref().filter(|failover| failover.announces());
    let addresses = failover.map(addresses::validate).transpose()?.unwrap_or_default();
    Ok(addresses
        .iter()
        .map(|address| format!("{address} is in no subnet of this machine, which will not hold it"))
        .collect())
}

/// Removes the virtual addresses from this machine. The agent must have exited.
///
/// # Errors
/// `ip` failed.
pub fn release_addresses(settings: &AgentSettings) -> anyhow::Result<()> {
    let Some(failover) = settings.failover.as_ref().filter(|failover| failover.announces()) else { return Ok(()) };
    let interfaces = addresses::list()?;
    addresses::held(&interfaces, failover).try_for_each(addresses::remove)
}

/// Like [`release_addresses`], if the next agent has other virtual addresses and so would not know these.
///
/// # Errors
/// `ip` failed.
pub fn release_previous_addresses(previous: &AgentSettings, next: &AgentSettings) -> anyhow::Result<()> {
    let addresses = |settings: &AgentSettings| settings.failover.as_ref().map(|f| (f.api_address, f.pool));
    if addresses(previous) == addresses(next) { Ok(()) } else { release_addresses(previous) }
}

fn client(settings: &Failover) -> anyhow::Result<Client> {
    Ok(Client::new(Config::from_kubeconfig(&settings.kubeconfig, None)?)?)
}

impl Processes {
    /// Unlike the agent's other files, it is needed after a reboot.
    pub(crate) fn servers_file(&self) -> PathBuf {
        self.root().join("servers.json")
    }

    /// The machines of the control plane, as the agent last read them from the cluster.
    #[must_use]
    pub fn known_servers(&self) -> BTreeMap<String, Server> {
        control::read(&self.servers_file()).ok().flatten().unwrap_or_default()
    }
}
