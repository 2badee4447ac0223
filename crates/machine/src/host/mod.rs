//! The host's kernel objects: finds them, and removes a cluster's, whose names contain its ID.

pub mod arp;
pub mod bridge;
pub mod capabilities;
pub mod cgroup;
pub(crate) mod cni;
pub(crate) mod features;
pub(crate) mod firewall;
pub mod network_owner;
pub mod prerequisites;
pub mod resolver;
pub mod rootless;
pub mod routes;
pub mod sysctls;
pub mod systemd;
pub mod virtual_addresses;

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::Path,
    process::Stdio,
};

use anyhow::{anyhow, bail};
use ipnet::IpNet;
use trireme_netlink::{Address, Netlink};

use crate::{binaries, errors::Errors, state::LocalCluster};

/// Whether this process runs as root.
pub fn is_root() -> bool {
    nix::unistd::geteuid().is_root()
}

/// Runs a binary. An error includes its output.
pub fn run(binary: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = binaries::command(binary).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| spawn_error(binary, error))?;
    if !output.status.success() {
        bail!("{binary} {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn spawn_error(binary: &str, error: io::Error) -> anyhow::Error {
    match error.kind() {
        io::ErrorKind::NotFound => anyhow!(binaries::not_installed_message(binary)),
        _ => anyhow!(error).context(format!("cannot run {binary}")),
    }
}

/// The addresses of this host's interfaces.
pub fn addresses() -> io::Result<Vec<Address>> {
    Netlink::open()?.addresses()
}

/// The name of each interface that leads to a network, and its address with the prefix length. Those of the Pods and nodes of
/// any cluster on this host are left out.
pub fn lan_networks() -> Vec<(String, IpNet)> {
    let links = Netlink::open().and_then(|mut netlink| netlink.links()).unwrap_or_default();
    let lan = |Address { link, network, .. }: Address| {
        let name = &links.iter().find(|other| other.index == link)?.name;
        // Tunnels and virtual addresses have no subnet.
        (!is_internal(name) && network.prefix_len() < network.max_prefix_len()).then(|| (name.clone(), network))
    };
    addresses().unwrap_or_default().into_iter().filter_map(lan).collect()
}

/// Whether an interface leads to the Pods or nodes of a cluster.
fn is_internal(interface: &str) -> bool {
    ["trireme", "trb-", "trx", "cni"].iter().any(|prefix| interface.starts_with(prefix))
}

/// Whether one of this host's interfaces has the address.
pub fn has_address(address: Ipv4Addr) -> bool {
    addresses().is_ok_and(|all| all.iter().any(|own| own.network.addr() == address))
}

/// A lasting, routable IPv6 address of the interface that has this address.
pub fn ipv6_beside(address: Ipv4Addr) -> Option<Ipv6Addr> {
    let all = addresses().ok()?;
    let link = all.iter().find(|own| own.network.addr() == address)?.link;
    let candidates = all.iter().filter(|own| own.link == link && own.is_stable);
    let mut routable = candidates.filter_map(|own| match own.network.addr() {
        IpAddr::V6(address) if !address.is_unicast_link_local() => Some(address),
        _ => None,
    });
    // The kernel lists the newest first, and the choice should not change when one is added.
    routable.next_back()
}

/// Whether this network namespace has such an interface (sysfs may show the namespace that mounted it).
pub fn has_link(name: &str) -> bool {
    links().iter().any(|link| link == name)
}

/// Whether there is a network namespace of this name.
pub fn has_netns(name: &str) -> bool {
    Path::new("/run/netns").join(name).exists()
}

/// Disconnects node `n` from the bridge. Its namespace stays for [`bridge::ensure`], because the relay listens in it.
pub fn disconnect_node(cluster: &LocalCluster, n: u8) -> anyhow::Result<()> {
    let veth = veth_name(cluster, n);
    if has_link(&veth) {
        Netlink::open()?.set_up(&veth, false)?;
    }
    Ok(())
}

/// Removes the network namespace of node `n`, and its link to the bridge.
pub fn remove_node(cluster: &LocalCluster, n: u8) -> anyhow::Result<()> {
    let namespace = cluster.namespace(n);
    delete_link(&veth_name(cluster, n))?;
    if has_netns(&namespace) {
        run("ip", &["netns", "del", &namespace])?;
    }
    Ok(())
}

/// Removes every namespace, link and table on this host whose name contains a cluster's ID, including those of its
/// network agent and proxy. Every removal is attempted, and a missing object is not an error.
pub(crate) fn remove(id: &str, errors: &mut Errors) {
    let prefix = format!("trireme-{id}-n");
    for namespace in namespaces().iter().filter(|name| name.starts_with(&prefix)) {
        errors.record(run("ip", &["netns", "del", namespace]).map(drop));
    }
    let has_id = |name: &str| name.split('-').any(|part| part == id);
    for link in links().iter().filter(|name| has_id(name)) {
        errors.record(delete_link(link));
    }
    errors.record(firewall::revoke_forwarding(&format!("trb-{id}")));
    for line in errors.record(run("nft", &["list", "tables"])).unwrap_or_default().lines() {
        if let ["table", family, name] = line.split_whitespace().collect::<Vec<_>>().as_slice()
            && has_id(name)
        {
            errors.record(run("nft", &["delete", "table", family, name]).map(drop));
        }
    }
}

/// Removes the network namespaces with these inodes, in which Pod processes ran. Only those that CNI created are
/// removed.
pub fn remove_pod_netns(inodes: &BTreeSet<u64>, errors: &mut Errors) {
    use std::os::unix::fs::MetadataExt as _;
    for name in namespaces().iter().filter(|name| name.starts_with("cni-")) {
        let inode = std::fs::metadata(Path::new("/run/netns").join(name)).map(|meta| meta.ino());
        if inode.is_ok_and(|inode| inodes.contains(&inode)) {
            errors.record(run("ip", &["netns", "del", name]).map(drop));
        }
    }
}

/// The named network namespaces.
fn namespaces() -> Vec<String> {
    let entries = std::fs::read_dir("/run/netns").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// The interfaces of this network namespace.
fn links() -> Vec<String> {
    let links = Netlink::open().and_then(|mut netlink| netlink.links());
    links.into_iter().flatten().map(|link| link.name).collect()
}

fn delete_link(name: &str) -> anyhow::Result<()> {
    Ok(Netlink::open()?.delete_link(name)?)
}

fn veth_name(cluster: &LocalCluster, n: u8) -> String {
    format!("trv-{}-{n}", cluster.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Needs root, like everything that involves nodes.
    #[test]
    fn only_objects_with_the_cluster_id_are_removed() {
        let id = format!("{:06x}", std::process::id());
        let other = format!("x{id}");
        for link in [format!("trb-{id}"), format!("tri-{other}")] {
            run("ip", &["link", "add", &link, "type", "bridge"]).unwrap();
        }
        run("ip", &["link", "add", &format!("trv-{id}-2"), "type", "veth", "peer", "name", &format!("p-{id}")])
            .unwrap();
        run("ip", &["netns", "add", &format!("trireme-{id}-n2")]).unwrap();
        for table in ["trireme", "kube-proxy", "trn"]
            .map(|prefix| format!("{prefix}-{id}"))
            .iter()
            .chain([&format!("trireme-{other}")])
        {
            run("nft", &["add", "table", "ip", table]).unwrap();
        }
        let mut errors = Errors::default();
        remove(&id, &mut errors);
        errors.into_result().unwrap();
        let remaining = format!("{:?} {:?} {}", links(), namespaces(), run("nft", &["list", "tables"]).unwrap());
        assert!(
            remaining.contains(&format!("tri-{other}")) && remaining.contains(&format!("trireme-{other}")),
            "{remaining}"
        );
        assert!(!remaining.contains(&format!("-{id}")), "{remaining}");
        let mut errors = Errors::default();
        remove(&other, &mut errors);
        remove(&id, &mut errors);
        errors.into_result().unwrap();
    }
}
