//! Creates the network of a host's nodes, idempotently: a bridge, and a network namespace for each node.
//!
//! It always has IPv4, over which the nodes reach the control plane. It also has IPv6 if the cluster does.

use std::{
    fs::{self, File},
    net::{IpAddr, Ipv4Addr},
    path::Path,
    process::Stdio,
};

use anyhow::{Context as _, bail, ensure};
use ipnet::IpNet;
use trireme_cluster::spec::{Network, bridge_ipv6};
use trireme_netlink::{Link, Netlink, Route};

use super::{firewall, has_netns, run, spawn_error, veth_name};
use crate::{
    binaries,
    state::{LocalCluster, StateDir},
};

const ETHERNET_MTU: u32 = 1500;

/// Creates the bridge, and connects the nodes that have their own network namespace.
pub fn ensure(cluster: &LocalCluster, network: &Network) -> anyhow::Result<()> {
    ensure!(
        !network.has_ipv6()
            || fs::read_to_string("/proc/sys/net/ipv6/conf/default/disable_ipv6")
                .is_ok_and(|value| value.trim() == "0"),
        "the cluster has IPv6, but IPv6 is disabled on this host (net.ipv6.conf.default.disable_ipv6)"
    );
    let mut netlink = Netlink::open()?;
    let bridge = ensure_bridge(&mut netlink, cluster)?;
    for address in addresses(cluster.host_address(), network) {
        netlink.add_address(bridge.index, address)?;
        forward(cluster, address.trunc())?;
    }
    if cluster.nodes.get(&1) == Some(&true) {
        // A connection needs a route before the proxy's rules translate it, and many hosts have no IPv6 default route.
        let [_, services] = network.ranges()?;
        for range in services.iter().filter(|range| range.addr().is_ipv6()) {
            netlink.replace_route(&Route::new(range, []).with_link(bridge.index))?;
        }
    }
    let mut isolated = cluster.nodes.iter().filter(|(_, host_network)| !**host_network);
    isolated.try_for_each(|(n, _)| ensure_node(&mut netlink, &bridge, cluster, *n, network))
}

/// Whether the bridge exists without the rules that [`ensure`] has added for it.
pub(crate) fn lacks_rules(state: &StateDir) -> anyhow::Result<bool> {
    let Some((cluster, ranges)) = forwarded_ranges(state)? else { return Ok(false) };
    Ok(ranges.iter().any(|range| {
        let [family, iptables] = if range.addr().is_ipv4() { ["ip", "iptables"] } else { ["ip6", "ip6tables"] };
        let table = run("nft", &["list", "table", family, &format!("trn-{}", cluster.id)]).unwrap_or_default();
        !table.contains("masquerade") || firewall::blocks_forwarding(iptables, &cluster.bridge())
    }))
}

pub(crate) fn restore_rules(state: &StateDir) -> anyhow::Result<()> {
    let Some((cluster, ranges)) = forwarded_ranges(state)? else { return Ok(()) };
    ranges.into_iter().try_for_each(|range| forward(&cluster, range))
}

/// The ranges of the bridge, if there is one. A copy of a state directory has none, whatever it records.
fn forwarded_ranges(state: &StateDir) -> anyhow::Result<Option<(LocalCluster, Vec<IpNet>)>> {
    let cluster = state.cluster()?.filter(|cluster| cluster.id == state.id() && super::has_link(&cluster.bridge()));
    let Some((cluster, spec)) = cluster.zip(state.spec()?) else { return Ok(None) };
    let ranges = addresses(cluster.host_address(), &spec.network).map(|address| address.trunc()).collect();
    Ok(Some((cluster, ranges)))
}

/// An address on the bridge, and its IPv6 counterpart if the cluster has that family.
fn addresses(address: Ipv4Addr, network: &Network) -> impl Iterator<Item = IpNet> {
    let ipv6 = network.has_ipv6().then(|| IpNet::new_assert(bridge_ipv6(address).into(), 64));
    std::iter::once(IpNet::new_assert(address.into(), 24)).chain(ipv6)
}

