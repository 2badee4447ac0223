//! `trireme up`: starts the processes that are not running, waits until they are ready, and prints a summary.
//!
//! It runs the preflight checks, assigns names, ports and certificates, and creates the bridge and namespaces. It then
//! starts all processes at once, since each waits for its own dependencies. Last it imports images and applies the
//! examples.

mod aggregated_api;
mod cloud_controller;
#[cfg(test)]
mod compose;
mod database;
mod examples;
mod host_network;
mod loopback;
mod node;
mod options;
mod ports;
mod preflight;
mod previous_options;
mod relocate;
mod screen;
mod services;
mod store_data;
mod store_identity;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow, bail};
use trireme_pki::Pki;

use self::{
    aggregated_api::{METRICS_SERVER, RECORDER},
    node::Node,
    options::Component,
    ports::Ports,
    screen::Screen,
    services::Plan,
    store_data::StoreData,
    store_identity::StoreIdentity,
};
pub(crate) use self::{
    cloud_controller::network_of,
    host_network::release_host_network,
    loopback::resolves_through_loopback,
    node::cleanup_commands,
    options::{Options, parse_otlp_endpoint, parse_store_members},
    preflight::{check_flags, check_node_prerequisites, host_warnings},
    services::store_port_name,
};
use crate::{
    admin::{self, AdminClient},
    binaries, host, images, lock, multicall,
    process::{self, Process, service_name},
    ready, setting,
    stages::shutdown_stages,
    state::{LocalCluster, RUN_DIR, StateDir},
};

/// The timeout for a service to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an example Deployment may take to become available, including its image pulls.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(120);
/// The version of `instance.json`.
const CLUSTER_FILE_VERSION: u32 = 1;

/// Brings a cluster up.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    bring_up(options).map_err(|error| match still_running_hint(&options.state_dir) {
        Some(hint) => anyhow!("{error:#}\n{hint}"),
        None => error,
    })
}

