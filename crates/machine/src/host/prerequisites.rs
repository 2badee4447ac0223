//! Checks that a host can run nodes, and names a remedy for each missing prerequisite.

use std::{os::unix::net::UnixStream, path::Path};

use anyhow::{Context as _, ensure};
use trireme_cluster::{COMPONENTS, Component, Replacements, Scope};

use super::{capabilities, features, firewall};
use crate::binaries;

/// The binaries with which the bridge and the nodes' namespaces are created, whichever component runs there.
const NETWORK_TOOLS: [&str; 3] = ["ip", "nft", "nsenter"];
const KERNEL_PROBE: &str = include_str!("kernel-features.sh");

/// Checks that this host can run a whole node.
pub fn check_node(replacements: &Replacements) -> anyhow::Result<()> {
    check(|name| !replacements.replaces(name))
}

/// Checks that an external runtime is running.
pub fn check_runtime(replacements: &Replacements) -> anyhow::Result<()> {
    let Some(socket) = replacements.runtime_socket() else { return Ok(()) };
    UnixStream::connect(socket).map(drop).with_context(|| format!("no container runtime at {}", socket.display()))
}

/// Checks that this host can run the selected components on a node. The error has one missing item per line.
pub fn check(is_selected: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let mut missing = missing_programs(is_selected);
    if !super::is_root() {
        missing.insert(0, "a node needs root privileges; run this command with sudo".to_owned());
    } else {
        let lacking = capabilities::lacking_for_nodes()?;
        if !lacking.is_empty() {
            let lacking = lacking.join(" and ");
            missing.insert(0, format!("root lacks {lacking} here; start this container with --privileged"));
        }
    }
    refuse(&missing)
}

/// Checks that the kernel has what a node needs, once [`check`] has passed. The error has one missing item per line.
pub fn check_kernel(has_nftables_proxy: bool) -> anyhow::Result<()> {
    let mut arguments = vec!["-c", KERNEL_PROBE, "kernel-features.sh"];
    if has_nftables_proxy {
        arguments.push("proxy");
    }
    // Without root, Pods run without limits if no cgroup is delegated.
    if !super::rootless::is_inside() {
        arguments.push("cgroups");
    }

    let missing = super::run("sh", &arguments).context("failed to check the kernel's features")?;
    refuse(&Vec::from_iter(missing.lines().map(str::to_owned)))
}

fn refuse(missing: &[String]) -> anyhow::Result<()> {
    ensure!(missing.is_empty(), "cannot start nodes:\n  - {}", missing.join("\n  - "));
    Ok(())
}

/// One line for each program that the selected components of a node need, and that is not installed.
pub fn missing_programs(is_selected: impl Fn(&str) -> bool) -> Vec<String> {
    missing(is_selected, |name| binaries::find(name).is_some(), features::cni_directory().is_some())
}

fn missing(is_selected: impl Fn(&str) -> bool, is_installed: impl Fn(&str) -> bool, has_cni: bool) -> Vec<String> {
    let runs = |component: &&Component| component.scope == Scope::Node && is_selected(component.name);
    let needed = COMPONENTS.iter().filter(runs).flat_map(|component| component.needs).chain(&NETWORK_TOOLS);
    let mut missing: Vec<_> =
        needed.filter(|name| !is_installed(name)).map(|name| binaries::not_installed_message(name)).collect();
    if is_selected("network") && !has_cni {
        missing.push(format!(
            "the CNI plugins ({}) are not in $CNI_PATH, {} (package containernetworking-plugins or cni-plugins)",
            features::CNI_PLUGINS.join(", "),
            features::CNI_DIRECTORIES.join(", ")
        ));
    }
    missing
}

/// Settings of a host with these bridges under which nodes start but do not fully work. Loads `br_netfilter` to find out
/// whether it exists.
pub fn warnings(bridges: &[String]) -> Vec<String> {
    let mut warnings = Vec::new();
    if !Path::new("/proc/sys/net/bridge").exists() && super::run("modprobe", &["br_netfilter"]).is_err() {
        warnings.push(
            "failed to load br_netfilter, so Pods cannot reach Pods on the same node through a Service; \
             run `sudo modprobe br_netfilter`, and restart the cluster",
        );
    }
    if Path::new("/sys/kernel/security/apparmor").exists() && !Path::new("/sbin/apparmor_parser").exists() {
        warnings.push("/sbin/apparmor_parser is missing; containers run unconfined and Pods that set a profile fail");
    }
    warnings.into_iter().map(str::to_owned).chain(firewall::warning(bridges)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_missing_prerequisites_of_selected_components() {
        let is_installed = |name: &str| !matches!(name, "nft" | "conntrack");
        let message = missing(|_| true, is_installed, false).join("\n");
        assert!(["nft ", "conntrack ", "/opt/cni/bin"].iter().all(|name| message.contains(name)), "{message}");
        assert!(!message.contains("containerd") && !message.contains("apt"), "{message}");
        assert_eq!(missing(|name| name == "containerd", is_installed, false), [binaries::not_installed_message("nft")]);
    }
}
