//! Restores the rules of Pods' host ports. The portmap plugin writes them only when a Pod starts, and a reload of the
//! firewall removes them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use trireme_netlink::Netlink;
use trireme_service::health::Flag;

use crate::agent::conf_file;
use crate::cleanup::CniDirs;
use crate::cni::{self, Verb};
use crate::family::Family;
use crate::plan::Settings;
use crate::system::{self, iptables};
use crate::{Error, routes};

/// The plugin's iptables chain, which has a rule for each Pod.
const CHAIN: &str = "CNI-HOSTPORT-DNAT";
/// The plugin's nftables table, which it uses on a node without iptables.
const TABLE: &str = "cni_hostport";

/// The host ports of one node.
pub(crate) struct HostPorts {
    settings: Settings,
    dirs: CniDirs,
    /// The attachments whose rules the last pass has added, by their record.
    restored: BTreeMap<PathBuf, Value>,
}

impl HostPorts {
    pub(crate) fn new(settings: Settings, dirs: CniDirs) -> Self {
        Self { settings, dirs, restored: BTreeMap::new() }
    }

    /// Syncs every `period`. It never returns.
    pub(crate) async fn run(mut self, period: Duration, ready: Flag) {
        ready.pass();
        loop {
            match self.sync().await {
                Ok(()) => ready.pass(),
                Err(error) => {
                    tracing::error!(%error, "failed to restore host ports");
                    ready.fail(format!("the rules of a hostPort are lost: {error}"));
                }
            }
            tokio::time::sleep(period).await;
        }
    }

    async fn sync(&mut self) -> Result<(), Error> {
        let Some(list) = read_json(&conf_file(&self.dirs.conf_dir, &self.settings)) else { return Ok(()) };
        let attachments = self.attachments()?;

        // The runtime may have been stopping a Pod, and have removed its rules just before they were restored.
        for (record, attachment) in std::mem::take(&mut self.restored) {
            if !attachments.contains_key(&record) {
                self.call_portmap(&list, Verb::Del, &attachment).await?;
            }
        }
        if attachments.is_empty() {
            return Ok(());
        }

        let mut rules = Vec::new();
        for family in Family::ALL {
            rules.push((family, active_rules(family).await));
        }

        let mut outcome = Ok(());
        for (record, attachment) in attachments {
            let id = attachment["containerId"].as_str().unwrap_or_default();
            if rules.iter().all(|(family, rules)| rules.contains(id) || !needs_rules(&attachment, *family)) {
                continue;
            }

            tracing::info!(sandbox = id, "restoring the rules of a Pod's host ports");
            outcome = outcome.and(self.call_portmap(&list, Verb::Add, &attachment).await);
            self.restored.insert(record, attachment);
        }
        outcome
    }

    /// The attachments of this node's Pods that have host ports, by their record.
    fn attachments(&self) -> Result<BTreeMap<PathBuf, Value>, Error> {
        let links = routes::with_netlink(Netlink::links)?;
        let mut attachments = BTreeMap::new();
        for record in cni::records(&self.dirs.results, &self.settings.name) {
            let Some(attachment) = read_json(&record) else { continue };

            // The nodes of a host share the records, and a record outlives a reboot. A Pod's veth does neither.
            let is_attached = cni::interfaces(&attachment)
                .filter(|interface| interface["sandbox"].is_null() && interface["name"] != *self.settings.bridge)
                .any(|interface| links.iter().any(|link| interface["name"] == link.name));
            if is_attached && mappings(&attachment).next().is_some() {
                attachments.insert(record, attachment);
            }
        }
        Ok(attachments)
    }

    async fn call_portmap(&self, list: &Value, verb: Verb, attachment: &Value) -> Result<(), Error> {
        for plugin in list["plugins"].as_array().into_iter().flatten().filter(|plugin| plugin["type"] == "portmap") {
            cni::call(&self.dirs.bin_dir, verb, attachment, &cni::config(list, plugin, attachment)).await?;
        }
        Ok(())
    }
}

/// `None` if the file is absent, or is being written.
fn read_json(file: &Path) -> Option<Value> {
    serde_json::from_slice(&std::fs::read(file).ok()?).ok()
}

fn mappings(attachment: &Value) -> impl Iterator<Item = &Value> {
    attachment["capabilityArgs"]["portMappings"].as_array().into_iter().flatten()
}

/// Whether the Pod has an address of this family, and a host port that is not bound to the other family.
fn needs_rules(attachment: &Value, family: Family) -> bool {
    let mut addresses = attachment["result"]["ips"].as_array().into_iter().flatten();
    // containerd capitalizes the field, unlike CNI's conventions.
    let mut bound = mappings(attachment).map(|port| family_of(&port["HostIP"]).or(family_of(&port["hostIP"])));
    addresses.any(|entry| family_of(&entry["address"]) == Some(family))
        && bound.any(|bound| bound.is_none_or(|bound| bound == family))
}

/// The family of an address, which may have a prefix length.
fn family_of(address: &Value) -> Option<Family> {
    address.as_str()?.split('/').next()?.parse::<IpAddr>().ok().map(Family::of)
}

/// The plugin's rules that packets reach. Their comments have the IDs of the Pods' sandboxes.
async fn active_rules(family: Family) -> String {
    // A node may lack either program, or the kernel this family.
    let nat = system::run(iptables(family), &["-w", "-t", "nat", "-S"], "").await.unwrap_or_default();
    let table = system::list_table(family.nft_keyword(), TABLE).await.ok().flatten().unwrap_or_default();
    reachable_rules(&nat) + &table
}

/// The rules of the plugin's chain in the output of `iptables -t nat -S`, unless a jump to that chain is missing.
fn reachable_rules(nat: &str) -> String {
    for hook in ["-A PREROUTING ", "-A OUTPUT "] {
        if !nat.lines().any(|rule| rule.starts_with(hook) && rule.ends_with(CHAIN)) {
            return String::new();
        }
    }
    nat.lines().filter(|rule| rule.starts_with(&format!("-A {CHAIN} "))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rule_counts_only_while_both_hooks_lead_to_it() {
        let rules = [
            "-A PREROUTING -m addrtype --dst-type LOCAL -j CNI-HOSTPORT-DNAT",
            "-A OUTPUT -m addrtype --dst-type LOCAL -j CNI-HOSTPORT-DNAT",
            "-A CNI-HOSTPORT-DNAT -p tcp -m comment --comment \"id: abc\" -j CNI-DN-1",
        ];
        assert!(reachable_rules(&rules.join("\n")).contains("abc"));
        for lost in rules {
            assert_eq!(reachable_rules(&rules.join("\n").replace(lost, "")), "");
        }
    }

    #[test]
    fn a_port_that_is_bound_to_one_family_needs_no_rules_of_the_other() {
        for (addresses, host_ip, expected) in [
            (&["10.244.0.2/24"][..], "", [true, false]),
            (&["10.244.0.2/24", "fd00::2/64"], "", [true, true]),
            (&["10.244.0.2/24", "fd00::2/64"], "::1", [false, true]),
        ] {
            let ips = Vec::from_iter(addresses.iter().map(|address| json!({"address": address})));
            let attachment = json!({"result": {"ips": ips}, "capabilityArgs": {"portMappings": [{"HostIP": host_ip}]}});
            assert_eq!([Family::Ipv4, Family::Ipv6].map(|family| needs_rules(&attachment, family)), expected);
        }
    }
}