fn bring_up(options: &Options) -> anyhow::Result<()> {
    let started = Instant::now();
    if crate::join::is_joined_node(&options.state_dir) {
        bail!(
            "{} holds a joined node, which `trireme agent` runs; use another --state-dir",
            options.state_dir.display()
        );
    }
    let components = options.components();
    let database = options.database_url.as_deref().map(database::Backend::parse).transpose()?;
    let existing = StateDir::existing(&options.state_dir);
    let stored = existing.as_ref().map(StateDir::cluster).transpose()?.flatten();
    let nodes = stored.as_ref().map_or(0, |stored| stored.nodes.len()).max(options.nodes.into());
    let has_node_components = nodes > 0 && preflight::any_on_node(&components);
    preflight::check(&components, nodes)?;
    preflight::check_store(&components, options, existing.as_ref())?;
    let archives = match has_node_components && components.contains(&Component::Containerd) {
        true => images::archives_or_default(options.images.as_deref())?,
        false => Vec::new(),
    };
    let is_full_cluster = options.only.is_empty() && nodes > 0;
    let examples = examples::load(options, is_full_cluster && !stored.as_ref().is_some_and(|stored| stored.was_up))?;
    let state = StateDir::open(&options.state_dir)?;
    let _lock = lock::acquire(state.root())?;
    let store_data = StoreData::check(&state, options)?;
    state.protect_contents()?;
    let screen = Screen::new();
    screen.progress(&format!("Starting the cluster in {}", state.root().display()));
    if let Some(warning) = previous_options::check(&state, options)? {
        screen.progress(&warning);
    }
    if let Some(warning) = store_data.warning() {
        screen.progress(&format!("warning: {warning}"));
    }
    relocate::adopt(&state, database.as_ref(), &screen)?;
    // Subnets and the host network are allocated under a host-wide lock, which is held until the allocation is visible.
    let host_lock = has_node_components.then(|| lock::acquire(Path::new(RUN_DIR))).transpose()?;
    let mut cluster = update_cluster(&state, options, has_node_components, Path::new(host_network::OWNER_FILE))?;
    if let Some([a, b, c]) = stored.map(|stored| stored.network).filter(|network| *network != cluster.network) {
        screen.progress(&format!(
            "warning: the cluster's network {a}.{b}.{c}.0/24 is in use on this host; load balancers get new addresses, \
             and each loadBalancerIP must be changed"
        ));
    }
    let names = services::port_names(cluster.store_members, options.controllers, cluster.nodes.keys().copied());
    let ports = Ports::choose(&state, &names, &cluster.nodes, options)?;
    let pki = Pki::open(&state.pki_dir())?;
    if let Some(database) = database {
        database.save(&state)?;
    }
    let plan = Plan {
        state: &state,
        cluster: &cluster,
        ports: &ports,
        pki: &pki,
        store: &StoreIdentity::open(&state, &cluster)?,
        binaries: multicall::link(state.root())?,
        otlp: options.otlp.as_deref(),
        containerd: &options.containerd,
        // A running bus stays in use, whichever components are requested now.
        has_nats: process::pid(&state, "nats")?.is_some()
            || components.contains(&Component::Nats) && binaries::find("nats-server").is_some(),
        has_recorder: components.contains(&Component::Recorder)
            || !options.no_recorder && process::pid(&state, RECORDER.name)?.is_some(),
    };
    pki.issue(&services::apiserver_identity(&cluster))?;
    crate::pki::issue_control_plane(&pki, &[cluster.host_address().to_string()])?;
    let server = plan.server_url(std::net::Ipv4Addr::LOCALHOST)?;
    crate::pki::admin_kubeconfig(&pki, &server)?.write(&state.kubeconfig())?;
    let mut processes = plan_processes(&plan, &components, options)?;
    store_data.restrict(&mut processes, &ports)?;
    preflight::check_flags(&processes, &plan.binaries, &options.set)?;
    previous_options::save(&state, options)?;
    prepare_host(&state, &cluster, &screen)?;

    let process_refs: Vec<&Process> = processes.iter().collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if components.contains(&Component::Controllers) {
        process::stop(&state, &surplus_workers(process::names(&state)?, &processes))?;
    }
    if options.no_metrics_server {
        process::stop(&state, &[METRICS_SERVER.name.to_owned()])?;
    }
    if options.no_recorder {
        process::stop(&state, &[RECORDER.name.to_owned()])?;
    }
    if components.contains(&Component::Containerd) {
        if !processes.iter().any(|process| process.name == loopback::RELAY) {
            process::stop(&state, &[loopback::RELAY.to_owned()])?;
        }
        for n in cluster.nodes.keys() {
            relocate::reset_node(&plan, *n, &runtime).with_context(|| format!("failed to reset node-{n}"))?;
        }
    }
    runtime.block_on(async {
        start_processes(&state, &processes, &screen).await?;
        drop(host_lock);
        let ready = wait_until_ready(&state, &processes, &screen).await;
        ready.and(store_data::record(&state, options, cluster.store_members))?;
        if components.contains(&Component::Containerd) && !cluster.nodes.is_empty() {
            let loaded = images::LoadedImages::new(state.root());
            let catalog = images::Catalog::open(&loaded, &archives)?;
            for n in cluster.nodes.keys() {
                let node = Node::new(&plan, *n);
                let (directory, socket) = (state.node_dir(*n), node.socket());
                let imported = catalog.import(&directory, &socket).and_then(|()| loaded.sync(&directory, &socket));
                screen.step(&format!("images of {}", node.name()), imported)?;
            }
        }
        let api = AdminClient::open(&state)?;
        if components.contains(&Component::Kubelet) && components.contains(&Component::Apiserver) {
            for n in cluster.nodes.keys() {
                let name = Node::new(&plan, *n).name();
                let check = async || admin::check_condition(&api.get(&format!("/api/v1/nodes/{name}")).await?, "Ready");
                screen.step_async(&name, ready::poll_until(&name, &process_refs, &state, READY_TIMEOUT, check)).await?;
            }
        }
        if components.contains(&Component::Apiserver) {
            for server in [METRICS_SERVER, RECORDER] {
                server.wait_or_clean_up(&api, &process_refs, &state, &screen).await?;
            }
        }
        let applied = async {
            // In a partial cluster Deployments may never become available.
            for (name, path) in examples::apply(&api, &examples.objects).await?.iter().filter(|_| is_full_cluster) {
                let check = async || examples::check_available(&api, path).await;
                let available = ready::poll_until(name, &process_refs, &state, ROLLOUT_TIMEOUT, check);
                screen.step_async(name, available).await?;
            }
            anyhow::Ok(())
        };
        match applied.await {
            Err(error) if examples.are_optional => {
                screen.progress(&format!("warning: ./examples: {error:#}"));
                Ok(())
            }
            result => result,
        }
    })?;
    ready::ensure_running(&process_refs, &state)?;
    let network_summary = if options.only.is_empty() { host_network::summary(&cluster) } else { String::new() };
    screen.summary(&state, &processes, &server, &network_summary, started.elapsed())?;
    if is_full_cluster && !cluster.was_up {
        cluster.was_up = true;
        state.write_cluster(&cluster)?;
    }
    Ok(())
}

