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
pub(crate) const COMMENT: &str = "trireme pods";
/// Starts the names of the proxy's iptables chains.
const PROXY_CHAIN_PREFIX: &str = "TRI-";
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
const FILTER_BRIDGED_IPV4: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";
const FILTER_BRIDGED_IPV6: &str = "/proc/sys/net/bridge/bridge-nf-call-ip6tables";

/// A program and the Debian package that has it.
#[derive(Clone, Copy)]
pub(crate) struct Program {
    name: &'static str,
    package: &'static str,
}

pub(crate) const IP: Program = Program { name: "ip", package: "iproute2" };
pub(crate) const BRIDGE: Program = Program { name: "bridge", package: "iproute2" };
pub(crate) const NFT: Program = Program { name: "nft", package: "nftables" };
pub(crate) const IPTABLES: Program = Program { name: "iptables", package: "iptables" };
const MODPROBE: Program = Program { name: "modprobe", package: "kmod" };

/// Replaces a file atomically.
///
/// # Errors
/// When it can't be written.
pub fn write_file(path: &Path, content: &str) -> Result<bool, Error> {
    if std::fs::read_to_string(path).is_ok_and(|present| present == content) {
        return Ok(false);
    }
    let failed = |path: &Path, source| Error::File { path: path.to_owned(), source };
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir).map_err(|source| failed(dir, source))?;
    }
    // The runtime ignores files with this extension.
    let new = PathBuf::from(format!("{}.new", path.display()));
    let write = || -> std::io::Result<()> {
        let mut file = std::fs::File::create(&new)?;
        std::io::Write::write_all(&mut file, content.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&new, path)
    };
    write().map_err(|source| failed(path, source))?;
    Ok(true)
}

/// Enables IP forwarding, and makes the rules apply to bridged packets.
///
/// # Errors
/// A sysctl cannot be set.
pub async fn enable_forwarding() -> Result<bool, Error> {
    let forwarding = switch_on("/proc/sys/net/ipv4/ip_forward")?;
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
    Ok(switch_on(FILTER_BRIDGED_IPV4)? || forwarding)
}

