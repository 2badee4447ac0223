//! Prepares a container to run containers: shared mounts, a delegated cgroup, a stable address, and proxy ARP for Pods.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use nix::mount::{MsFlags, mount};
use trireme_machine::{host, process::POLL_INTERVAL};
use trireme_netlink::Netlink;

/// containerd's default socket, where its clients look for it.
pub(crate) const CONTAINERD_SOCKET: &str = "/run/containerd/containerd.sock";
/// Leads commands in a node's container to that node's directory.
pub(crate) const NODE_DIRECTORY_LINK: &str = "/run/trireme-node";

/// Creates [`NODE_DIRECTORY_LINK`]. A restarted container still has the link to its previous node.
pub(crate) fn link_node_directory(directory: &Path) -> anyhow::Result<()> {
    trireme_machine::state::if_exists(NODE_DIRECTORY_LINK.as_ref(), fs::remove_file)?;
    std::os::unix::fs::symlink(directory, NODE_DIRECTORY_LINK).context(NODE_DIRECTORY_LINK)
}

/// Where cgroups are mounted.
const CGROUP_MOUNT: &str = "/sys/fs/cgroup";
/// How long other processes may take to leave this container's own cgroup.
const DELEGATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes later mounts propagate to the Pods that request it.
pub(crate) fn share_mounts() -> anyhow::Result<()> {
    let none: Option<&str> = None;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SHARED, none).context("cannot share mounts with Pods")
}

/// Mounts the directory `source` at `target`, creating both.
pub(crate) fn bind_mount(source: &Path, target: &Path) -> anyhow::Result<()> {
    for directory in [source, target] {
        fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
    }
    let none: Option<&str> = None;
    mount(Some(source), target, none, MsFlags::MS_BIND, none).with_context(|| format!("failed to mount {target:?}"))
}

/// On cgroup v2, a cgroup with processes cannot enable controllers for its children. This moves the container's own
/// processes into a leaf, so that Pods can be limited.
pub(crate) fn delegate_cgroups() -> anyhow::Result<()> {
    let root = Path::new(CGROUP_MOUNT);
    let is_root = fs::read_to_string("/proc/self/cgroup").is_ok_and(|cgroup| is_unified_root(&cgroup));
    if is_root && root.join("cgroup.controllers").exists() { delegate(root) } else { Ok(()) }
}

/// Whether `/proc/self/cgroup` shows the root of cgroup v2. It has another line for each v1 hierarchy, such as the
/// `net_cls` that VPN clients mount.
fn is_unified_root(cgroups: &str) -> bool {
    cgroups.lines().any(|line| line == "0::/")
}

/// Until the controllers are enabled, new processes such as health checks may enter the cgroup.
fn delegate(root: &Path) -> anyhow::Result<()> {
    let leaf = root.join("init");
    fs::create_dir_all(&leaf).with_context(|| leaf.display().to_string())?;
    let deadline = Instant::now() + DELEGATION_TIMEOUT;
    loop {
        move_processes(root, &leaf)?;
        match enable_controllers(root) {
            Err(error) if error.raw_os_error() == Some(nix::libc::EBUSY) && Instant::now() < deadline => {
                std::thread::sleep(POLL_INTERVAL);
                continue;
            }
            // The kubelet retries for each Pod, controller by controller.
            Err(error) => eprintln!("warning: Pod resource limits may not be enforced: {}: {error}", root.display()),
            Ok(()) => {}
        }
        return Ok(());
    }
}

fn move_processes(from: &Path, to: &Path) -> anyhow::Result<()> {
    let procs =
        fs::read_to_string(from.join("cgroup.procs")).context("failed to list the processes of this container")?;
    // A process listed as 0 is not in this container yet, and cannot be moved from here.
    for pid in procs.lines().filter(|pid| *pid != "0") {
        match fs::write(to.join("cgroup.procs"), pid) {
            // It has exited.
            Err(error) if error.raw_os_error() == Some(nix::libc::ESRCH) => {}
            result => result.with_context(|| format!("cannot move process {pid} to {}", to.display()))?,
        }
    }
    Ok(())
}

