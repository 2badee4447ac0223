//! `trireme down`: stops a cluster's processes and containers, and removes its network and mounts.
//!
//! It tolerates dead processes and a missing state directory. After an error it continues, and reports all errors at
//! the end.

mod node;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow};
use nix::{
    errno::Errno,
    mount::{MntFlags, umount2},
};

use crate::{
    binaries, cgroup, cri,
    errors::Errors,
    host, lock, multicall, process,
    stages::shutdown_stages,
    state::{LocalCluster, RUN_DIR, STATE_DIR, StateDir},
    terminal, up,
};

/// Directories that containerd and the CNI plugins create outside the state directory, children first.
const SHARED_DIRECTORIES: [&str; 3] = ["/run/containerd/runc/k8s.io", "/var/lib/cni/results", "/var/lib/cni"];

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// State directory of the cluster.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR)]
    state_dir: PathBuf,
    /// Remove only this node from the cluster, such as node-3. Its Node is deleted and its Pods move; its files are
    /// kept.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
}

/// Stops the cluster. Its data stays for the next `up`.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let existing = StateDir::existing(&options.state_dir);
    if let Some(state) = existing.as_ref().filter(|state| crate::join::is_joined_node(state.root())) {
        let hint = "this node is running; stop it with `systemctl stop trireme-node`, or by stopping `trireme agent`";
        let _lock = lock::try_acquire(state.root())?.context(hint)?;
        return stop_joined_node(state);
    }
    let _lock = existing.as_ref().map(|state| lock::acquire(state.root())).transpose()?;
    if let Some(name) = &options.node {
        let state = existing.with_context(|| format!("there is no cluster in {}", options.state_dir.display()))?;
        return node::remove(&state, name);
    }
    let note = if existing.is_some() { "" } else { " (no such directory)" };
    // The processes of a deleted directory may still be running.
    let state = existing.map_or_else(|| StateDir::deleted(&options.state_dir), Ok)?;
    let root = terminal::sanitize(&state.root().display().to_string());
    terminal::line(match stop(&state)? {
        0 => format!("No cluster is running in {root}{note}."),
        1 => format!("Stopped 1 process of the cluster in {root}{note}."),
        count => format!("Stopped {count} processes of the cluster in {root}{note}."),
    })
}

/// Stops the cluster, whose lock the caller holds. Returns the number of processes stopped.
pub(crate) fn stop(state: &StateDir) -> anyhow::Result<usize> {
    let mut errors = Errors::default();
    let mut count = process::running_count(state)?;
    let former_locations: Vec<StateDir> = process::former_roots(state)?.into_iter().map(StateDir::moved_from).collect();
    // Containers outlive containerd: stop them while it still runs, but after the kubelet, which would restart them.
    let (runtimes, others): (Vec<_>, Vec<_>) =
        process::names(state)?.into_iter().partition(|n| n.starts_with("containerd-"));
    for stage in shutdown_stages(&others) {
        errors.record(process::stop(state, &stage));
    }
    // After a move containerd cannot find its files; the containers are stopped through their cgroups instead.
    if former_locations.is_empty() {
        stop_pods(state, &runtimes, &mut errors);
    }
    errors.record(process::stop(state, &runtimes));
    let cluster = errors.record(state.cluster()).flatten();
    let had_nodes =
        cluster.as_ref().map_or_else(|| binaries::find("nft").is_some(), |cluster| !cluster.nodes.is_empty());
    for location in former_locations.iter().chain([state]) {
        count += errors.record(process::stop_orphans(location)).unwrap_or_default();
        if host::is_root() {
            if had_nodes {
                count += clean_up_nodes(state, location, cluster.as_ref(), &mut errors);
            }
            errors.record(host::systemd::unregister(location));
            remove_shared_files(location);
        }
    }
    errors.into_result().map(|()| count)
}

/// Removes the containers, mounts and network of a joined node whose agent has stopped its processes.
pub(crate) fn stop_joined_node(state: &StateDir) -> anyhow::Result<()> {
    let mut errors = Errors::default();
    errors.record(process::stop_orphans(state));
    clean_up_agents(state, &state.id(), &mut errors);
    clean_up_nodes(state, state, None, &mut errors);
    let kubelet_dir = errors.record(crate::join::kubelet_dir(state)).flatten();
    errors.record(unmount_below(kubelet_dir.as_slice()));
    errors.into_result()
}

