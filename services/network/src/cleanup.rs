//! `--cleanup`: removes a network and its Pods' leftovers.
//!
//! A Pod that the runtime stopped leaves nothing. If the runtime died first, libcni's cached result of each attachment
//! still lists what the plugins created, and they are called to remove it. Every step is attempted, and all are
//! idempotent.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::agent::conf_file;
use crate::cni::{self, Verb, records};
use crate::family::Family;
use crate::plan::Settings;
use crate::system::{NFT, RULE_COMMENT, iptables, run};
use crate::table::Table;
use crate::{Error, policy, routes, vxlan};

/// libcni's cache of results.
pub(crate) const RESULTS: &str = "/var/lib/cni/results";
/// The name of an agent's table, before any instance suffix.
const TABLE: &str = "trireme";

/// The node's CNI directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CniDirs {
    /// CNI configurations.
    pub(crate) conf_dir: PathBuf,
    /// CNI plugins.
    pub(crate) bin_dir: PathBuf,
    /// libcni's cached results of attachments, usually [`RESULTS`].
    pub(crate) results: PathBuf,
}

/// Removes the network from the node.
///
/// # Errors
/// The first step that failed. The other steps still run.
pub(crate) async fn cleanup(settings: &Settings, dirs: &CniDirs) -> Result<(), Error> {
    let mut outcome = Ok(());
    let mut collect_error = |result: Result<(), Error>| match result {
        Err(error) if outcome.is_ok() => outcome = Err(error),
        Err(error) => tracing::error!(%error, "cleanup step failed"),
        Ok(()) => {}
    };
    for record in records(&dirs.results, &settings.name) {
        collect_error(detach(&record, settings, dirs).await);
    }
    collect_error(remove_file(&conf_file(&dirs.conf_dir, settings)));
    collect_error(remove_dir(&settings.ipam_dir.join(&settings.name)));
    collect_error(routes::delete_link(&settings.bridge).map(drop));
    for underlay in Family::ALL {
        collect_error(routes::delete_link(&vxlan::device_name(settings, underlay)).map(drop));
    }
    collect_error(policy::remove_table(settings).await);
    let table = &settings.name;
    collect_error(run(NFT, &["-f", "-"], &format!("add table ip {table}\ndelete table ip {table}\n")).await.map(drop));
    // Only if it exists, since the kernel may lack IPv6.
    collect_error(Table::new("ip6", table).delete().await);
    match other_tables().await {
        // Agents that share a network namespace cannot distinguish their routes and iptables rules, so the last one
        // removes them all.
        Ok(others) if !others.is_empty() => {
            tracing::info!(?others, "keeping routes that other networks on this host use")
        }
        Ok(_) => {
            collect_error(routes::set_direct(&Family::ALL, &BTreeMap::new()).map(drop));
            for family in Family::ALL {
                collect_error(remove_forward_rules(family).await);
            }
            collect_error(remove_host_port_chains().await);
        }
        Err(error) => collect_error(Err(error)),
    }
    outcome
}

/// Lists the tables of other agents.
async fn other_tables() -> Result<Vec<String>, Error> {
    let listing = run(NFT, &["list", "tables"], "").await?;
    let names = listing.lines().filter_map(|line| line.strip_prefix("table ip ").or(line.strip_prefix("table ip6 ")));
    Ok(names.filter(|name| *name == TABLE || name.starts_with("trireme-")).map(str::to_owned).collect())
}

/// Reverts [`crate::system::accept_forwarded_ranges`].
async fn remove_forward_rules(family: Family) -> Result<(), Error> {
    let rules = match run(iptables(family), &["-w", "-S", "FORWARD"], "").await {
        Err(Error::Command { .. }) => return Ok(()),
        // The kernel may lack IPv6.
        Err(_) if family == Family::Ipv6 => return Ok(()),
        rules => rules?,
    };
    let comment = format!("--comment \"{RULE_COMMENT}\"");
    let appended = rules.lines().filter(|line| line.starts_with("-A FORWARD"));
    let rule_numbers: Vec<usize> =
        appended.enumerate().filter(|(_, line)| line.contains(&comment)).map(|(at, _)| at + 1).collect();
    for number in rule_numbers.iter().rev() {
        run(iptables(family), &["-w", "-D", "FORWARD", &number.to_string()], "").await?;
    }
    Ok(())
}

