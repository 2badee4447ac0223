//! `trireme up`: turns the options into a specification and a plan, hands that to the agent, and waits for the cluster.
//!
//! | module | step |
//! |---|---|
//! | `options`, `preflight`, `store_data` | read and check the input |
//! | `relocate`, `instance`, `ports`, `store_identity`, `database` | update the state directory |
//! | `planning` | plan the processes, and write their files and certificates |
//! | `pooled` | add or remove one node of a NodePool |
//! | `startup` | wait until they are ready, import images, apply the `addons` and `examples` |

mod addons;
mod aggregated_api;
mod apply;
mod database;
mod examples;
mod instance;
mod loopback;
mod options;
mod planning;
pub(crate) mod pooled;
mod ports;
mod preflight;
mod previous_options;
mod relocate;
mod screen;
mod startup;
mod store_data;
mod store_identity;

use std::{path::Path, time::Instant};

use anyhow::{Context as _, anyhow, ensure};
use trireme_agent::systemd;
use trireme_machine::{
    host::{self, network_owner},
    images,
    state::{LocalCluster, RUN_DIR, StateDir, lock},
};

use self::{planning::Planned, ports::Ports, screen::Screen, startup::Startup, store_data::StoreData};
use crate::{supervise, terminal};

pub(crate) use self::{
    database::SharedDatabase,
    instance::{network_of, restored_cluster},
    options::Options,
    planning::validate,
    store_data::data_dir as store_data_dir,
    store_identity::renew_store_token,
};
/// Brings a cluster up.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    bring_up(options).map_err(|error| match still_running_hint(&options.state_dir) {
        Some(hint) => anyhow!("{error:#}\n{hint}"),
        None => error,
    })
}

/// Applies the stored specification again, for another command.
pub(crate) fn apply_stored(state: &StateDir) -> anyhow::Result<()> {
    bring_up(&Options::stored(state, false)?)
}

/// Restarts the services whose keys have changed.
pub(crate) fn apply_keys(state: &StateDir) -> anyhow::Result<()> {
    let startup = prepare(&Options::stored(state, false)?, Screen::silent)?;
    // It answers from its cache, which it could not fill while the API server is starting.
    startup.restart_all_but("dns")?;
    startup.submit()?;
    startup.wait(true)
}

/// Runs the stored specification in the foreground.
pub(crate) fn serve_stored(state: &StateDir) -> anyhow::Result<()> {
    bring_up(&Options::stored(state, true)?)
}

fn bring_up(options: &Options) -> anyhow::Result<()> {
    let startup = match prepare(options, || Screen::new(options.is_internal)) {
        Err(error) if options.foreground => return supervise::resume(&options.state_dir, error).or_else(stay_stopped),
        startup => startup?,
    };
    if !options.foreground {
        startup.submit()?;
        return startup.wait(true);
    }
    let (state, previous) = (startup.state.clone(), &startup.planned.previous.agent);
    state.processes().dismiss_agent()?;
    trireme_agent::release_previous_addresses(previous, &startup.planned.plan.agent)?;
    startup.submit()?;
    supervise::serve(&state, move || {
        // The rest of the cluster is of more use than none, so a failure does not stop it.
        let mut result = startup.wait(false);
        systemd::notify("READY=1");
        while let Err(error) = result {
            eprintln!("warning: {}", terminal::sanitize(&format!("{error:#}")));
            result = startup.retry();
        }
        Ok(())
    })
}

/// The refusal to start a machine of an earlier generation.
#[derive(Debug)]
struct Superseded(String);

impl std::fmt::Display for Superseded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Superseded {}

/// systemd would start a superseded machine again every second if this were a failure.
fn stay_stopped(error: anyhow::Error) -> anyhow::Result<()> {
    if !error.is::<Superseded>() || std::env::var_os("NOTIFY_SOCKET").is_none() {
        return Err(error);
    }
    eprintln!("trireme: {}", terminal::sanitize(&error.to_string()));
    systemd::notify("READY=1\nSTATUS=superseded by a newer generation; see `trireme status`");
    Ok(())
}

