//! Changes the node's files, sysctls, routes and rules. Each function changes only what differs, and returns whether it
//! changed anything.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use trireme_machinery::cidr::Cidr;

use crate::Error;

/// Identifies the agent's routes. No routing daemon uses this number.
const ROUTE_PROTOCOL: &str = "117";
/// Identifies the agent's iptables rules.
pub(crate) const RULE_COMMENT: &str = "trireme pods";
/// The prefix of the proxy's iptables chain names.
const PROXY_CHAIN_PREFIX: &str = "TRI-";
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
const FILTER_BRIDGED_IPV4: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";
const FILTER_BRIDGED_IPV6: &str = "/proc/sys/net/bridge/bridge-nf-call-ip6tables";

/// An external command and the Debian package that provides it.
#[derive(Clone, Copy)]
pub(crate) struct Tool {
    name: &'static str,
    package: &'static str,
}

pub(crate) const IP: Tool = Tool { name: "ip", package: "iproute2" };
pub(crate) const BRIDGE: Tool = Tool { name: "bridge", package: "iproute2" };
pub(crate) const NFT: Tool = Tool { name: "nft", package: "nftables" };
pub(crate) const IPTABLES: Tool = Tool { name: "iptables", package: "iptables" };
const MODPROBE: Tool = Tool { name: "modprobe", package: "kmod" };

/// Replaces a file atomically.
///
/// # Errors
/// The file cannot be written.
pub fn write_file(path: &Path, content: &str) -> Result<bool, Error> {
    if std::fs::read_to_string(path).is_ok_and(|current| current == content) {
        return Ok(false);
    }
    let file_error = |path: &Path, source| Error::File { path: path.to_owned(), source };
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir).map_err(|source| file_error(dir, source))?;
    }
    // The runtime ignores files with this extension.
    let temp_path = PathBuf::from(format!("{}.new", path.display()));
    let write = || -> std::io::Result<()> {
        let mut file = std::fs::File::create(&temp_path)?;
        std::io::Write::write_all(&mut file, content.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&temp_path, path)
    };
    write().map_err(|source| file_error(path, source))?;
    Ok(true)
}

/// Enables IP forwarding, and makes the rules apply to bridged packets.
///
/// # Errors
/// A sysctl cannot be set.
pub async fn enable_forwarding() -> Result<bool, Error> {
    let forwarding = enable_sysctl("/proc/sys/net/ipv4/ip_forward")?;
    if !load_br_netfilter().await {
        static WARNED: std::sync::Once = std::sync::Once::new();
        WARNED.call_once(|| {
            tracing::warn!(
                "br_netfilter is not loaded, so Pods cannot reach Pods on this node through a Service; \
                 run `modprobe br_netfilter` on the host"
            );
        });
        return Ok(forwarding);
    }
    Ok(enable_sysctl(FILTER_BRIDGED_IPV4)? || forwarding)
}

/// Makes the rules apply to all packets between the Pods of this node, which policies depend on.
pub(crate) async fn require_bridge_filtering() -> Result<(), Error> {
    if !load_br_netfilter().await {
        return Err(Error::NoBridgeFiltering);
    }
    enable_sysctl(FILTER_BRIDGED_IPV4)?;
    // A kernel without IPv6 has nothing to filter.
    if Path::new(FILTER_BRIDGED_IPV6).exists() {
        enable_sysctl(FILTER_BRIDGED_IPV6)?;
    }
    Ok(())
}

/// Returns whether the module is available.
async fn load_br_netfilter() -> bool {
    if !Path::new(FILTER_BRIDGED_IPV4).exists() {
        // A container may lack modprobe; the sysctl shows whether it worked.
        let _ = run(MODPROBE, &["br_netfilter"], "").await;
    }
    Path::new(FILTER_BRIDGED_IPV4).exists()
}

fn enable_sysctl(path: &str) -> Result<bool, Error> {
    let file_error = |source| Error::File { path: path.into(), source };
    if std::fs::read_to_string(path).map_err(file_error)?.trim() == "1" {
        return Ok(false);
    }
    std::fs::write(path, "1").map_err(file_error)?;
    Ok(true)
}

