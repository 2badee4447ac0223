//! Checks the prerequisites, and prints a remedy for each missing one.

use std::{collections::BTreeSet, path::Path, process::Stdio};

use anyhow::{Context as _, anyhow, bail};

use super::options::{Component, Options};
use crate::{
    binaries, host,
    node::features,
    process::{self, Process},
    setting::Setting,
    state::{LocalCluster, StateDir},
};

/// The binaries that each component runs on a node. The bus is not required, since API servers fall back to the store's
/// watch.
const REQUIRED_BINARIES: &[(&[Component], &[&str])] = &[
    (&[Component::Containerd], &["containerd", "ctr", "runc"]),
    (&[Component::Kubelet], &["mount", "umount"]),
    (&[Component::Proxy], &["conntrack"]),
    // `up` creates the bridge and the nodes' namespaces, whichever component runs there.
    (NODE_COMPONENTS, &["ip", "nft", "nsenter"]),
];

/// The components that run on every node.
const NODE_COMPONENTS: &[Component] =
    &[Component::Containerd, Component::Kubelet, Component::Proxy, Component::Network, Component::LocalPath];

/// Whether any of the components runs on nodes.
pub(crate) fn any_on_node(components: &BTreeSet<Component>) -> bool {
    NODE_COMPONENTS.iter().any(|component| components.contains(component))
}

/// Checks that this host meets the prerequisites. `nodes` is the resulting number of nodes.
///
/// # Errors
/// Everything that is missing, one item per line.
pub(crate) fn check(components: &BTreeSet<Component>, nodes: usize) -> anyhow::Result<()> {
    if nodes == 0 || !any_on_node(components) {
        return Ok(());
    }
    check_host(components).map_err(|error| anyhow!("{error}\nUse --nodes 0 to start only the control plane."))
}

/// Checks that this host can run a whole node.
pub(crate) fn check_node_prerequisites() -> anyhow::Result<()> {
    check_host(&NODE_COMPONENTS.iter().copied().collect())
}

fn check_host(components: &BTreeSet<Component>) -> anyhow::Result<()> {
    let mut missing =
        missing_prerequisites(components, |name| binaries::find(name).is_some(), features::cni_directory().is_some());
    if !host::is_root() {
        missing.insert(0, "a node needs root privileges; run this command with sudo".to_owned());
    }
    if !missing.is_empty() {
        bail!("cannot start nodes:\n  - {}", missing.join("\n  - "));
    }
    Ok(())
}

fn missing_prerequisites(
    components: &BTreeSet<Component>,
    is_installed: impl Fn(&str) -> bool,
    has_cni: bool,
) -> Vec<String> {
    let needed = REQUIRED_BINARIES
        .iter()
        .filter(|(needed_by, _)| needed_by.iter().any(|component| components.contains(component)))
        .flat_map(|(_, binaries)| *binaries);
    let mut missing: Vec<_> =
        needed.filter(|name| !is_installed(name)).map(|name| binaries::not_installed_message(name)).collect();
    if components.contains(&Component::Network) && !has_cni {
        missing.push(format!(
            "the CNI plugins ({}) are not in $CNI_PATH, {} (package containernetworking-plugins or cni-plugins)",
            features::CNI_PLUGINS.join(", "),
            features::CNI_DIRECTORIES.join(", ")
        ));
    }
    missing
}

/// Host settings under which nodes start but do not fully work. Loads `br_netfilter` to find out whether it exists.
pub(super) fn warnings(cluster: &LocalCluster) -> Vec<String> {
    let mut bridges = Vec::new();
    bridges.extend(cluster.nodes.values().any(|host_network| *host_network).then(|| format!("trireme-{}", cluster.id)));
    bridges.extend(cluster.nodes.values().any(|host_network| !host_network).then(|| cluster.bridge()));
    host_warnings(&bridges)
}

/// Like [`warnings`], for a host with these bridges.
pub(crate) fn host_warnings(bridges: &[String]) -> Vec<String> {
    let mut warnings = Vec::new();
    if !Path::new("/proc/sys/net/bridge").exists() && host::run("modprobe", &["br_netfilter"]).is_err() {
        warnings.push("failed to load br_netfilter; Pods cannot reach Pods on the same node through a Service");
    }
    if Path::new("/sys/kernel/security/apparmor").exists() && !Path::new("/sbin/apparmor_parser").exists() {
        warnings.push("/sbin/apparmor_parser is missing; containers run unconfined and Pods that set a profile fail");
    }
    warnings.into_iter().map(str::to_owned).chain(host::firewall::warning(bridges)).collect()
}

