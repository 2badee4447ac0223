//! Maintains the node's VXLAN device, with its routes, neighbours and forwarding entries.
//!
//! A device's MAC address is derived from its node's address, so nodes exchange nothing and nothing is flooded or
//! learned.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde_json::Value;

use crate::Error;
use crate::overlay::{Tunnel, VXLAN_ID, VXLAN_OVERHEAD, VXLAN_PORT};
use crate::plan::Settings;
use crate::system::{self, BRIDGE, IP, Tool, run};

const ETHERNET_MTU: u32 = 1500;
/// The kernel's limit on an interface's name.
const MAX_NAME_LEN: usize = 15;

/// The device's name: `trx`, or `trx-INSTANCE`.
pub(crate) fn device_name(settings: &Settings) -> String {
    settings.name.replacen("trireme", "trx", 1).chars().take(MAX_NAME_LEN).collect()
}

/// The largest packet that fits into the tunnel.
pub(crate) async fn mtu(tunnel: &Tunnel) -> Result<u32, Error> {
    Ok(system::mtu_of(tunnel.endpoint).await?.unwrap_or(ETHERNET_MTU).saturating_sub(VXLAN_OVERHEAD))
}

/// Removes the device, and with it its entries. Returns whether it existed.
pub(crate) async fn remove(device: &str) -> Result<bool, Error> {
    if !system::link_exists(device) {
        return Ok(false);
    }
    run(IP, &["link", "delete", device], "").await.map(|_| true)
}

/// Returns whether anything changed.
pub(crate) async fn apply(device: &str, tunnel: &Tunnel, mtu: u32) -> Result<bool, Error> {
    let created = ensure_device(device, tunnel, mtu).await?;
    let peers = tunnel.peers();

    let desired = peers.iter().map(|peer| (mac(*peer), peer.to_string())).collect();
    let current = list_entries(BRIDGE, &["fdb", "show", "dev", device], "mac", "dst").await?;
    let forwarding =
        diff_commands(&current, &desired, |verb, mac, peer| format!("fdb {verb} {mac} dev {device} dst {peer}"));
    run_batch(BRIDGE, &forwarding).await?;

    let desired = peers.iter().map(|peer| (peer.to_string(), mac(*peer))).collect();
    let current = list_entries(IP, &["-4", "neighbour", "show", "dev", device], "dst", "lladdr").await?;
    let mut commands = diff_commands(&current, &desired, |verb, peer, mac| match verb {
        "add" => format!("neighbour add {peer} dev {device} lladdr {mac} nud permanent"),
        _ => format!("neighbour delete {peer} dev {device}"),
    });
    let desired = tunnel.routes.iter().map(|(range, peer)| (range.to_string(), peer.to_string())).collect();
    let current = list_entries(IP, &["-4", "route", "show", "dev", device], "dst", "gateway").await?;
    commands.extend(diff_commands(&current, &desired, |verb, range, peer| {
        format!("route {verb} {range} via {peer} dev {device} onlink")
    }));
    run_batch(IP, &commands).await?;
    Ok(created || !forwarding.is_empty() || !commands.is_empty())
}

/// Creates the device, or recreates one that differs.
async fn ensure_device(device: &str, tunnel: &Tunnel, mtu: u32) -> Result<bool, Error> {
    let (mac, address) = (mac(tunnel.endpoint), tunnel.address.to_string());
    if system::link_exists(device) {
        let is_current = |link: &Value| {
            let mut addresses = link["addr_info"].as_array().into_iter().flatten();
            let is_up = link["flags"].as_array().is_some_and(|flags| flags.iter().any(|flag| flag == "UP"));
            is_up && link["address"] == *mac && link["mtu"] == mtu && addresses.any(|info| info["local"] == *address)
        };
        if system::list(IP, &["address", "show", "dev", device]).await?.iter().any(is_current) {
            return Ok(false);
        }
        remove(device).await?;
    }
    // Behind one-to-one NAT the endpoint is not a local address, and the kernel chooses the source.
    let is_local = system::mtu_of(tunnel.endpoint).await?.is_some();
    let local = if is_local { format!("local {}", tunnel.endpoint) } else { String::new() };
    let commands = [
        format!(
            "link add {device} address {mac} mtu {mtu} type vxlan id {VXLAN_ID} dstport {VXLAN_PORT} nolearning {local}"
        ),
        format!("address add {address}/32 dev {device}"),
        format!("link set {device} up"),
    ];
    run_batch(IP, &commands).await.map(|()| true)
}

fn mac(address: Ipv4Addr) -> String {
    let [a, b, c, d] = address.octets();
    format!("02:75:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}

/// Lists kernel entries as pairs of two of their fields.
async fn list_entries(tool: Tool, args: &[&str], key: &str, value: &str) -> Result<BTreeMap<String, String>, Error> {
    let text = |entry: &Value, field: &str| entry[field].as_str().unwrap_or_default().to_owned();
    Ok(system::list(tool, args).await?.iter().map(|entry| (text(entry, key), text(entry, value))).collect())
}

/// The `delete` and `add` commands that turn `current` into `desired`.
fn diff_commands(
    current: &BTreeMap<String, String>,
    desired: &BTreeMap<String, String>,
    command: impl Fn(&str, &str, &str) -> String,
) -> Vec<String> {
    let (current, desired): (BTreeSet<_>, BTreeSet<_>) = (current.iter().collect(), desired.iter().collect());
    let deletions = current.difference(&desired).map(|(key, value)| command("delete", key, value));
    deletions.chain(desired.difference(&current).map(|(key, value)| command("add", key, value))).collect()
}

/// Runs all commands, even if one fails.
async fn run_batch(tool: Tool, commands: &[String]) -> Result<(), Error> {
    if commands.is_empty() {
        return Ok(());
    }
    run(tool, &["-force", "-batch", "-"], &(commands.join("\n") + "\n")).await.map(drop)
}
