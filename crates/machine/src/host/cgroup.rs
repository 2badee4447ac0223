//! Kills the processes in the cgroups of a cluster's nodes, and removes the cgroups.
//!
//! Containers outlive containerd and its shims. Once those have exited, only the cgroup tree shows which cluster owns
//! a process. cgroup v1 has one tree per controller, and v2 a single tree.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::bail;
use nix::sys::signal::Signal;

use crate::process::{POLL_INTERVAL, pid};

/// Where cgroups are mounted.
const MOUNT: &str = "/sys/fs/cgroup";
/// How long processes may take to exit after SIGKILL; the kernel frees their memory first.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);

/// The cgroups of a cluster's nodes, in every hierarchy.
fn roots(id: &str) -> Vec<PathBuf> {
    let mount = Path::new(MOUNT);
    let hierarchies = fs::read_dir(mount).into_iter().flatten().flatten().map(|entry| entry.path());
    // The second is the name of a node's slice under the systemd driver.
    let prefixes = [format!("trireme-{id}-n"), format!("trireme_{id}_n")];
    std::iter::once(mount.to_owned())
        .chain(hierarchies)
        .flat_map(|hierarchy| subdirectories(&hierarchy))
        .filter(|directory| {
            let name = directory.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            prefixes.iter().any(|prefix| name.starts_with(prefix))
        })
        .collect()
}

fn subdirectories(parent: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    entries.filter(|e| e.file_type().is_ok_and(|t| t.is_dir())).map(|e| e.path()).collect()
}

/// Every process in a cgroup and below it.
fn collect_pids(directory: &Path, pids: &mut BTreeSet<i32>) {
    let procs = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
    // A process in a PID namespace that is not visible from here is listed as 0.
    pids.extend(procs.lines().filter_map(|pid| pid.parse::<i32>().ok()).filter(|pid| *pid > 0));
    for child in subdirectories(directory) {
        collect_pids(&child, pids);
    }
}

/// A summary of the stopped processes.
#[derive(Debug, Default)]
pub struct KillSummary {
    /// The number of processes.
    pub processes: usize,
    /// The network namespaces they were in, by inode.
    pub namespaces: BTreeSet<u64>,
}

/// Stops the processes left in the cgroups of a cluster's nodes: SIGTERM, then SIGKILL after `grace`.
///
/// # Errors
/// Some processes could not be stopped.
pub(crate) fn kill(id: &str, grace: Duration) -> anyhow::Result<KillSummary> {
    kill_trees(&roots(id), grace)
}

/// Like [`kill`], for one node.
pub fn kill_node(id: &str, n: u8, grace: Duration) -> anyhow::Result<KillSummary> {
    let mut roots = roots(id);
    roots.retain(|root| {
        root.ends_with(format!("trireme-{id}-n{n}")) || root.ends_with(format!("trireme_{id}_n{n}.slice"))
    });
    kill_trees(&roots, grace)
}