/// Removes the chains that the portmap plugin shares between all networks, once no container has a host port.
async fn remove_host_port_chains() -> Result<(), Error> {
    let mut removed = false;
    for family in Family::ALL {
        let rules = run(iptables(family), &["-w", "-t", "nat", "-S"], "").await.unwrap_or_default();
        for command in host_port_removals(&rules) {
            run(iptables(family), &[&["-w", "-t", "nat"], &command[..]].concat(), "").await?;
            removed = true;
        }
    }
    // portmap's teardown creates this table even for IPv4 Pods.
    let is_empty = |listing: String| listing.trim() == "table ip6 nat {\n}";
    if removed && run(NFT, &["list", "table", "ip6", "nat"], "").await.is_ok_and(is_empty) {
        run(NFT, &["delete", "table", "ip6", "nat"], "").await?;
    }
    Ok(())
}

/// The iptables arguments that remove those chains, given the output of `iptables -t nat -S`.
fn host_port_removals(rules: &str) -> Vec<Vec<&str>> {
    if rules.contains("-N CNI-DN-") {
        return Vec::new();
    }
    // In reverse, so that rules are deleted before their chains.
    let lines = rules.lines().rev().filter(|line| line.contains(" CNI-HOSTPORT-"));
    lines
        .map(|line| {
            let verb = if line.starts_with("-N") { "-X" } else { "-D" };
            // Every second piece is a quoted comment.
            let pieces = line.split('"').zip([false, true].into_iter().cycle());
            let args = pieces.flat_map(|(piece, quoted)| piece.split(move |c| c == ' ' && !quoted));
            std::iter::once(verb).chain(args.filter(|arg| !arg.is_empty()).skip(1)).collect()
        })
        .collect()
}

/// Calls DEL on an attachment's plugins in reverse order, as a runtime does for a Pod whose namespace is gone, and
/// removes its record.
async fn detach(record: &Path, settings: &Settings, dirs: &CniDirs) -> Result<(), Error> {
    let conflist = std::fs::read(conf_file(&dirs.conf_dir, settings)).ok();
    let conflist: Option<Value> = conflist.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let text = std::fs::read(record).map_err(|source| Error::File { path: record.to_owned(), source })?;
    let attachment: Option<Value> = serde_json::from_slice(&text).ok();
    // The plugins need both; without them the record is useless.
    if let (Some(list), Some(attachment)) = (conflist, attachment) {
        for plugin in list["plugins"].as_array().into_iter().flatten().rev() {
            let mut config = cni::config(&list, plugin, &attachment);
            // The directory may have been moved since the configuration was written.
            if let Some(directory) = config.pointer_mut("/ipam/dataDir") {
                *directory = settings.ipam_dir.to_string_lossy().into();
            }
            cni::call(&dirs.bin_dir, Verb::Del, &attachment, &config).await?;
        }
        // containerd attaches every Pod to its own loopback too, and that was removed with the Pod's namespace.
        if let Some(id) = attachment["containerId"].as_str().filter(|id| id.chars().all(|c| c.is_ascii_alphanumeric()))
        {
            remove_file(&dirs.results.join(format!("cni-loopback-{id}-lo")))?;
        }
    }
    remove_file(record)
}

fn remove_file(path: &Path) -> Result<(), Error> {
    ignore_not_found(path, std::fs::remove_file(path))
}

fn remove_dir(path: &Path) -> Result<(), Error> {
    ignore_not_found(path, std::fs::remove_dir_all(path))
}

fn ignore_not_found(path: &Path, result: std::io::Result<()>) -> Result<(), Error> {
    match result {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::File { path: path.to_owned(), source })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_port_chains_are_removed_only_when_unused() {
        let rules =
            "-N CNI-HOSTPORT-MASQ\n-N DOCKER\n-A POSTROUTING -m comment --comment \"a b\" -j CNI-HOSTPORT-MASQ\n";
        let jump = vec!["-D", "POSTROUTING", "-m", "comment", "--comment", "a b", "-j", "CNI-HOSTPORT-MASQ"];
        assert_eq!(host_port_removals(rules), [jump, vec!["-X", "CNI-HOSTPORT-MASQ"]]);
        assert!(host_port_removals(&format!("-N CNI-DN-1\n{rules}")).is_empty());
    }

    #[test]
    fn lists_only_the_records_of_one_network() {
        let dir = tempfile::tempdir().unwrap();
        let id = "0123456789abcdef".repeat(4);
        for name in [format!("trireme-{id}-eth0"), format!("trireme-a1-{id}-eth0"), format!("cni-loopback-{id}-lo")] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let records_of = |network: &str| records(dir.path(), network);
        assert_eq!(records_of("trireme"), [dir.path().join(format!("trireme-{id}-eth0"))]);
        assert_eq!(records_of("trireme-a1"), [dir.path().join(format!("trireme-a1-{id}-eth0"))]);
        assert!(records_of("trireme-a").is_empty());
    }
}
