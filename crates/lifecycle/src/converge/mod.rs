//! Turns a specification into a plan, hands that to the agent, and waits for the machine.
//!
//! | module | step |
//! |---|---|
//! | `selection`, `preflight`, `addresses`, `routes`, `rootless`, `store_data` | check the input |
//! | `relocate`, `instance`, `ports`, `store_identity`, `database` | update the state directory |
//! | `planning`, `loopback`, `credentials` | plan the processes, and write their files and certificates |
//! | `startup`, `aggregated_api` | submit the plan, wait until the processes are ready, and import images |

mod addresses;
mod aggregated_api;
pub mod credentials;
mod database;
mod instance;
mod loopback;
mod planning;
mod ports;
mod preflight;
pub mod previous_options;
mod relocate;
mod rootless;
mod routes;
mod selection;
mod startup;
mod store_data;
mod store_identity;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use trireme_cluster::Spec;
use trireme_machine::{
    host::{self, network_owner, virtual_addresses},
    images,
    state::{
        LocalCluster, RUN_DIR, StateDir,
        lock::{self, Lock},
    },
};

pub use self::{
    database::Backend,
    instance::{network_of, restored_cluster},
    loopback::loopback_services,
    planning::PROXY_HEALTH_PORT,
    ports::reserve_host_ports,
    preflight::WITHOUT_NODES,
    rootless::check_rootless,
    routes::{choose_uplink, resolve_ranges, route_warnings},
    selection::Selection,
    startup::Startup,
    store_data::{data_dir as store_data_dir, had_data},
    store_identity::renew_store_token,
};
pub(crate) use self::{
    database::SharedDatabase,
    planning::validate,
    startup::{READY_TIMEOUT, is_optional},
    store_identity::store_member_id,
};
use self::{planning::Planned, ports::Ports, store_data::StoreData};
use crate::{Progress, specification};

/// The refusal to start a machine of an earlier generation.
#[derive(Debug)]
pub struct Superseded(String);

impl std::fmt::Display for Superseded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Superseded {}

/// Fails if a control plane must not start from this directory.
pub fn check_directory(state: &StateDir) -> anyhow::Result<()> {
    ensure!(
        !state.is_joined_node(),
        "{} holds a joined node, which `trireme agent` runs; use another --state-dir",
        state.root().display()
    );
    state.successor()?.map_or(Ok(()), |successor| Err(Superseded(successor.explain()).into()))
}

/// What a machine is to run, once it is known that this host can run it.
pub struct Target {
    /// The specification.
    pub spec: Spec,
    /// The components to start.
    pub selection: Selection,
    /// The number of nodes, including those that exist beyond the specification's.
    pub nodes: usize,
    /// Another database than the stored one.
    pub database: Option<Backend>,
    has_node_components: bool,
    /// False if the caller stores the specification, or has read it from there.
    stores_spec: bool,
    archives: Vec<PathBuf>,
}

impl Target {
    /// Checks the host, and changes nothing.
    pub fn new(existing: Option<&StateDir>, spec: Spec, selection: Selection) -> anyhow::Result<Self> {
        let stored = existing.map(StateDir::cluster).transpose()?.flatten();
        let nodes = stored.map_or(0, |stored| stored.nodes.len()).max(spec.nodes.into());
        ensure!(
            nodes == 0 || spec.simulated_nodes == 0,
            "this cluster has real nodes, so it cannot have simulated ones; run `trireme delete` first, or start \
             another cluster with --name"
        );
        ensure!(
            nodes > 0 || spec.network.loopback_ports.is_empty(),
            "--loopback-ports needs a node that runs containers"
        );
        let has_node_components = nodes > 0 && selection.is_any_on_node();
        preflight::check(&selection, &spec, has_node_components, existing)?;
        let archives = match has_node_components && selection.has("containerd") {
            true => images::archives_or_default(spec.images.as_deref())?,
            false => Vec::new(),
        };
        Ok(Self { spec, selection, nodes, database: None, has_node_components, stores_spec: true, archives })
    }

    /// Every component of a specification, on an existing machine.
    pub fn complete(state: &StateDir, spec: Spec) -> anyhow::Result<Self> {
        check_directory(state)?;
        let selection = Selection::new(&[], &spec);
        Self::new(Some(state), spec, selection)
    }