fn kill_trees(roots: &[PathBuf], grace: Duration) -> anyhow::Result<KillSummary> {
    let mut killed = KillSummary::default();
    let mut signaled = BTreeSet::new();
    let kill_at = Instant::now() + grace;
    let deadline = kill_at + KILL_TIMEOUT;
    loop {
        let mut running = BTreeSet::new();
        roots.iter().for_each(|root| collect_pids(root, &mut running));
        running.retain(|pid| pid::is_running(*pid));
        if running.is_empty() {
            killed.processes = signaled.len();
            return Ok(killed);
        }
        if Instant::now() >= deadline {
            bail!("container processes did not exit: {running:?}");
        }
        for pid in &running {
            if let Ok(namespace) = fs::metadata(format!("/proc/{pid}/ns/net")) {
                killed.namespaces.insert(namespace.ino());
            }
        }
        if Instant::now() < kill_at {
            running
                .into_iter()
                .filter(|pid| signaled.insert(*pid))
                .try_for_each(|pid| pid::send(pid, Signal::SIGTERM))?;
            std::thread::sleep(POLL_INTERVAL);
            continue;
        }
        // Freeze them, so that they cannot fork faster than they are killed.
        write_control_file(roots, "freezer.state", "FROZEN");
        write_control_file(roots, "cgroup.kill", "1");
        for pid in running {
            pid::send(pid, Signal::SIGKILL)?;
            signaled.insert(pid);
        }
        write_control_file(roots, "freezer.state", "THAWED");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Writes to a file of those cgroups that have it.
fn write_control_file(roots: &[PathBuf], file: &str, value: &str) {
    for file in roots.iter().map(|root| root.join(file)).filter(|file| file.exists()) {
        // If the write fails, the calling loop continues without it.
        let _ignored = fs::write(file, value);
    }
}

/// Removes the cgroups, the deepest first.
pub(crate) fn remove_tree(id: &str) {
    fn remove_tree(directory: &Path) {
        subdirectories(directory).iter().for_each(|child| remove_tree(child));
        // It is busy or already gone. An empty cgroup disappears at the next boot at the latest.
        let _busy = fs::remove_dir(directory);
    }
    for root in roots(id) {
        if let Some(slice) = root.file_name().and_then(|name| name.to_str()).filter(|name| name.ends_with(".slice")) {
            // Otherwise systemd creates it again. It fails during a shutdown, which removes the slice anyway.
            let _shutting_down = crate::host::run("systemctl", &["stop", "--no-block", slice]);
        }
        remove_tree(&root);
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};

    use super::*;

    /// A hierarchy that a process can be moved into: a v1 controller, or else v2.
    fn hierarchy() -> PathBuf {
        let freezer = Path::new(MOUNT).join("freezer");
        if freezer.is_dir() { freezer } else { MOUNT.into() }
    }

    fn spawn_in_cgroup(name: &str) -> Child {
        let directory = hierarchy().join(name);
        fs::create_dir_all(&directory).unwrap();
        let script = format!("echo $$ > {}/cgroup.procs; while :; do sleep 1000 & wait; done", directory.display());
        Command::new("sh").args(["-c", &script]).spawn().unwrap()
    }

    fn pids_in(name: &str) -> BTreeSet<i32> {
        let mut found = BTreeSet::new();
        collect_pids(&hierarchy().join(name), &mut found);
        found
    }

    /// Needs root, like everything that involves nodes.
    #[test]
    fn only_processes_in_the_clusters_cgroups_are_killed() {
        let id = format!("t{:x}", std::process::id());
        let (cgroup, other) = (format!("trireme-{id}-n1/kubepods/pod1/c"), format!("trireme-x{id}-n1"));
        let (mut container, mut foreign) = (spawn_in_cgroup(&cgroup), spawn_in_cgroup(&other));
        let deadline = Instant::now() + Duration::from_secs(20);
        while pids_in(&cgroup).len() < 2 || pids_in(&other).len() < 2 {
            assert!(Instant::now() < deadline);
            std::thread::sleep(POLL_INTERVAL);
        }
        let reaped = std::thread::spawn(move || container.wait());
        let killed = kill(&id, Duration::ZERO).unwrap();
        assert!(killed.processes >= 2, "{killed:?}");
        assert_eq!(killed.namespaces, [fs::metadata("/proc/self/ns/net").unwrap().ino()].into());
        assert!(pids_in(&cgroup).iter().all(|pid| !pid::is_running(*pid)));
        assert_eq!(foreign.try_wait().unwrap(), None, "another cluster's process must keep running");
        reaped.join().unwrap().unwrap();
        while hierarchy().join(format!("trireme-{id}-n1")).exists() {
            assert!(Instant::now() < deadline);
            remove_tree(&id);
            std::thread::sleep(POLL_INTERVAL);
        }
        let reaped = std::thread::spawn(move || foreign.wait());
        kill(&format!("x{id}"), Duration::from_secs(10)).unwrap();
        reaped.join().unwrap().unwrap();
        while hierarchy().join(&other).exists() {
            assert!(Instant::now() < deadline);
            remove_tree(&format!("x{id}"));
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
