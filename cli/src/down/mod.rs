//! `trireme down`: stops an instance's processes and containers, and removes its network and mounts.
//!
//! It tolerates dead processes and a missing state directory. After an error it continues, and reports all errors at the
//! end.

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
    cgroup, cri,
    faults::Faults,
    host, lock, multicall, process, program,
    stages::stages,
    state::{Instance, RUN, STATE_DIR, State},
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
    /// Remove only this node from the cluster, such as node-3. Its Node is deleted and its Pods move; its files are kept.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
}

/// Stops the instance. Its data stays for the next `up`.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let existing = State::existing(&options.state_dir);
    if let Some(state) = existing.as_ref().filter(|state| crate::join::is_joined_node(state.root())) {
        let running = "this node is running; stop it with `systemctl stop trireme-node`, or by ending `trireme agent`";
        let _lock = lock::try_take(state.root())?.context(running)?;
        return stop_joined_node(state);
    }
    let _lock = existing.as_ref().map(|state| lock::take(state.root())).transpose()?;
    if let Some(name) = &options.node {
        let state = existing.with_context(|| format!("there is no cluster in {}", options.state_dir.display()))?;
        return node::remove(&state, name);
    }
    let absent = if existing.is_some() { "" } else { " (no such directory)" };
    // The processes of a deleted directory may still be running.
    let state = existing.map_or_else(|| State::lost(&options.state_dir), Ok)?;
    let root = terminal::plain(&state.root().display().to_string());
    terminal::line(match stop(&state)? {
        0 => format!("No cluster is running in {root}{absent}."),
        1 => format!("Stopped 1 process of the cluster in {root}{absent}."),
        count => format!("Stopped {count} processes of the cluster in {root}{absent}."),
    })
}

/// Stops the instance, whose lock the caller holds. Returns the number of processes stopped.
pub(crate) fn stop(state: &State) -> anyhow::Result<usize> {
    let mut faults = Faults::default();
    let mut count = process::count(state)?;
    let former: Vec<State> = process::former_roots(state)?.into_iter().map(State::former).collect();
    // Containers outlive containerd: stop them while it still runs, but after the kubelet, which would restart them.
    let (runtimes, others): (Vec<_>, Vec<_>) =
        process::names(state)?.into_iter().partition(|n| n.starts_with("containerd-"));
    for stage in stages(&others) {
        faults.note(process::stop(state, &stage));
    }
    // After a move containerd cannot find its files; the containers are stopped through their cgroups instead.
    if former.is_empty() {
        stop_pods(state, &runtimes, &mut faults);
    }
    faults.note(process::stop(state, &runtimes));
    let instance = faults.note(state.instance()).flatten();
    let had_nodes = instance.as_ref().map_or_else(|| program::find("nft").is_some(), |known| !known.nodes.is_empty());
    for location in former.iter().chain([state]) {
        count += faults.note(process::stop_strays(location)).unwrap_or_default();
        if host::is_root() {
            if had_nodes {
                count += clean(state, location, instance.as_ref(), &mut faults);
            }
            faults.note(host::systemd::unregister(location));
            remove_shared_files(location);
        }
    }
    faults.result().map(|()| count)
}

/// Removes the containers, mounts and network of a joined node whose agent has stopped its processes.
pub(crate) fn stop_joined_node(state: &State) -> anyhow::Result<()> {
    let mut faults = Faults::default();
    faults.note(process::stop_strays(state));
    clean_agents(state, &state.id(), &mut faults);
    clean(state, state, None, &mut faults);
    let kubelet_dir = faults.note(crate::join::kubelet_dir(state)).flatten();
    faults.note(unmount_below(kubelet_dir.as_slice()));
    faults.result()
}