/// Releases the host network and, after the last cluster, removes the files that all clusters share.
fn remove_shared_files(state: &StateDir) {
    let run_dir = Path::new(RUN_DIR);
    // Best effort: if the lock is held, another cluster is starting and needs them.
    let Ok(Some(_lock)) = lock::try_acquire(run_dir) else { return };
    up::release_host_network(state);
    if fs::read_dir(run_dir).is_ok_and(|entries| entries.count() == 1) {
        for directory in SHARED_DIRECTORIES {
            let _not_empty = fs::remove_dir(directory);
        }
        let _absent = fs::remove_file(run_dir.join("lock"));
    }
}

/// Stops the Pods of the running container runtimes concurrently.
fn stop_pods(state: &StateDir, runtimes: &[String], errors: &mut Errors) {
    let running =
        runtimes.iter().filter(|runtime| matches!(errors.record(process::pid(state, runtime)), Some(Some(_))));
    let running: Vec<&String> = running.collect();
    let stopped: Vec<_> = std::thread::scope(|scope| {
        let stop = |runtime: &str| cri::remove_pods(&state.run_dir().join(format!("{runtime}.sock")));
        let threads: Vec<_> = running.iter().map(|runtime| scope.spawn(move || stop(runtime))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|_| Err(anyhow!("the thread panicked"))))
            .collect()
    });
    for (runtime, stopped) in running.into_iter().zip(stopped) {
        errors.record(stopped.with_context(|| format!("{runtime} failed to stop its Pods")));
    }
}

/// Removes what the nodes left on the host while the state directory was at `location`. Returns the number of container
/// processes that were still running.
fn clean_up_nodes(state: &StateDir, location: &StateDir, cluster: Option<&LocalCluster>, errors: &mut Errors) -> usize {
    // Never the ID in instance.json: in a copy, that is the original's.
    let id = location.id();
    let stopped = errors.record(cgroup::kill(&id, cri::MAX_GRACE_PERIOD)).unwrap_or_default();
    let uses_host_network = cluster.is_some_and(|cluster| cluster.id == id && cluster.nodes.get(&1) == Some(&true));
    if uses_host_network || host::has_link(&format!("trireme-{id}")) {
        clean_up_agents(state, &id, errors);
    }
    errors.record(unmount_below(&[state.root().join("nodes"), location.root().join("nodes"), location.run_dir()]));
    host::remove(&id, errors);
    host::remove_pod_netns(&stopped.namespaces, errors);
    cgroup::remove_tree(&id);
    match fs::remove_dir_all(location.run_dir()) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            errors.record::<()>(Err(error).context("run directory"));
        }
        _ => {}
    }
    stopped.processes
}

/// Runs the cleanup of the host-network node's proxy and network agent, since only they know everything that they
/// created. The other nodes' state disappears with their namespaces.
fn clean_up_agents(state: &StateDir, id: &str, errors: &mut Errors) {
    for (service, arguments) in up::cleanup_commands(state, id) {
        errors.record(multicall::run(service, &arguments));
    }
}

/// Unmounts everything below these directories, the deepest first.
fn unmount_below(directories: &[PathBuf]) -> anyhow::Result<()> {
    let mounts = fs::read_to_string("/proc/self/mounts").context("/proc/self/mounts")?;
    let mut mount_points: Vec<String> = mounts
        .lines()
        .filter_map(|line| line.split(' ').nth(1))
        .map(unescape)
        .filter(|path| Path::new(path).parent().is_some_and(|parent| directories.iter().any(|d| parent.starts_with(d))))
        .collect();
    mount_points.sort_by_key(|path| std::cmp::Reverse(path.len()));
    for path in mount_points {
        match umount2(path.as_str(), MntFlags::MNT_DETACH) {
            // Already unmounted, by propagation or by systemd at shutdown.
            Err(Errno::EINVAL | Errno::ENOENT) => {}
            result => result.with_context(|| format!("failed to unmount {path}"))?,
        }
    }
    Ok(())
}

/// Unescapes a path from the kernel, which writes spaces, tabs, newlines and backslashes in octal.
fn unescape(path: &str) -> String {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    escapes.iter().fold(path.to_owned(), |path, (octal, character)| path.replace(octal, character))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_point_escapes_are_decoded() {
        assert_eq!(unescape("/srv/my\\040state/a\\134040"), "/srv/my state/a\\040");
    }
}
