//! Stops a machine's processes and containers, and removes its network and mounts.
//!
//! It tolerates dead processes and a missing state directory. After an error it continues, and reports all errors at
//! the end.

pub mod cri;
mod shutdown_notice;

use std::{
    fs,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, anyhow};
use nix::{
    errno::Errno,
    mount::{MntFlags, MsFlags, mount, umount2},
};
use trireme_cluster::{CNI_CONFIGURATION, Component, Plan, ReadinessCheck, service_name};

use crate::{
    binaries,
    errors::Errors,
    host::{self, cgroup},
    multicall, planning,
    process::Processes,
    removal::{self, Record},
    state::{LocalCluster, RUN_DIR, StateDir, joined, lock},
};

/// Directories that containerd and the CNI plugins create outside the state directory, children first.
const SHARED_DIRECTORIES: [&str; 3] = ["/run/containerd/runc/k8s.io", "/var/lib/cni/results", "/var/lib/cni"];
/// A killed process closes its sockets shortly before it has exited.
const EXIT_DELAY: Duration = Duration::from_secs(1);

/// Stops the cluster or joined node. Returns the number of processes stopped.
pub fn stop(state: &StateDir) -> anyhow::Result<usize> {
    let (mut errors, processes) = (Errors::default(), state.processes());
    let mut count = processes.running()?.len();
    let former_locations: Vec<StateDir> = processes.former_roots()?.into_iter().map(StateDir::moved_from).collect();
    // After a move containerd cannot find its files; the containers are stopped through their cgroups instead.
    let socket = |runtime: &str| former_locations.is_empty().then(|| state.run_dir().join(format!("{runtime}.sock")));
    let cluster = errors.record(state.cluster()).flatten();
    let has_other_machines = state.is_joined_node()
        || state.join_address_file().exists()
        || cluster.as_ref().is_some_and(|c| c.member.is_some());
    stop_processes(&processes, socket, has_other_machines && former_locations.is_empty(), &mut errors);
    let had_nodes =
        cluster.as_ref().map_or_else(|| binaries::find("nft").is_some(), |cluster| !cluster.nodes.is_empty());
    for location in former_locations.iter().chain([state]) {
        count += errors.record(location.processes().stop_orphans()).unwrap_or_default();
        if host::is_root() {
            if had_nodes && !has_failed_to_start_nodes(state) {
                count += clean_up_nodes(state, location, cluster.as_ref(), &mut errors);
            }
            errors.record(host::sysctls::restore(&location.id()));
            errors.record(host::systemd::unregister(location));
            remove_shared_files(location);
        }
    }
    let kubelet_dir = errors.record(joined::kubelet_dir(state)).flatten();
    errors.record(unmount_below(kubelet_dir.as_slice()));
    errors.into_result().map(|()| count)
}

/// Whether an `up` has recorded nodes where root cannot create any, as releases before 0.1.5 did in an ordinary container.
/// Nothing of them exists then, and every attempt to remove it would fail.
fn has_failed_to_start_nodes(state: &StateDir) -> bool {
    let lacks_capabilities = host::capabilities::lacking_for_nodes().is_ok_and(|lacking| !lacking.is_empty());
    lacks_capabilities
        && !host::has_link(&format!("trb-{}", state.id()))
        && !state.run_dir().join("containerd-1.sock").exists()
}