/// Rejects an API server without a store.
///
/// # Errors
/// No store is running, about to be started, or configured.
pub(crate) fn check_store(
    components: &BTreeSet<Component>,
    options: &Options,
    state: Option<&StateDir>,
) -> anyhow::Result<()> {
    let has_external_store =
        options.set.iter().any(|setting| setting.service == "apiserver" && setting.flag == "etcd-servers");
    if !components.contains(&Component::Apiserver) || components.contains(&Component::Store) || has_external_store {
        return Ok(());
    }
    let running = state.map(process::names).transpose()?.unwrap_or_default();
    if let Some(state) = state
        && running.iter().any(|name| name.starts_with("store-") && matches!(process::pid(state, name), Ok(Some(_))))
    {
        return Ok(());
    }
    bail!("the API server needs a running store; use --only store,apiserver")
}

/// Checks that Trireme's binaries are built and that each service accepts the user's flags. The service parses them as
/// it does for `--help`, so errors are its own. Services without user flags are not run.
///
/// # Errors
/// A binary is missing, or a service rejects its flags.
pub(crate) fn check_flags(processes: &[Process], binaries: &Path, settings: &[Setting]) -> anyhow::Result<()> {
    for process in processes.iter().filter(|process| process.binary.starts_with(binaries)) {
        let name = &process.name;
        if !process.binary.is_file() {
            bail!("{} is not built: run `cargo xtask build`", process.binary.display());
        }
        if !settings.iter().any(|setting| setting.service == process::service_name(name)) {
            continue;
        }
        let output =
            binaries::command(&process.binary).args(&process.arguments).arg("--help").stdin(Stdio::null()).output();
        let output = output.with_context(|| format!("cannot run {}", process.binary.display()))?;
        if !output.status.success() {
            bail!("{name}: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;
    use crate::process::ReadinessCheck;
    use crate::up::options::options;

    #[test]
    fn lists_missing_prerequisites_of_selected_components() {
        let is_installed = |name: &str| !matches!(name, "nft" | "conntrack");
        let message = missing_prerequisites(&options(&[]).components(), is_installed, false).join("\n");
        assert!(["nft ", "conntrack ", "/opt/cni/bin"].iter().all(|name| message.contains(name)), "{message}");
        assert!(!message.contains("containerd") && !message.contains("apt"), "{message}");
        assert_eq!(
            missing_prerequisites(&[Component::Containerd].into(), is_installed, false),
            [binaries::not_installed_message("nft")]
        );
    }

    #[test]
    fn an_api_server_without_a_store_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let check = |args: &[&str]| {
            let options = options(args);
            check_store(&options.components(), &options, Some(&state)).map_err(|error| error.to_string())
        };
        assert!(check(&["--only=apiserver"]).unwrap_err().contains("needs a running store"));
        assert!(check(&["--only=apiserver,scheduler"]).is_err());
        for args in [&["--only=store,apiserver"][..], &["--only=scheduler"], &[]] {
            assert_eq!(check(args), Ok(()), "{args:?}");
        }
        assert_eq!(check(&["--only=apiserver", "--set=apiserver.etcd-servers=http://127.0.0.1:2379"]), Ok(()));
    }

    #[test]
    fn invalid_flags_are_rejected_with_the_services_error() {
        let directory = tempfile::tempdir().unwrap();
        let binary = directory.path().join("trireme-controllers");
        let process = |flag: &str| Process {
            name: "controllers".into(),
            binary: binary.clone(),
            arguments: vec![flag.into()],
            environment: vec![],
            namespace: None,
            niceness: 0,
            ready: ReadinessCheck::Tcp(1),
        };
        let check = |flag: &str, args: &[&str]| {
            check_flags(&[process(flag)], directory.path(), &options(args).set).map_err(|error| error.to_string())
        };
        assert!(check("--a=1", &[]).unwrap_err().contains("cargo xtask build"));
        fs::write(&binary, "#!/bin/sh\n[ \"$1 $2\" = '--a=1 --help' ] && exit\necho \"no $1\" >&2\nexit 2\n").unwrap();
        fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).unwrap();
        assert_eq!(check("--a=1", &["--set=controllers.a=1"]), Ok(()));
        assert_eq!(check("--b=1", &["--set=controllers.b=1"]), Err("controllers: no --b=1".to_owned()));
        assert_eq!(check("--b=1", &["--set=scheduler.b=1"]), Ok(()), "the default flags are valid");
    }
}
