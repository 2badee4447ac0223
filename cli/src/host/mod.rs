//! A cluster's kernel objects: a bridge, and a network namespace for each node.
//!
//! They are created idempotently with `ip` and `nft`, and their names contain the cluster's ID.

pub(crate) mod cni;
pub(crate) mod features;
pub(crate) mod firewall;
pub(crate) mod network_owner;
pub(crate) mod node_service;
pub(crate) mod prerequisites;
pub(crate) mod resolver;
pub(crate) mod systemd;

use std::{collections::BTreeSet, io, path::Path, process::Stdio};

use anyhow::{Context as _, anyhow, bail};

use crate::{binaries, errors::Errors, state::LocalCluster};

const ETHERNET_MTU: u32 = 1500;

pub(crate) fn is_root() -> bool {
    nix::unistd::geteuid().is_root()
}

/// Runs a binary. An error includes its output.
pub(crate) fn run(binary: &str, arguments: &[&str]) -> anyhow::Result<String> {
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

/// The IPv4 networks of this host's interfaces, as `ip` prints them.
pub(crate) fn addresses() -> anyhow::Result<String> {
    run("ip", &["-4", "-o", "addr"])
}

/// Whether this network namespace has such an interface (sysfs may show the namespace that mounted it).
pub(crate) fn has_link(name: &str) -> bool {
    links().iter().any(|link| link == name)
}

/// The MTU of the route to the internet, which is lower behind a VPN; at most Ethernet's.
fn uplink_mtu() -> u32 {
    // A lookup of a documentation address, which honors policy routing. Nothing is sent.
    let route = run("ip", &["-o", "route", "get", "203.0.113.1"]).unwrap_or_default();
    let limits = [field(&route, "mtu").and_then(|mtu| mtu.parse().ok()), field(&route, "dev").and_then(link_mtu)];
    limits.into_iter().flatten().fold(ETHERNET_MTU, u32::min)
}

fn link_mtu(link: &str) -> Option<u32> {
    field(&run("ip", &["-o", "link", "show", "dev", link]).ok()?, "mtu")?.parse().ok()
}

/// The word after `name` in the output of `ip`.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.split_whitespace().skip_while(|word| *word != name).nth(1)
}

/// A fixed address for the bridge. Otherwise udev or a new port changes it, and nodes keep sending to the old one.
fn mac_address(cluster: &LocalCluster) -> String {
    let [a, b, c] = cluster.network;
    format!("02:74:{a:02x}:{b:02x}:{c:02x}:01")
}

/// Creates the bridge with the host's address, enables forwarding, and masquerades the nodes' outbound traffic. Traffic
/// within this host keeps its source address, which services use to identify callers.
pub(crate) fn ensure_bridge(cluster: &LocalCluster) -> anyhow::Result<()> {
    let bridge = cluster.bridge();
    if !has_link(&bridge) {
        run("ip", &["link", "add", &bridge, "address", &mac_address(cluster), "type", "bridge"])?;
        // Only for a new bridge: running Pods keep their MTU.
        run("ip", &["link", "set", &bridge, "mtu", &uplink_mtu().to_string()])?;
    }
    run("ip", &["addr", "replace", &format!("{}/24", cluster.host_address()), "dev", &bridge])?;
    run("ip", &["link", "set", &bridge, "up"])?;
    firewall::allow_forwarding(&bridge)?;
    std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").context("failed to enable IPv4 forwarding")?;
    let table = nat_table_name(cluster);
    let [a, b, c] = cluster.network;
    // The last is the bridge of node 1's Pods, when that node uses the host network.
    let within_host = format!("\"{bridge}\", \"lo\", \"trireme-{}\"", cluster.id);
    let rules = format!(
        "table ip {table} {{}}\nflush table ip {table}\ntable ip {table} {{\n\
         chain out {{ type nat hook postrouting priority 100; ip saddr {a}.{b}.{c}.0/24 oifname != {{ {within_host} }} masquerade; }}\n}}\n"
    );
    apply_rules(&rules)
}