#[derive(Deserialize)]
struct Route {
    dst: String,
    gateway: Option<Ipv4Addr>,
}

/// Makes the agent's routes equal to `desired`. A foreign route is never replaced; one for a desired CIDR is an error.
///
/// # Errors
/// A route cannot be listed, added or removed. The remaining routes are still updated.
pub async fn set_routes(desired: &BTreeMap<Cidr, Ipv4Addr>) -> Result<bool, Error> {
    let listing = run(IP, &["-4", "-json", "route", "show", "proto", ROUTE_PROTOCOL], "").await?;
    let current: Vec<Route> = if listing.trim().is_empty() {
        Vec::new()
    } else {
        serde_json::from_str(&listing)
            .map_err(|error| Error::Failed { command: "ip route show".to_owned(), reason: error.to_string() })?
    };
    let current: BTreeMap<Cidr, Option<Ipv4Addr>> = current
        .into_iter()
        .filter_map(|route| {
            let range = if route.dst.contains('/') { route.dst } else { format!("{}/32", route.dst) };
            Some((range.parse().ok()?, route.gateway))
        })
        .collect();
    let mut changed = false;
    let mut outcome = Ok(());
    for range in current.keys().filter(|range| !desired.contains_key(*range)) {
        changed = true;
        let range = range.to_string();
        outcome = outcome.and(run(IP, &["route", "delete", &range, "proto", ROUTE_PROTOCOL], "").await.map(drop));
    }
    for (range, via) in desired.iter().filter(|(range, via)| current.get(*range) != Some(&Some(**via))) {
        changed = true;
        let (exists, range, via) = (current.contains_key(range), range.to_string(), via.to_string());
        if exists {
            // Not `replace`, which would overwrite a foreign route for the same CIDR.
            outcome = outcome.and(run(IP, &["route", "delete", &range, "proto", ROUTE_PROTOCOL], "").await.map(drop));
        }
        let add = ["route", "add", &range, "via", &via, "proto", ROUTE_PROTOCOL];
        outcome = outcome.and(run(IP, &add, "").await.map(drop));
    }
    outcome.map(|()| changed)
}

/// Runs an nft script as one transaction.
///
/// # Errors
/// nft failed; the table is then unchanged.
pub async fn set_rules(script: &str) -> Result<(), Error> {
    run(NFT, &["-f", "-"], script).await.map(drop)
}

/// Lists a table of the `ip` family; `None` if it does not exist.
///
/// # Errors
/// nft cannot be run.
pub async fn rules(table: &str) -> Result<Option<String>, Error> {
    list_table("ip", table).await
}