/// Stops the agent and the services, stage by stage. After the first stage it also stops the Pods of each containerd
/// that has a `socket`, and then containerd. With `sends_notice`, the Pods leave their Services first.
pub fn stop_processes(
    processes: &Processes,
    socket: impl Fn(&str) -> Option<PathBuf>,
    sends_notice: bool,
    errors: &mut Errors,
) {
    let plan = processes.plan().unwrap_or_default();
    errors.record(processes.dismiss_agent());
    errors.record(host::virtual_addresses::release_addresses(&plan.agent));
    let is_running_kubelet = |name: &str| service_name(name) == "kubelet" && processes.pid(name).is_some();
    let kubelets = Vec::from_iter(plan.processes.iter().filter(|process| is_running_kubelet(&process.name)));
    if sends_notice && !kubelets.is_empty() {
        errors.record(processes.stop(&Vec::from_iter(kubelets.iter().map(|kubelet| kubelet.name.clone()))));
        shutdown_notice::send(processes, &plan, &kubelets);
    }
    let names = errors.record(processes.names()).unwrap_or_default();
    // Containers outlive containerd: stop them while it still runs, but after the kubelet, which would restart them.
    let (runtimes, services): (Vec<_>, Vec<_>) = names.into_iter().partition(|n| service_name(n) == "containerd");
    let stage = |name: &String| Component::of(name).map_or(0, |component| component.stop_stage);
    let (clients, mut servers): (Vec<_>, Vec<_>) = services.into_iter().partition(|name| stage(name) == 0);
    errors.record(processes.stop(&clients));
    servers.sort_by_key(stage);
    let stop_servers = || {
        let mut errors = Errors::default();
        for names in servers.chunk_by(|a, b| stage(a) == stage(b)) {
            errors.record(processes.stop(names));
        }
        errors.into_result()
    };
    std::thread::scope(|scope| {
        let servers = scope.spawn(stop_servers);
        stop_pods(processes, &runtimes, socket, errors);
        errors.record(processes.stop(&runtimes));
        for socket in external_runtimes(processes, &plan).filter(|socket| UnixStream::connect(socket).is_ok()) {
            errors.record(cri::remove_pods(socket).context("the container runtime failed to stop its Pods"));
        }
        errors.record(servers.join().unwrap_or_else(|_| Err(anyhow!("the thread panicked"))));
    });
}

/// The sockets of the runtimes that the plan's kubelets use, if it has none of its own. A plan that was copied with the
/// state directory describes the original's kubelets.
fn external_runtimes<'a>(processes: &Processes, plan: &'a Plan) -> impl Iterator<Item = &'a Path> {
    let links = processes.directory().with_file_name("libexec");
    let has_own = plan.processes.iter().any(|process| service_name(&process.name) == "containerd");
    plan.processes.iter().filter_map(move |process| match &process.requires {
        Some(ReadinessCheck::Socket(socket)) if !has_own && process.binary.starts_with(&links) => {
            Some(socket.as_path())
        }
        _ => None,
    })
}

/// Releases the host network and, after the last cluster, removes the files that all clusters share.
fn remove_shared_files(state: &StateDir) {
    let run_dir = Path::new(RUN_DIR);
    // Best effort: if the lock is held, another cluster is starting and needs them.
    let Ok(Some(_lock)) = lock::try_acquire(run_dir) else { return };
    host::network_owner::release_host_network(state);
    if fs::read_dir(run_dir).is_ok_and(|entries| entries.count() == 1) {
        for directory in SHARED_DIRECTORIES {
            let _not_empty = fs::remove_dir(directory);
        }
        let _absent = fs::remove_file(run_dir.join("lock"));
    }
}

/// Stops the Pods of these container runtimes concurrently. The containers of a runtime that is dead, or dies meanwhile,
/// are left to be stopped through their cgroups.
pub fn stop_pods(
    processes: &Processes,
    runtimes: &[String],
    socket: impl Fn(&str) -> Option<PathBuf>,
    errors: &mut Errors,
) {
    let stop = |pid: i32, socket: PathBuf| {
        cri::remove_pods(&socket).or_else(|error| {
            std::thread::sleep(EXIT_DELAY);
            if crate::process::pid::is_running(pid) { Err(error) } else { Ok(()) }
        })
    };
    let running = runtimes.iter().filter_map(|runtime| processes.pid(runtime).zip(socket(runtime)));
    std::thread::scope(|scope| {
        for thread in Vec::from_iter(running.map(|(pid, socket)| scope.spawn(move || stop(pid, socket)))) {
            let stopped = thread.join().unwrap_or_else(|_| Err(anyhow!("the thread panicked")));
            errors.record(stopped.context("containerd failed to stop its Pods"));
        }
    });
}