/// Releases the host network and, after the last instance, removes the files that all instances share.
fn remove_shared_files(state: &State) {
    let run = Path::new(RUN);
    // Best effort: if the lock is held, another instance is starting and needs them.
    let Ok(Some(_lock)) = lock::try_take(run) else { return };
    up::release_host_network(state);
    if fs::read_dir(run).is_ok_and(|entries| entries.count() == 1) {
        for directory in SHARED_DIRECTORIES {
            let _not_empty = fs::remove_dir(directory);
        }
        let _absent = fs::remove_file(run.join("lock"));
    }
}

/// Stops the Pods of the running container runtimes concurrently.
fn stop_pods(state: &State, runtimes: &[String], faults: &mut Faults) {
    let running = runtimes.iter().filter(|runtime| matches!(faults.note(process::pid(state, runtime)), Some(Some(_))));
    let running: Vec<&String> = running.collect();
    let stopped: Vec<_> = std::thread::scope(|scope| {
        let end = |runtime: &str| cri::remove_pods(&state.run().join(format!("{runtime}.sock")));
        let threads: Vec<_> = running.iter().map(|runtime| scope.spawn(move || end(runtime))).collect();
        threads.into_iter().map(|end| end.join().unwrap_or_else(|_| Err(anyhow!("a panic")))).collect()
    });
    for (runtime, stopped) in running.into_iter().zip(stopped) {
        faults.note(stopped.with_context(|| format!("{runtime} failed to stop its Pods")));
    }
}

/// Removes what the nodes left on the host while the state directory was at `location`. Returns the number of container
/// processes that were still running.
fn clean(state: &State, location: &State, instance: Option<&Instance>, faults: &mut Faults) -> usize {
    // Never the ID in instance.json: in a copy, that is the original's.
    let id = location.id();
    let stopped = faults.note(cgroup::kill(&id, cri::GRACE)).unwrap_or_default();
    let shared = instance.is_some_and(|known| known.id == id && known.nodes.get(&1) == Some(&true));
    if shared || host::has_link(&format!("trireme-{id}")) {
        clean_agents(state, &id, faults);
    }
    faults.note(unmount_below(&[state.root().join("nodes"), location.root().join("nodes"), location.run()]));
    host::remove(&id, faults);
    host::remove_pod_namespaces(&stopped.namespaces, faults);
    cgroup::remove(&id);
    match fs::remove_dir_all(location.run()) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            faults.note::<()>(Err(error).context("run directory"));
        }
        _ => {}
    }
    stopped.processes
}

/// Runs the cleanup of the host-network node's proxy and network agent, since only they know everything that they
/// created. The other nodes' state disappears with their namespaces.
fn clean_agents(state: &State, id: &str, faults: &mut Faults) {
    for (service, arguments) in up::cleanups(state, id) {
        faults.note(multicall::run(service, &arguments));
    }
}

/// Unmounts everything below these directories, the deepest first.
fn unmount_below(directories: &[PathBuf]) -> anyhow::Result<()> {
    let mounts = fs::read_to_string("/proc/self/mounts").context("/proc/self/mounts")?;
    let mut below: Vec<String> = mounts
        .lines()
        .filter_map(|line| line.split(' ').nth(1))
        .map(unescaped)
        .filter(|path| Path::new(path).parent().is_some_and(|parent| directories.iter().any(|d| parent.starts_with(d))))
        .collect();
    below.sort_by_key(|path| std::cmp::Reverse(path.len()));
    for path in below {
        match umount2(path.as_str(), MntFlags::MNT_DETACH) {
            // Already unmounted, by propagation or by systemd at shutdown.
            Err(Errno::EINVAL | Errno::ENOENT) => {}
            result => result.with_context(|| format!("failed to unmount {path}"))?,
        }
    }
    Ok(())
}

/// Unescapes a path from the kernel, which writes spaces, tabs, newlines and backslashes in octal.
fn unescaped(path: &str) -> String {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    escapes.iter().fold(path.to_owned(), |path, (octal, character)| path.replace(octal, character))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_with_a_blank_is_found() {
        assert_eq!(unescaped("/srv/my\\040state/a\\134040"), "/srv/my state/a\\040");
    }
}