/// Makes the rules apply to all packets between the Pods of this node, which policies depend on.
pub(crate) async fn require_bridge_filtering() -> Result<(), Error> {
    if !load_br_netfilter().await {
        return Err(Error::NoBridgeFiltering);
    }
    switch_on(FILTER_BRIDGED_IPV4)?;
    // A kernel without IPv6 has nothing to filter.
    if Path::new(FILTER_BRIDGED_IPV6).exists() {
        switch_on(FILTER_BRIDGED_IPV6)?;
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

fn switch_on(path: &str) -> Result<bool, Error> {
    let failed = |source| Error::File { path: path.into(), source };
    if std::fs::read_to_string(path).map_err(failed)?.trim() == "1" {
        return Ok(false);
    }
    std::fs::write(path, "1").map_err(failed)?;
    Ok(true)
}

#[derive(Deserialize)]
struct Route {
    dst: String,
    gateway: Option<Ipv4Addr>,
}

/// Makes the agent's routes equal to `wanted`. Another program's route is never replaced; one for a wanted CIDR is an error.
///
/// # Errors
/// A route cannot be listed, added or removed. The remaining routes are still updated.
pub async fn set_routes(wanted: &BTreeMap<Cidr, Ipv4Addr>) -> Result<bool, Error> {
    let listing = run(IP, &["-4", "-json", "route", "show", "proto", ROUTE_PROTOCOL], "").await?;
    let present: Vec<Route> = if listing.trim().is_empty() {
        Vec::new()
    } else {
        serde_json::from_str(&listing)
            .map_err(|error| Error::Failed { command: "ip route show".to_owned(), reason: error.to_string() })?
    };
    let present: BTreeMap<Cidr, Option<Ipv4Addr>> = present
        .into_iter()
        .filter_map(|route| {
            let range = if route.dst.contains('/') { route.dst } else { format!("{}/32", route.dst) };
            Some((range.parse().ok()?, route.gateway))
        })
        .collect();
    let mut changed = false;
    let mut outcome = Ok(());
    for range in present.keys().filter(|range| !wanted.contains_key(*range)) {
        changed = true;
        let range = range.to_string();
        outcome = outcome.and(run(IP, &["route", "delete", &range, "proto", ROUTE_PROTOCOL], "").await.map(drop));
    }
    for (range, via) in wanted.iter().filter(|(range, via)| present.get(*range) != Some(&Some(**via))) {
        changed = true;
        let (is_ours, range, via) = (present.contains_key(range), range.to_string(), via.to_string());
        if is_ours {
            // Not `replace`, which would overwrite another program's route for the same CIDR.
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
/// When nft fails; the table is then as before.
pub async fn set_rules(script: &str) -> Result<(), Error> {
    run(NFT, &["-f", "-"], script).await.map(drop)
}

/// Lists a table of the `ip` family; `None` if it does not exist.
///
/// # Errors
/// When nft can't be run.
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
/// When iptables fails.
pub async fn accept_forwarded(ranges: &[Cidr]) -> Result<bool, Error> {
    let policy = match run(IPTABLES, &["-w", "-S", "FORWARD"], "").await {
        Ok(rules) => rules,
        // Without iptables there is no such chain.
        Err(Error::Command { .. }) => return Ok(false),
        Err(error) => return Err(error),
    };
    let blocking = ["-P FORWARD DROP", "-A FORWARD -j DROP", "-A FORWARD -j REJECT"];
    if !policy.lines().any(|line| blocking.iter().any(|rule| line.starts_with(rule))) {
        return Ok(false);
    }
    // Below the proxy's jumps, which reject connections to Services without endpoints.
    let rules = policy.lines().filter(|line| line.starts_with("-A "));
    let proxy_jumps = (1..).zip(rules).filter(|(_, rule)| rule.contains(&format!("-j {PROXY_CHAIN_PREFIX}")));
    let position = (proxy_jumps.last().map_or(0_usize, |(number, _)| number) + 1).to_string();
    let mut changed = false;
    for range in ranges {
        let range = range.to_string();
        for direction in ["-s", "-d"] {
            let rule = [direction, &range, "-m", "comment", "--comment", COMMENT, "-j", "ACCEPT"];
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
/// When ip fails.
pub async fn mtu_of(address: Ipv4Addr) -> Result<Option<u32>, Error> {
    let listing = run(IP, &["-4", "-json", "address", "show"], "").await?;
    let links: Vec<Link> = serde_json::from_str(&listing)
        .map_err(|error| Error::Failed { command: "ip address show".to_owned(), reason: error.to_string() })?;
    let address = address.to_string();
    let has = |link: &&Link| link.addr_info.iter().any(|info| info.local.as_deref() == Some(&address));
    // The loopback's MTU exceeds that of any real interface.
    Ok(links.iter().find(has).filter(|link| link.ifname != "lo").map(|link| link.mtu))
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
pub(crate) async fn list(program: Program, args: &[&str]) -> Result<Vec<Value>, Error> {
    let listing = run(program, &[&["-json"], args].concat(), "").await?;
    if listing.trim().is_empty() {
        return Ok(Vec::new());
    }
    let command = format!("{} {}", program.name, args.join(" "));
    serde_json::from_str(&listing).map_err(|error| Error::Failed { command, reason: error.to_string() })
}

pub(crate) fn link_exists(name: &str) -> bool {
    let devices = std::fs::read_to_string("/proc/thread-self/net/dev").unwrap_or_default();
    devices.lines().filter_map(|line| line.split_once(':')).any(|(device, _)| device.trim() == name)
}

pub(crate) async fn run(program: Program, args: &[&str], input: &str) -> Result<String, Error> {
    let failed = |reason: String| Error::Failed { command: format!("{} {}", program.name, args.join(" ")), reason };
    let not_run = |source| Error::Command { command: program.name, package: program.package, source };
    let mut child = Command::new(program.name)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(not_run)?;
    if let Some(mut stdin) = child.stdin.take() {
        // A program that fails early closes the pipe, and its output has the reason.
        let _ = stdin.write_all(input.as_bytes()).await;
    }
    let output = tokio::time::timeout(COMMAND_TIMEOUT, child.wait_with_output())
        .await
        .map_err(|_| failed(format!("timed out after {COMMAND_TIMEOUT:?}")))?
        .map_err(not_run)?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        let text = String::from_utf8_lossy(&output.stderr);
        Err(failed(text.lines().take(3).map(str::trim).collect::<Vec<_>>().join(" | ")))
    }
}