pub(crate) async fn list_table(family: &str, table: &str) -> Result<Option<String>, Error> {
    match run(NFT, &["--stateless", "list", "table", family, table], "").await {
        Ok(listing) => Ok(Some(listing)),
        Err(Error::Failed { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Accepts these ranges in iptables' FORWARD chain if that drops by default, as Docker configures it.
///
/// # Errors
/// iptables failed.
pub async fn accept_forwarded(ranges: &[Cidr]) -> Result<bool, Error> {
    let forward_chain = match run(IPTABLES, &["-w", "-S", "FORWARD"], "").await {
        Ok(rules) => rules,
        // Without iptables there is no such chain.
        Err(Error::Command { .. }) => return Ok(false),
        Err(error) => return Err(error),
    };
    let blocking = ["-P FORWARD DROP", "-A FORWARD -j DROP", "-A FORWARD -j REJECT"];
    if !forward_chain.lines().any(|line| blocking.iter().any(|rule| line.starts_with(rule))) {
        return Ok(false);
    }
    // Below the proxy's jumps, which reject connections to Services without endpoints.
    let rules = forward_chain.lines().filter(|line| line.starts_with("-A "));
    let proxy_jumps = (1..).zip(rules).filter(|(_, rule)| rule.contains(&format!("-j {PROXY_CHAIN_PREFIX}")));
    let position = (proxy_jumps.last().map_or(0_usize, |(number, _)| number) + 1).to_string();
    let mut changed = false;
    for range in ranges {
        let range = range.to_string();
        for direction in ["-s", "-d"] {
            let rule = [direction, &range, "-m", "comment", "--comment", RULE_COMMENT, "-j", "ACCEPT"];
            if run(IPTABLES, &[&["-w", "-C", "FORWARD"], &rule[..]].concat(), "").await.is_err() {
                run(IPTABLES, &[&["-w", "-I", "FORWARD", &position], &rule[..]].concat(), "").await?;
                changed = true;
            }
        }
    }
    Ok(changed)
}

#[derive(Deserialize)]
struct Link {
    ifname: String,
    mtu: u32,
    #[serde(default)]
    addr_info: Vec<Address>,
}

#[derive(Deserialize)]
struct Address {
    local: Option<String>,
}

/// The MTU of the interface with this address.
///
/// # Errors
/// `ip` failed.
pub async fn mtu_of(address: Ipv4Addr) -> Result<Option<u32>, Error> {
    let listing = run(IP, &["-4", "-json", "address", "show"], "").await?;
    let links: Vec<Link> = serde_json::from_str(&listing)
        .map_err(|error| Error::Failed { command: "ip address show".to_owned(), reason: error.to_string() })?;
    let address = address.to_string();
    let has_address = |link: &&Link| link.addr_info.iter().any(|info| info.local.as_deref() == Some(&address));
    // The loopback's MTU exceeds that of any real interface.
    Ok(links.iter().find(has_address).filter(|link| link.ifname != "lo").map(|link| link.mtu))
}

/// The subnets that this node reaches without a router.
pub(crate) async fn connected_subnets() -> Result<Vec<Cidr>, Error> {
    let routes = list(IP, &["-4", "route", "show", "scope", "link"]).await?;
    let subnet = |destination: &str| match destination {
        "default" => "0.0.0.0/0".parse().ok(),
        host if !host.contains('/') => format!("{host}/32").parse().ok(),
        range => range.parse().ok(),
    };
    Ok(routes.iter().filter_map(|route| subnet(route["dst"].as_str()?)).collect())
}

/// The entries that an iproute2 command lists.
pub(crate) async fn list(tool: Tool, args: &[&str]) -> Result<Vec<Value>, Error> {
    let listing = run(tool, &[&["-json"], args].concat(), "").await?;
    if listing.trim().is_empty() {
        return Ok(Vec::new());
    }
    let command = format!("{} {}", tool.name, args.join(" "));
    serde_json::from_str(&listing).map_err(|error| Error::Failed { command, reason: error.to_string() })
}

pub(crate) fn link_exists(name: &str) -> bool {
    let devices = std::fs::read_to_string("/proc/thread-self/net/dev").unwrap_or_default();
    devices.lines().filter_map(|line| line.split_once(':')).any(|(device, _)| device.trim() == name)
}

pub(crate) async fn run(tool: Tool, args: &[&str], input: &str) -> Result<String, Error> {
    let failed = |reason: String| Error::Failed { command: format!("{} {}", tool.name, args.join(" ")), reason };
    let spawn_error = |source| Error::Command { command: tool.name, package: tool.package, source };
    let mut child = Command::new(tool.name)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(spawn_error)?;
    if let Some(mut stdin) = child.stdin.take() {
        // A command that fails early closes the pipe, and its output has the reason.
        let _ = stdin.write_all(input.as_bytes()).await;
    }
    let output = tokio::time::timeout(COMMAND_TIMEOUT, child.wait_with_output())
        .await
        .map_err(|_| failed(format!("timed out after {COMMAND_TIMEOUT:?}")))?
        .map_err(spawn_error)?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        let text = String::from_utf8_lossy(&output.stderr);
        Err(failed(text.lines().take(3).map(str::trim).collect::<Vec<_>>().join(" | ")))
    }
}