/// Whether there is a network namespace of this name.
pub(crate) fn has_netns(name: &str) -> bool {
    Path::new("/run/netns").join(name).exists()
}

/// The network namespace of node `n`, joined to the bridge.
pub(crate) fn ensure_netns(cluster: &LocalCluster, n: u8) -> anyhow::Result<()> {
    let namespace = cluster.namespace(n);
    if !has_netns(&namespace) {
        run("ip", &["netns", "add", &namespace])?;
    }
    let ip_in_netns = |arguments: &[&str]| {
        let mut args = vec!["-n", namespace.as_str()];
        args.extend(arguments);
        run("ip", &args)
    };
    ip_in_netns(&["link", "set", "lo", "up"])?;
    let veth = veth_name(cluster, n);
    if !has_link(&veth) {
        let mtu = link_mtu(&cluster.bridge()).unwrap_or(ETHERNET_MTU).to_string();
        let peer = ["peer", "name", "eth0", "mtu", &mtu, "netns", &namespace];
        run("ip", &[["link", "add", &veth, "mtu", &mtu, "type", "veth"], peer].concat())?;
    }
    run("ip", &["link", "set", &veth, "master", &cluster.bridge(), "up"])?;
    // A connection from this node to a node port of node 1 may be translated to a Pod on this node. With br_netfilter
    // it is then bridged, not routed, and must be able to leave through the port that it came from.
    run("ip", &["link", "set", "dev", &veth, "type", "bridge_slave", "hairpin", "on"])?;
    ip_in_netns(&["addr", "replace", &format!("{}/24", cluster.node_address(n)), "dev", "eth0"])?;
    ip_in_netns(&["link", "set", "eth0", "up"])?;
    ip_in_netns(&["route", "replace", "default", "via", &cluster.host_address().to_string()])?;
    Ok(())
}

/// Disconnects node `n` from the bridge. Its namespace stays for [`ensure_netns`], because the relay listens in it.
pub(crate) fn disconnect_node(cluster: &LocalCluster, n: u8) -> anyhow::Result<()> {
    let veth = veth_name(cluster, n);
    if has_link(&veth) {
        run("ip", &["link", "set", &veth, "down"])?;
    }
    Ok(())
}

/// Removes the network namespace of node `n`, and its link to the bridge.
pub(crate) fn remove_node(cluster: &LocalCluster, n: u8) -> anyhow::Result<()> {
    let (veth, namespace) = (veth_name(cluster, n), cluster.namespace(n));
    if has_link(&veth) {
        run("ip", &["link", "del", &veth])?;
    }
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
        // It may have been deleted with its veth peer.
        let deleted = run("ip", &["link", "del", link]);
        if has_link(link) {
            errors.record(deleted);
        }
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
pub(crate) fn remove_pod_netns(inodes: &BTreeSet<u64>, errors: &mut Errors) {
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
    let devices = std::fs::read_to_string("/proc/net/dev").unwrap_or_default();
    devices.lines().filter_map(|line| line.split_once(':')).map(|(device, _)| device.trim().to_owned()).collect()
}

/// The name of the NAT table. It differs from the network agent's `trireme-<id>` in the same family, which the agent
/// replaces as a whole.
fn nat_table_name(cluster: &LocalCluster) -> String {
    format!("trn-{}", cluster.id)
}

fn veth_name(cluster: &LocalCluster, n: u8) -> String {
    format!("trv-{}-{n}", cluster.id)
}

/// Applies the rules in one nft transaction.
fn apply_rules(rules: &str) -> anyhow::Result<()> {
    use std::io::Write as _;
    let mut nft = binaries::command("nft")
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| spawn_error("nft", error))?;
    if let Some(mut input) = nft.stdin.take() {
        input.write_all(rules.as_bytes()).context("nft")?;
    }
    let output = nft.wait_with_output().context("nft")?;
    if !output.status.success() {
        bail!("nft: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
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