/// Enables all of a cgroup's controllers for its children.
fn enable_controllers(cgroup: &Path) -> std::io::Result<()> {
    let controllers = fs::read_to_string(cgroup.join("cgroup.controllers"))?;
    let directives: Vec<String> = controllers.split_whitespace().map(|controller| format!("+{controller}")).collect();
    fs::write(cgroup.join("cgroup.subtree_control"), directives.join(" "))
}

/// Adds the address to the interface on its network, and announces it to the neighbours.
pub(crate) fn assign_address(address: Ipv4Addr) -> anyhow::Result<()> {
    let mut netlink = Netlink::open()?;
    let index = netlink.route_to(address.into())?.link;
    let link = netlink.links()?.into_iter().find(|link| Some(link.index) == index);
    let link = link.with_context(|| format!("no route to {address}"))?;
    // An address that an earlier start added is routed as local.
    if link.name == "lo" {
        return Ok(());
    }
    enable_proxy_arp(&link.name)?;
    netlink.add_address(link.index, IpAddr::V4(address).into())?;
    // Neighbours would otherwise keep the previous holder's MAC address for up to a minute.
    host::run("arping", &["-q", "-c", "1", "-A", "-I", &link.name, &address.to_string()]).map(drop)
}

/// Enables proxy ARP, so that hosts without routes to Pods, such as API servers, reach this node's Pods.
fn enable_proxy_arp(interface: &str) -> anyhow::Result<()> {
    // By default the kernel delays a proxied response by up to 0.8 s.
    let no_delay = (format!("neigh/{interface}/proxy_delay"), "0");
    for (setting, value) in [no_delay, (format!("conf/{interface}/proxy_arp"), "1")] {
        let file = Path::new("/proc/sys/net/ipv4").join(setting);
        fs::write(&file, value).with_context(|| file.display().to_string())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{path::PathBuf, process::Command};

    use super::*;

    /// Where cgroup v2 is mounted, alongside v1 or alone.
    fn unified_mount() -> Option<PathBuf> {
        let candidates = [Path::new(CGROUP_MOUNT).join("unified"), CGROUP_MOUNT.into()];
        candidates.into_iter().find(|mount| mount.join("cgroup.controllers").exists())
    }

    /// Needs root, like everything that involves nodes.
    #[test]
    #[ignore = "needs root and a cgroup v2 mount"]
    fn the_cgroups_of_pods_can_be_limited() {
        let unified = unified_mount().expect("cgroup v2 is not mounted");
        // This controller is available on v2 even if the host's other controllers are on v1.
        let _unsupported = fs::write(unified.join("cgroup.subtree_control"), "+hugetlb");
        let root = unified.join(format!("trireme-test-{}", std::process::id()));
        fs::create_dir(&root).unwrap();
        let mut container = Command::new("sleep").arg("1000").spawn().unwrap();
        fs::write(root.join("cgroup.procs"), container.id().to_string()).unwrap();
        let read = |file: &str| fs::read_to_string(root.join(file)).unwrap();

        delegate(&root).unwrap();
        assert_eq!(read("cgroup.procs"), "");
        assert_eq!(read("init/cgroup.procs").trim(), container.id().to_string());
        assert_eq!(read("cgroup.subtree_control"), read("cgroup.controllers"));

        container.kill().unwrap();
        container.wait().unwrap();
        let deadline = Instant::now() + DELEGATION_TIMEOUT;
        while root.exists() {
            assert!(Instant::now() < deadline);
            let _busy = fs::remove_dir(root.join("init")).and_then(|()| fs::remove_dir(&root));
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    #[test]
    fn the_unified_root_is_found_beside_v1_hierarchies() {
        assert!(is_unified_root("0::/\n") && is_unified_root("1:net_cls:/\n0::/\n"));
        assert!(!is_unified_root("10::/\n1:net_cls:/\n0::/init\n"));
    }
}