fn ensure_bridge(netlink: &mut Netlink, cluster: &LocalCluster) -> anyhow::Result<Link> {
    let name = cluster.bridge();
    // An existing bridge keeps its MTU, as running Pods do.
    if netlink.find_link(&name)?.is_none() {
        // Without a fixed address udev or a new port changes it, and nodes keep sending to the old one.
        let ([a, b, c], mtu) = (cluster.network, uplink_mtu(netlink));
        netlink.add_bridge(&name, [0x02, 0x74, a, b, c, 0x01], mtu)?;
    }
    netlink.set_up(&name, true)?;
    Ok(netlink.link(&name)?)
}

/// The MTU of the route to the internet, which is lower behind a VPN; at most Ethernet's.
fn uplink_mtu(netlink: &mut Netlink) -> u32 {
    // A lookup of a documentation address, which honors policy routing.
    let Ok(route) = netlink.route_to([203, 0, 113, 1].into()) else { return ETHERNET_MTU };
    let link = netlink.links().into_iter().flatten().find(|link| Some(link.index) == route.link);
    [route.mtu, link.map(|link| link.mtu)].into_iter().flatten().fold(ETHERNET_MTU, u32::min)
}

/// Enables forwarding, and masquerades the nodes' outbound traffic. Traffic within this host keeps its source address,
/// which services use to identify callers.
fn forward(cluster: &LocalCluster, nodes: IpNet) -> anyhow::Result<()> {
    let (bridge, id) = (cluster.bridge(), &cluster.id);
    let family = if nodes.addr().is_ipv4() {
        firewall::allow_forwarding("iptables", &bridge)?;
        fs::write("/proc/sys/net/ipv4/ip_forward", "1").context("failed to enable IPv4 forwarding")?;
        "ip"
    } else {
        firewall::allow_forwarding("ip6tables", &bridge)?;
        trireme_netlink::enable_ipv6_forwarding()?;
        "ip6"
    };
    // It differs from the network agent's `trireme-<id>`, which the agent replaces as a whole.
    let table = format!("table {family} trn-{id}");
    // The last is the bridge of node 1's Pods, when that node uses the host network.
    let within_host = format!("\"{bridge}\", \"lo\", \"trireme-{id}\"");
    let rule = format!("{family} saddr {nodes} oifname != {{ {within_host} }} masquerade");
    apply_rules(&format!(
        "{table} {{}}\nflush {table}\n{table} {{\nchain out {{ type nat hook postrouting priority 100; {rule}; }}\n}}\n"
    ))
}

fn ensure_node(
    host: &mut Netlink,
    bridge: &Link,
    cluster: &LocalCluster,
    n: u8,
    network: &Network,
) -> anyhow::Result<()> {
    let (namespace, veth) = (cluster.namespace(n), veth_name(cluster, n));
    if !has_netns(&namespace) {
        run("ip", &["netns", "add", &namespace])?;
    }
    let path = Path::new("/run/netns").join(&namespace);
    if host.find_link(&veth)?.is_none() {
        host.add_veth(&veth, "eth0", &File::open(&path).context(namespace)?, bridge.mtu)?;
    }
    // A connection from this node to a node port of node 1 may be translated to a Pod on this node. With br_netfilter
    // it is then bridged, not routed, and needs the hairpin mode that this sets.
    host.attach(&veth, bridge)?;
    host.set_up(&veth, true)?;
    let mut node = Netlink::open_in(&path)?;
    ["lo", "eth0"].into_iter().try_for_each(|name| node.set_up(name, true))?;
    let link = node.link("eth0")?.index;
    for (address, gateway) in
        addresses(cluster.node_address(n), network).zip(addresses(cluster.host_address(), network))
    {
        let gateway: IpAddr = gateway.addr();
        node.add_address(link, address)?;
        node.replace_route(&Route::new(IpNet::new_assert(gateway, 0).trunc(), [gateway]))?;
    }
    Ok(())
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