/// Creates the systemd units and the nodes' network.
fn prepare_host(state: &StateDir, cluster: &LocalCluster, screen: &Screen) -> anyhow::Result<()> {
    if let Err(error) = host::systemd::register(state) {
        screen.progress(&format!(
            "warning: failed to register with systemd; run `trireme down` before rebooting: {error:#}"
        ));
    }
    if cluster.nodes.is_empty() {
        return Ok(());
    }
    host::ensure_bridge(cluster)?;
    for (n, _) in cluster.nodes.iter().filter(|(_, host_network)| !**host_network) {
        host::ensure_netns(cluster, *n)?;
    }
    for warning in preflight::warnings(cluster) {
        screen.progress(&format!("warning: {warning}"));
    }
    Ok(())
}

/// Describes what a failed `up` left running, and how to stop it.
fn still_running_hint(directory: &Path) -> Option<String> {
    let state = StateDir::existing(directory)?;
    let count = process::running_count(&state).ok().filter(|count| *count > 0)?;
    let (subject, pronoun) = if count == 1 { ("process is", "it") } else { ("processes are", "them") };
    Some(format!(
        "{count} {subject} still running; stop {pronoun} with `trireme down{}`",
        options::state_dir_flag(&state)
    ))
}

/// The stored cluster, updated from the command line. `owner_file` names the cluster that uses the host's network.
fn update_cluster(
    state: &StateDir,
    options: &Options,
    has_node_components: bool,
    owner_file: &Path,
) -> anyhow::Result<LocalCluster> {
    let stored = state.cluster()?.map(|stored| LocalCluster { id: state.id(), ..stored });
    let store_members = match (&stored, options.store_members) {
        (Some(stored), Some(requested)) if stored.store_members != requested => {
            bail!("this cluster has {} store members: use another --state-dir for {requested}", stored.store_members)
        }
        (Some(stored), _) => stored.store_members,
        (None, requested) => requested.unwrap_or(1),
    };
    let mut nodes: BTreeMap<u8, bool> = stored.as_ref().map(|stored| stored.nodes.clone()).unwrap_or_default();
    if has_node_components {
        // Containers may be using the node's own network namespace until `down` removes it.
        let stays_isolated = stored
            .as_ref()
            .is_some_and(|stored| stored.nodes.get(&1) == Some(&false) && host::has_netns(&stored.namespace(1)));
        let host_network = !stays_isolated && host_network::acquire_host_network(state, owner_file)?;
        for n in 1..=options.nodes {
            nodes.entry(n).or_insert(n == 1 && host_network);
        }
        // Another cluster may have taken the host network while this one was down, or released it since.
        if nodes.get(&1) == Some(&false) || !process::any_running(state)? {
            nodes.entry(1).and_modify(|node| *node = host_network);
        }
    }
    let was_up = stored.as_ref().is_some_and(|stored| stored.was_up);
    let id = state.id();
    let network = match stored {
        Some(stored) if nodes.is_empty() || host::has_link(&stored.bridge()) => stored.network,
        // A copy, or any other interface, may have taken it while this cluster was down.
        stored => find_free_network(&id, stored.map(|stored| stored.network))?,
    };
    let cluster = LocalCluster { version: CLUSTER_FILE_VERSION, id, network, store_members, nodes, was_up };
    state.write_cluster(&cluster)?;
    Ok(cluster)
}

/// Records a restored cluster. It counts as having been up, so that no examples are applied to it. `network` is
/// the original's; whether it is free is decided by `up`, as the original may be stopped until then.
pub(crate) fn record_restored(state: &StateDir, store_members: u8, network: Option<[u8; 3]>) -> anyhow::Result<()> {
    let (id, nodes) = (state.id(), BTreeMap::new());
    let network = network.map_or_else(|| find_free_network(&id, None), Ok)?;
    state.write_cluster(&LocalCluster {
        version: CLUSTER_FILE_VERSION,
        id,
        network,
        store_members,
        nodes,
        was_up: true,
    })
}