    /// Does everything before the processes start. The caller holds the state directory's lock. `check` can reject the
    /// host's nodes before the specification is stored.
    pub fn prepare(
        self,
        state: &StateDir,
        progress: &Progress,
        check: impl FnOnce(&LocalCluster) -> anyhow::Result<()>,
    ) -> anyhow::Result<Startup> {
        let Self { spec, selection, database, has_node_components, stores_spec, archives, .. } = self;
        let store_data = StoreData::check(state, &spec, &selection)?;
        state.protect_contents()?;
        if let Some(warning) = store_data.warning() {
            progress.warn(warning);
        }
        let previous_network = state.cluster()?.map(|stored| stored.network);
        relocate::adopt(state, database.as_ref(), progress)?;
        // Subnets and the host network are allocated under a host-wide lock, which is held until the allocation is visible.
        let host_lock = has_node_components.then(|| lock::acquire(Path::new(RUN_DIR))).transpose()?;
        let cluster = instance::update(state, &spec, has_node_components, Path::new(network_owner::OWNER_FILE))?;
        if let Some([a, b, c]) = previous_network.filter(|network| *network != cluster.network) {
            progress.warn(format_args!(
                "the cluster's network {a}.{b}.{c}.0/24 is in use on this host; load balancers get new addresses, \
                 and each loadBalancerIP must be changed"
            ));
        }
        if let Some(address) = cluster.member.as_ref().map(|member| member.address).filter(|it| !host::has_address(*it))
        {
            progress.warn(format_args!("this machine does not have its address {address}; see `trireme status`"));
        }
        check(&cluster)?;
        let ports = Ports::choose(state, &cluster, &spec, selection.has("store"))?;
        if let Some(database) = database {
            database.save(state)?;
        }
        let mut planned = Planned::new(state, &spec, &selection, &cluster, &ports)?;
        for warning in virtual_addresses::check_addresses(&planned.plan.agent)? {
            progress.warn(warning);
        }
        store_data.restrict(&mut planned.plan.processes, &ports)?;
        if cluster.member.is_some() {
            specification::begin_sharing(state)?;
        }
        if selection.is_complete && stores_spec {
            specification::store(state, &spec)?;
        } else if state.spec()?.is_none() {
            state.write_spec(&spec)?;
        }
        route_warnings(state)?.iter().for_each(|warning| progress.warn(warning));
        prepare_host(&cluster, &spec.network, progress)?;
        for n in cluster.nodes.keys() {
            relocate::reset_node(state, &planned.plan, *n).with_context(|| format!("failed to reset node-{n}"))?;
        }
        Ok(Startup {
            state: state.clone(),
            spec,
            selection,
            cluster,
            planned,
            archives,
            progress: progress.clone(),
            revision: 0.into(),
            host_lock: host_lock.into(),
        })
    }
}

/// Plans a specification for a machine that exists, without storing it. Its services keep their environment, because this
/// process's has nothing to do with them.
pub(crate) fn replan(state: &StateDir, spec: Spec, _lock: &Lock, progress: &Progress) -> anyhow::Result<Startup> {
    let target = Target { stores_spec: false, ..Target::complete(state, spec)? };
    let mut startup = target.prepare(state, &progress.nested(), |_| Ok(()))?;
    startup.planned.keep_environment();
    Ok(startup)
}

/// Like [`replan`], with the stored specification. The relay is left running, since its flags follow from the
/// environment too.
pub(crate) fn replan_stored(state: &StateDir, lock: &Lock, progress: &Progress) -> anyhow::Result<Startup> {
    let mut startup = replan(state, specification::stored(state)?, lock, progress)?;
    startup.planned.keep_running("relay");
    Ok(startup)
}

/// Applies the stored specification again, after another file of the state directory has changed.
pub fn apply_stored(state: &StateDir, progress: &Progress) -> anyhow::Result<()> {
    let lock = lock::acquire(state.root())?;
    replan_stored(state, &lock, progress)?.apply()
}

/// Creates the nodes' network.
fn prepare_host(
    cluster: &LocalCluster,
    network: &trireme_cluster::spec::Network,
    progress: &Progress,
) -> anyhow::Result<()> {
    if cluster.nodes.is_empty() {
        return Ok(());
    }
    host::sysctls::record(&cluster.id)?;
    if cluster.joined().is_some() {
        return Ok(());
    }
    host::bridge::ensure(cluster, network)?;
    let (on_host, isolated): (Vec<_>, Vec<_>) = cluster.nodes.iter().partition(|(_, host_network)| **host_network);
    let bridges =
        [on_host.first().map(|_| format!("trireme-{}", cluster.id)), isolated.first().map(|_| cluster.bridge())];
    for warning in host::prerequisites::warnings(&Vec::from_iter(bridges.into_iter().flatten())) {
        progress.warn(warning);
    }
    Ok(())
}

/// Starts a process of this name that does nothing.
#[cfg(test)]
fn start_sleeper(state: &StateDir, name: &str) {
    let sleeper = trireme_cluster::Process::new(name, "/bin/sleep", &["600"], trireme_cluster::ReadinessCheck::Tcp(1));
    state.processes().start(&sleeper).unwrap();
    // `/proc` shows a process's environment only at the end of its exec, which is after the spawn has returned.
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(30);
    while !state.processes().any_started_here().unwrap() {
        assert!(std::time::Instant::now() < deadline, "{name} has not started");
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
}

/// A specification from the fields of a YAML flow mapping.
#[cfg(test)]
pub(crate) fn spec(fields: &str) -> Spec {
    Spec::parse(&format!("{{version: 1, {fields}}}")).unwrap().resolve(None).unwrap()
}
