//! Checks the prerequisites, and prints a remedy for each missing one.

use std::{collections::BTreeSet, path::Path, process::Stdio};

use anyhow::{Context as _, anyhow, bail};

use super::options::{Options, Part};
use crate::{
    host,
    node::features,
    process::{self, Process},
    program,
    setting::Setting,
    state::{Instance, State},
};

/// The binaries that each part runs on a node. The bus is not required, since API servers fall back to the store's
/// watch.
const PROGRAMS: &[(&[Part], &[&str])] = &[
    (&[Part::Containerd], &["containerd", "ctr", "runc"]),
    (&[Part::Kubelet], &["mount", "umount"]),
    (&[Part::Proxy], &["conntrack"]),
    // `up` creates the bridge and the nodes' namespaces, whichever part runs there.
    (ON_NODE, &["ip", "nft", "nsenter"]),
];

/// The parts that run on every node.
const ON_NODE: &[Part] = &[Part::Containerd, Part::Kubelet, Part::Proxy, Part::Network, Part::LocalPath];

/// Whether one of the parts runs on nodes.
pub(crate) fn on_node(parts: &BTreeSet<Part>) -> bool {
    ON_NODE.iter().any(|part| parts.contains(part))
}

/// Checks that this host meets the prerequisites. `nodes` is the resulting number of nodes.
///
/// # Errors
/// Everything that is missing, one item per line.
pub(crate) fn check(parts: &BTreeSet<Part>, nodes: usize) -> anyhow::Result<()> {
    if nodes == 0 || !on_node(parts) {
        return Ok(());
    }
    check_host(parts).map_err(|error| anyhow!("{error}\nUse --nodes 0 to start only the control plane."))
}

/// Checks that this host can run a whole node.
pub(crate) fn check_node_prerequisites() -> anyhow::Result<()> {
    check_host(&ON_NODE.iter().copied().collect())
}

fn check_host(parts: &BTreeSet<Part>) -> anyhow::Result<()> {
    let mut missing = missing(parts, |name| program::find(name).is_some(), features::cni_directory().is_some());
    if !host::is_root() {
        missing.insert(0, "a node needs root privileges; run this command with sudo".to_owned());
    }
    if !missing.is_empty() {
        bail!("cannot start nodes:\n  - {}", missing.join("\n  - "));
    }
    Ok(())
}

fn missing(parts: &BTreeSet<Part>, is_installed: impl Fn(&str) -> bool, has_cni: bool) -> Vec<String> {
    let needed = PROGRAMS.iter().filter(|(of, _)| of.iter().any(|part| parts.contains(part))).flat_map(|(_, all)| *all);
    let mut missing: Vec<_> = needed.filter(|name| !is_installed(name)).map(|name| program::missing(name)).collect();
    if parts.contains(&Part::Network) && !has_cni {
        missing.push(format!(
            "the CNI plugins ({}) are not in $CNI_PATH, {} (package containernetworking-plugins or cni-plugins)",
            features::CNI_PLUGINS.join(", "),
            features::CNI_DIRECTORIES.join(", ")
        ));
    }
    missing
}

/// Host settings under which nodes start but do not fully work. Loads `br_netfilter` to find out whether it exists.
pub(super) fn warnings(instance: &Instance) -> Vec<String> {
    let mut bridges = Vec::new();
    bridges.extend(instance.nodes.values().any(|shares| *shares).then(|| format!("trireme-{}", instance.id)));
    bridges.extend(instance.nodes.values().any(|shares| !shares).then(|| instance.bridge()));
    host_warnings(&bridges)
}

/// The same for a host with these bridges.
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
pub(crate) fn store(parts: &BTreeSet<Part>, options: &Options, state: Option<&State>) -> anyhow::Result<()> {
    let other = options.set.iter().any(|set| set.service == "apiserver" && set.flag == "etcd-servers");
    if !parts.contains(&Part::Apiserver) || parts.contains(&Part::Store) || other {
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
/// One line, or the service's output.
pub(crate) fn flags(processes: &[Process], binaries: &Path, settings: &[Setting]) -> anyhow::Result<()> {
    for process in processes.iter().filter(|process| process.program.starts_with(binaries)) {
        let name = &process.name;
        if !process.program.is_file() {
            bail!("{} is not built: run `cargo xtask build`", process.program.display());
        }
        if !settings.iter().any(|set| set.service == process::service(name)) {
            continue;
        }
        let read =
            program::command(&process.program).args(&process.arguments).arg("--help").stdin(Stdio::null()).output();
        let read = read.with_context(|| format!("cannot run {}", process.program.display()))?;
        if !read.status.success() {
            bail!("{name}: {}", String::from_utf8_lossy(&read.stderr).trim());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;
    use crate::process::Ready;
    use crate::up::options::options;

    #[test]
    fn everything_missing_is_listed_but_only_for_the_chosen_parts() {
        let is_installed = |name: &str| !matches!(name, "nft" | "conntrack");
        let all = missing(&options(&[]).parts(), is_installed, false).join("\n");
        assert!(["nft ", "conntrack ", "/opt/cni/bin"].iter().all(|name| all.contains(name)), "{all}");
        assert!(!all.contains("containerd") && !all.contains("apt"), "{all}");
        assert_eq!(missing(&[Part::Containerd].into(), is_installed, false), [program::missing("nft")]);
    }

    #[test]
    fn an_api_server_without_a_store_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let state = State::open(directory.path()).unwrap();
        let check = |line: &[&str]| {
            let options = options(line);
            store(&options.parts(), &options, Some(&state)).map_err(|error| error.to_string())
        };
        assert!(check(&["--only=apiserver"]).unwrap_err().contains("needs a running store"));
        assert!(check(&["--only=apiserver,scheduler"]).is_err());
        for line in [&["--only=store,apiserver"][..], &["--only=scheduler"], &[]] {
            assert_eq!(check(line), Ok(()), "{line:?}");
        }
        assert_eq!(check(&["--only=apiserver", "--set=apiserver.etcd-servers=http://127.0.0.1:2379"]), Ok(()));
    }

    #[test]
    fn invalid_flags_are_rejected_with_the_services_error() {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("trireme-controllers");
        let process = |flag: &str| Process {
            name: "controllers".into(),
            program: program.clone(),
            arguments: vec![flag.into()],
            environment: vec![],
            namespace: None,
            niceness: 0,
            ready: Ready::Tcp(1),
        };
        let check = |flag: &str, line: &[&str]| {
            flags(&[process(flag)], directory.path(), &options(line).set).map_err(|error| error.to_string())
        };
        assert!(check("--a=1", &[]).unwrap_err().contains("cargo xtask build"));
        fs::write(&program, "#!/bin/sh\n[ \"$1 $2\" = '--a=1 --help' ] && exit\necho \"no $1\" >&2\nexit 2\n").unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        assert_eq!(check("--a=1", &["--set=controllers.a=1"]), Ok(()));
        assert_eq!(check("--b=1", &["--set=controllers.b=1"]), Err("controllers: no --b=1".to_owned()));
        assert_eq!(check("--b=1", &["--set=scheduler.b=1"]), Ok(()), "the default flags are valid");
    }
}