/// A /24 of 10.200.0.0/13 that no interface uses: `preferred`, else the next one from a start that the ID selects.
fn find_free_network(id: &str, preferred: Option<[u8; 3]>) -> anyhow::Result<[u8; 3]> {
    let host_addresses = host::addresses().unwrap_or_default();
    let start = u32::from_str_radix(id, 16).unwrap_or_default();
    let candidates = (0..2048).map(|offset| ((start + offset) % 2048).to_be_bytes()).map(|[.., b, c]| [10, 200 + b, c]);
    let free =
        preferred.into_iter().chain(candidates).find(|[a, b, c]| !host_addresses.contains(&format!(" {a}.{b}.{c}.")));
    free.context("every /24 network of 10.200.0.0/13 is in use on this host")
}

fn plan_processes(
    plan: &Plan<'_>,
    components: &BTreeSet<Component>,
    options: &Options,
) -> anyhow::Result<Vec<Process>> {
    let has = |component| components.contains(&component);
    let mut processes = Vec::new();
    if plan.has_nats {
        processes.push(plan.nats()?);
    }
    if has(Component::Store) {
        for n in 1..=plan.cluster.store_members {
            processes.push(plan.store(n)?);
        }
    }
    if has(Component::Apiserver) {
        processes.push(plan.apiserver()?);
    }
    // Restarting only the proxy or the network agent must not restart the relay, which the kubelets use.
    if has(Component::Containerd)
        || preflight::any_on_node(components) && process::pid(plan.state, loopback::RELAY)?.is_none()
    {
        processes.extend(loopback::relay(plan, options)?);
    }
    // A kubelet that waits for a cloud-controller would keep its taint forever without one.
    let has_cloud_controller =
        has(Component::CloudController) || process::pid(plan.state, cloud_controller::NAME)?.is_some();
    for n in plan.cluster.nodes.keys() {
        let node = Node::new(plan, *n);
        if has(Component::Containerd) {
            processes.push(node.containerd()?);
        }
        if has(Component::Network) {
            processes.push(node.network()?);
        }
        if has(Component::Kubelet) {
            processes.push(node.kubelet(has_cloud_controller)?);
        }
        if has(Component::Proxy) {
            processes.push(node.proxy(options.proxy_mode)?);
        }
        if has(Component::LocalPath) {
            processes.push(node.local_path(!options.no_default_storage_class)?);
        }
    }
    if has(Component::Controllers) {
        for n in 1..=options.controllers {
            processes.push(plan.controllers(n)?);
        }
    }
    if has(Component::Scheduler) {
        processes.push(plan.scheduler()?);
    }
    // Only Pods query it, and there are none without nodes.
    if has(Component::Dns) && !plan.cluster.nodes.is_empty() {
        processes.push(plan.dns()?);
    }
    if has(Component::MetricsServer) && !plan.cluster.nodes.is_empty() {
        processes.push(plan.metrics_server()?);
    }
    if has(Component::CloudController) && !plan.cluster.nodes.is_empty() {
        processes.push(plan.cloud_controller()?);
    }
    if has(Component::Recorder) {
        processes.push(plan.recorder()?);
    }
    setting::apply(&options.set, &mut processes)?;
    Ok(processes)
}

/// The controller workers from an earlier `up` that exceed the desired number.
fn surplus_workers(running: Vec<String>, desired: &[Process]) -> Vec<String> {
    let is_desired = |name: &String| desired.iter().any(|process| process.name == *name);
    running.into_iter().filter(|name| service_name(name) == "controllers" && !is_desired(name)).collect()
}