/// Everything before the processes start.
fn prepare(options: &Options, screen: impl FnOnce() -> Screen) -> anyhow::Result<Startup> {
    let started = Instant::now();
    // The specification that it writes back must not be older than another command's.
    let early_lock = options.changes_nodes.then(|| lock::acquire(&options.state_dir)).transpose()?;
    let existing = StateDir::existing(&options.state_dir);
    ensure!(
        !existing.as_ref().is_some_and(StateDir::is_joined_node),
        "{} holds a joined node, which `trireme agent` runs; use another --state-dir",
        options.state_dir.display()
    );
    if let Some(successor) = existing.as_ref().map(StateDir::successor).transpose()?.flatten() {
        return Err(Superseded(successor.explain()).into());
    }
    let database = options.database_url.as_deref().map(database::Backend::parse).transpose()?;
    let stored = existing.as_ref().map(StateDir::cluster).transpose()?.flatten();
    let spec = options.spec(existing.as_ref().filter(|_| stored.is_some()))?;
    let selection = options.selection(&spec);
    let nodes = stored.as_ref().map_or(0, |stored| stored.nodes.len()).max(spec.nodes.into());
    let has_node_components = nodes > 0 && selection.is_any_on_node();
    preflight::check(&selection, &spec, has_node_components, existing.as_ref())?;
    let archives = match has_node_components && selection.has("containerd") {
        true => images::archives_or_default(spec.images.as_deref())?,
        false => Vec::new(),
    };
    let is_first_start =
        selection.is_complete && nodes > 0 && !stored.as_ref().is_some_and(|s| s.was_up || s.member.is_some());
    let examples = examples::load(options, is_first_start && spec.components.can_run_examples())?;
    let addons = match stored.as_ref().and_then(LocalCluster::joined) {
        Some(_) => addons::Addons::none_on_joined_machine(&spec),
        None => match addons::Addons::load(&spec, &selection, nodes) {
            // At boot, a cluster without its add-ons is of more use than none.
            Err(error) if options.is_stored => {
                eprintln!("warning: not applying the add-ons: {}", terminal::sanitize(&format!("{error:#}")));
                addons::Addons::default()
            }
            addons => addons?,
        },
    };

    let state = StateDir::open(&options.state_dir)?;
    let lock = early_lock.map_or_else(|| lock::acquire(state.root()), Ok)?;
    let store_data = StoreData::check(&state, &spec, &selection)?;
    state.protect_contents()?;
    let screen = screen();
    screen.progress(&format!("Starting the cluster in {}", state.root().display()));
    if selection.is_complete {
        previous_options::check(&state, &spec)?.iter().for_each(|warning| screen.progress(warning));
    }
    if let Some(warning) = store_data.warning() {
        screen.progress(&format!("warning: {warning}"));
    }
    relocate::adopt(&state, database.as_ref(), &screen)?;
    // Subnets and the host network are allocated under a host-wide lock, which is held until the allocation is visible.
    let host_lock = has_node_components.then(|| lock::acquire(Path::new(RUN_DIR))).transpose()?;
    let mut cluster = instance::update(&state, &spec, has_node_components, Path::new(network_owner::OWNER_FILE))?;
    if let Some([a, b, c]) = stored.map(|stored| stored.network).filter(|network| *network != cluster.network) {
        screen.progress(&format!(
            "warning: the cluster's network {a}.{b}.{c}.0/24 is in use on this host; load balancers get new addresses, \
             and each loadBalancerIP must be changed"
        ));
    }
    if let Some(address) = cluster.member.as_ref().map(|member| member.address).filter(|it| !host::has_address(*it)) {
        screen.progress(&format!("warning: this machine does not have its address {address}; see `trireme status`"));
    }
    addons.check(&state, &cluster)?;
    let ports = Ports::choose(&state, &cluster, &spec, selection.has("store"))?;
    if let Some(database) = database {
        database.save(&state)?;
    }
    let mut planned = Planned::new(&state, &spec, &selection, &cluster, &ports)?;
    for warning in trireme_agent::check_addresses(&planned.plan.agent)? {
        screen.progress(&format!("warning: {warning}"));
    }
    store_data.restrict(&mut planned.plan.processes, &ports)?;
    if selection.is_complete {
        previous_options::save(&state, &spec)?;
    }
    if selection.is_complete && cluster.has_restored_spec && !options.is_stored && !options.repeats_restored_spec() {
        previous_options::compare(&state.spec()?.unwrap_or_default(), &spec).iter().for_each(|it| screen.progress(it));
        cluster.has_restored_spec = false;
        state.write_cluster(&cluster)?;
    }
    if selection.is_complete || state.spec()?.is_none() {
        state.write_spec(&spec)?;
    }
    prepare_host(&cluster, &spec.network, &screen)?;
    for n in cluster.nodes.keys() {
        relocate::reset_node(&state, &planned.plan, *n).with_context(|| format!("failed to reset node-{n}"))?;
    }
    let host_lock = host_lock.into();
    Ok(Startup {
        state,
        spec,
        selection,
        cluster,
        planned,
        archives,
        addons,
        examples,
        screen,
        started,
        revision: 0.into(),
        host_lock,
        lock: Some(lock).into(),
    })
}

/// Creates the nodes' network.
fn prepare_host(
    cluster: &LocalCluster,
    network: &trireme_cluster::spec::Network,
    screen: &Screen,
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
        screen.progress(&format!("warning: {warning}"));
    }
    Ok(())
}

/// Describes what a failed `up` left running, and how to stop it.
fn still_running_hint(directory: &Path) -> Option<String> {
    let state = StateDir::existing(directory).filter(|state| !state.is_joined_node())?;
    let count = state.processes().running().ok().map(|running| running.len()).filter(|count| *count > 0)?;
    let (subject, pronoun) = if count == 1 { ("process is", "it") } else { ("processes are", "them") };
    Some(format!(
        "{count} {subject} still running; stop {pronoun} with `trireme down{}`",
        options::state_dir_flag(&state)
    ))
}

/// Starts a process of this name that does nothing.
#[cfg(test)]
fn start_sleeper(state: &StateDir, name: &str) {
    let sleeper = trireme_cluster::Process::new(name, "/bin/sleep", &["600"], trireme_cluster::ReadinessCheck::Tcp(1));
    state.processes().start(&sleeper).unwrap();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_up_reports_running_processes() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("my state");
        assert_eq!(still_running_hint(&root), None);
        let state = StateDir::open(&root).unwrap();
        assert_eq!(still_running_hint(&root), None);
        for (name, expected) in [("a", "1 process is still running; "), ("b", "2 processes are still running; ")] {
            start_sleeper(&state, name);
            let hint = still_running_hint(&root).unwrap();
            assert!(
                hint.starts_with(expected) && hint.contains(&format!("--state-dir '{}'", root.display())),
                "{hint}"
            );
        }
        state.processes().stop_orphans().unwrap();
        assert_eq!(still_running_hint(&root), None);
    }
}
