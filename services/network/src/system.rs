//! Changes the node's files, sysctls and rules. Each function changes only what differs, and returns whether it
//! changed anything.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use ipnet::IpNet;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::Error;
use crate::family::Family;

/// Identifies the agent's iptables rules.
pub(crate) const RULE_COMMENT: &str = "trireme pods";
/// The prefix of the proxy's iptables chain names.
const PROXY_CHAIN_PREFIX: &str = "TRI-";
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
const FILTER_BRIDGED_IPV4: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";
const FILTER_BRIDGED_IPV6: &str = "/proc/sys/net/bridge/bridge-nf-call-ip6tables";
const DISABLE_IPV6: &str = "/proc/sys/net/ipv6/conf/default/disable_ipv6";

/// An external command and the Debian package that provides it.
#[derive(Clone, Copy)]
pub(crate) struct Tool {
    name: &'static str,
    package: &'static str,
}

pub(crate) const NFT: Tool = Tool { name: "nft", package: "nftables" };
const MODPROBE: Tool = Tool { name: "modprobe", package: "kmod" };

pub(crate) fn iptables(family: Family) -> Tool {
    Tool { name: family.select("iptables", "ip6tables"), package: "iptables" }
}

/// Replaces a file atomically.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn write_file(path: &Path, content: &str) -> Result<bool, Error> {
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
pub(crate) async fn enable_family_forwarding(family: Family) -> Result<bool, Error> {
    let forwarding = match family {
        Family::Ipv4 => enable_sysctl("/proc/sys/net/ipv4/ip_forward")?,
        Family::Ipv6 => enable_ipv6_forwarding()?,
    };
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
    Ok(enable_sysctl(family.select(FILTER_BRIDGED_IPV4, FILTER_BRIDGED_IPV6))? || forwarding)
}

pub(crate) fn has_ipv6() -> bool {
    std::fs::read_to_string(DISABLE_IPV6).is_ok_and(|value| value.trim() == "0")
}

/// Keeps the routes that the host has learned from router advertisements.
fn enable_ipv6_forwarding() -> Result<bool, Error> {
    let failed = |reason: String| Error::Failed { command: "enable IPv6 forwarding".to_owned(), reason };
    if !has_ipv6() {
        return Err(failed("IPv6 is disabled on this node; set net.ipv6.conf.default.disable_ipv6 to 0".to_owned()));
    }
    trireme_netlink::enable_ipv6_forwarding().map_err(|error| failed(error.to_string()))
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

/// Runs an nft script as one transaction.
///
/// # Errors
/// nft failed; the table is then unchanged.
pub(crate) async fn set_rules(script: &str) -> Result<(), Error> {
    run(NFT, &["-f", "-"], script).await.map(drop)
}

/// Lists a table; `None` if it does not exist.
pub(crate) async fn list_table(family: &str, table: &str) -> Result<Option<String>, Error> {
    match run(NFT, &["--stateless", "list", "table", family, table], "").await {
        Ok(listing) => Ok(Some(listing)),
        Err(Error::Failed { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Accepts these ranges in iptables' FORWARD chain if that drops by default, as Docker configures it.
pub(crate) async fn accept_forwarded_ranges(family: Family, ranges: &[IpNet]) -> Result<bool, Error> {
    let forward_chain = match run(iptables(family), &["-w", "-S", "FORWARD"], "").await {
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
            if run(iptables(family), &[&["-w", "-C", "FORWARD"], &rule[..]].concat(), "").await.is_err() {
                run(iptables(family), &[&["-w", "-I", "FORWARD", &position], &rule[..]].concat(), "").await?;
                changed = true;
            }
        }
    }
    Ok(changed)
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