/// Starts the stopped processes, and restarts those whose flags or binary changed. Only kubelets are delayed, because
/// they exit if their runtime is unavailable.
async fn start_processes(state: &StateDir, processes: &[Process], screen: &Screen) -> anyhow::Result<()> {
    let changed: Vec<_> = processes.iter().filter_map(|p| Some((&p.name, p.drift(state)?))).collect();
    for stage in shutdown_stages(&changed.iter().map(|(name, _)| (*name).clone()).collect::<Vec<_>>()) {
        process::stop(state, &stage)?;
    }
    let (kubelets, others): (Vec<&Process>, Vec<&Process>) =
        processes.iter().partition(|p| service_name(&p.name) == "kubelet");
    for process in &others {
        // Trireme's services reload a renewed certificate by themselves; NATS needs a signal.
        if !process.start(state)? && process.name == "nats" {
            process::reload(state, "nats")?;
        }
    }
    for runtime in others.iter().filter(|p| service_name(&p.name) == "containerd") {
        ready::wait(runtime, &others, state, READY_TIMEOUT).await?;
    }
    for kubelet in kubelets {
        kubelet.start(state)?;
    }
    for (name, reason) in changed {
        screen.notice(&format!("{name}: restarted, {reason}"))?;
    }
    Ok(())
}

/// Waits until all processes are ready.
async fn wait_until_ready(state: &StateDir, processes: &[Process], screen: &Screen) -> anyhow::Result<()> {
    let process_refs: Vec<&Process> = processes.iter().collect();
    for process in processes {
        screen.step_async(&process.name, ready::wait(process, &process_refs, state, READY_TIMEOUT)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::options::options;
    use super::*;
    use crate::process::ReadinessCheck;

    fn sleeper(name: &str) -> Process {
        Process {
            name: name.to_owned(),
            binary: "/bin/sleep".into(),
            arguments: vec!["600".to_owned()],
            environment: vec![],
            namespace: None,
            niceness: 0,
            ready: ReadinessCheck::Tcp(1),
        }
    }

    #[test]
    fn surplus_workers_are_found() {
        let running = ["store-1", "controllers", "controllers-2", "controllers-3"].map(str::to_owned);
        let desired = [sleeper("controllers"), sleeper("controllers-2")];
        assert_eq!(surplus_workers(running.into(), &desired), ["controllers-3"]);
    }

    fn stop_all(state: &StateDir) {
        process::stop(state, &process::names(state).unwrap()).unwrap();
    }

    #[test]
    fn a_failed_up_reports_running_processes() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("my state");
        assert_eq!(still_running_hint(&root), None);
        let state = StateDir::open(&root).unwrap();
        assert_eq!(still_running_hint(&root), None);
        for (name, expected) in [("a", "1 process is still running; "), ("b", "2 processes are still running; ")] {
            sleeper(name).start(&state).unwrap();
            let hint = still_running_hint(&root).unwrap();
            assert!(
                hint.starts_with(expected) && hint.contains(&format!("--state-dir '{}'", root.display())),
                "{hint}"
            );
        }
        stop_all(&state);
        assert_eq!(still_running_hint(&root), None);
    }

    /// Only one cluster at a time holds it, and only one that has nodes.
    #[test]
    fn the_host_network_is_taken_only_when_needed() {
        let directory = tempfile::tempdir().unwrap();
        let owner_file = directory.path().join("host-network");
        let [a, b] = ["a", "b"].map(|name| StateDir::open(&directory.path().join(name)).unwrap());
        let up = |state: &StateDir, nodes: &str| {
            let options = options(&[&format!("--nodes={nodes}")]);
            update_cluster(state, &options, nodes != "0", &owner_file).unwrap().nodes
        };
        assert_eq!(up(&a, "0"), [].into());
        assert!(!owner_file.exists());
        assert_eq!(up(&a, "2"), [(1, true), (2, false)].into());
        sleeper("kubelet-1").start(&a).unwrap();
        assert_eq!(up(&b, "1"), [(1, false)].into(), "a holds the host network");
        assert_eq!(up(&a, "1"), [(1, true), (2, false)].into());
        stop_all(&a);
        std::fs::remove_dir_all(b.root()).unwrap();
        let b = StateDir::open(b.root()).unwrap();
        assert_eq!(up(&b, "1"), [(1, true)].into(), "a is down");
        sleeper("kubelet-1").start(&b).unwrap();
        assert_eq!(up(&a, "1"), [(1, false), (2, false)].into(), "b took it while a was down");
        stop_all(&b);
        assert_eq!(up(&b, "1"), [(1, true)].into());
        assert_eq!(up(&a, "1"), [(1, true), (2, false)].into(), "b is down, and nothing is left of a's node");
    }
}