/// Removes what the nodes left on the host while the state directory was at `location`. Returns the number of container
/// processes that were still running.
fn clean_up_nodes(state: &StateDir, location: &StateDir, cluster: Option<&LocalCluster>, errors: &mut Errors) -> usize {
    // Never the ID in instance.json: in a copy, that is the original's.
    let id = location.id();
    let stopped = errors.record(cgroup::kill(&id, cri::MAX_GRACE_PERIOD)).unwrap_or_default();
    let uses_host_network = cluster.is_some_and(|cluster| cluster.id == id && cluster.nodes.get(&1) == Some(&true));
    if uses_host_network || state.is_joined_node() || host::has_link(&format!("trireme-{id}")) {
        clean_up_agents(state, &id, errors);
    }
    // By number, because the state directory may have been deleted.
    let nodes = [state, location].into_iter().flat_map(|state| (0..=u8::MAX).map(move |n| state.node_dir(n)));
    errors.record(unmount_below(&Vec::from_iter(nodes.flat_map(|node| own_mounts(&node)).chain([location.run_dir()]))));
    host::remove(&id, errors);
    host::remove_pod_netns(&stopped.namespaces, errors);
    cgroup::remove_tree(&id);
    errors.record(removal::remove_or_warn(&Record::run_dir(location)));
    stopped.processes
}

/// Runs the cleanup of the host-network node's proxy and network agent, since only they know everything that they
/// created. The other nodes' state disappears with their namespaces.
fn clean_up_agents(state: &StateDir, id: &str, errors: &mut Errors) {
    let (directory, plugins) = (state.node_dir(1), planning::cni_plugins());
    let had_external_runtime = Path::new(CNI_CONFIGURATION).join(format!("10-trireme-{id}.conflist")).exists();
    let configuration = if had_external_runtime { CNI_CONFIGURATION.into() } else { directory.join("cni") };
    for (service, arguments) in trireme_cluster::cleanup_commands(&directory, [&configuration, &plugins], id) {
        errors.record(multicall::run(service, &arguments));
    }
}

/// The directories of a node below which its services mount. Any other mount there is the operator's, such as a disk for
/// the volumes or the images.
pub fn own_mounts(node_dir: &Path) -> Vec<PathBuf> {
    Vec::from(
        ["kubelet", "containerd/root/tmpmounts", "containerd/overlay-probe"].map(|directory| node_dir.join(directory)),
    )
}

/// Unmounts everything below these directories, the deepest first.
pub fn unmount_below(directories: &[PathBuf]) -> anyhow::Result<()> {
    let mut mount_points = mount_points()?;
    mount_points.retain(|path| {
        Path::new(path).parent().is_some_and(|parent| directories.iter().any(|d| parent.starts_with(d)))
    });
    mount_points.sort_by_key(|path| std::cmp::Reverse(path.len()));
    // A bind mount shares its submounts with its source, where they are the operator's.
    for path in &mount_points {
        let _hidden = mount(None::<&str>, path.as_str(), None::<&str>, MsFlags::MS_PRIVATE, None::<&str>);
    }
    for path in mount_points {
        match umount2(path.as_str(), MntFlags::MNT_DETACH) {
            // Already unmounted, by propagation or by systemd at shutdown.
            Err(Errno::EINVAL | Errno::ENOENT) => {}
            result => result.with_context(|| format!("failed to unmount {path}"))?,
        }
    }
    Ok(())
}

/// Whether anything is mounted at or below this directory.
pub fn has_mounts(directory: &Path) -> anyhow::Result<bool> {
    Ok(mount_points()?.iter().any(|path| Path::new(path).starts_with(directory)))
}

pub(crate) fn mount_points() -> anyhow::Result<Vec<String>> {
    // A thread can have a mount namespace of its own.
    let mounts = fs::read("/proc/thread-self/mounts").context("/proc/thread-self/mounts")?;
    let mounts = String::from_utf8_lossy(&mounts);
    Ok(mounts.lines().filter_map(|line| line.split(' ').nth(1)).map(unescape).collect())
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
