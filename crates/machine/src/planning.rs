//! The I/O around the planner that `up`, `join` and `node` share: gathers the facts about this machine, and writes a
//! plan's files.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, ensure};
use trireme_cluster::{COMPONENTS, Machine, Node, Plan, Role, Spec, service_name};

use crate::{
    binaries,
    host::{cni, features, rootless},
    multicall,
    process::environment,
    state,
};

/// This machine, with every component selected. Creates the links to the services in `root`.
pub fn inspect(role: Role, root: &Path) -> anyhow::Result<Machine> {
    multicall::link(root)?;
    let mut machine = Machine::new(role, root.to_owned());
    machine.binary = multicall::current_binary()?;
    let find = |name: &str| Some((name.to_owned(), binaries::find(name)?));
    machine.installed = ["containerd", "nats-server"].into_iter().filter_map(find).collect();
    machine.cni_plugins = cni_plugins();
    machine.can_lower_oom_score = features::can_lower_oom_score();
    machine.is_rootless = rootless::is_inside();
    machine.selected = COMPONENTS.iter().map(|component| component.name).collect();
    Ok(machine)
}

/// The directory of the CNI plugins. Without them a node can still run host-network Pods; the network agent reports
/// what is missing.
pub(crate) fn cni_plugins() -> PathBuf {
    features::cni_directory().unwrap_or_else(|| features::CNI_DIRECTORIES[0].into())
}

/// Creates the directories of a node's containerd, and finds out which snapshotter works there.
pub fn prepare_runtime(node: &mut Node) -> anyhow::Result<()> {
    let containerd = node.directory.join("containerd");
    for directory in [containerd.as_path()].into_iter().chain(node.socket.parent()) {
        fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
    }
    node.has_overlay = features::supports_overlay(&containerd).context("failed to probe for overlayfs")?;
    if !node.has_overlay {
        crate::notices::warn(format_args!(
            "overlayfs is unavailable in {}; using the slower native snapshotter",
            containerd.display()
        ));
    }
    Ok(())
}

/// Plans the machine with this process's environment, and checks that the services accept the user's flags.
pub fn plan(spec: &Spec, machine: &Machine) -> anyhow::Result<Plan> {
    let mut plan = trireme_cluster::plan(spec, machine)?;
    let mut variables = environment::capture();
    variables.retain(|(name, _)| name != "PATH");
    let first = if machine.is_rootless { format!("{}:", rootless::DIRECTORY) } else { String::new() };
    variables.push(("PATH".to_owned(), first + &binaries::search_path().to_string_lossy()));
    for process in &mut plan.processes {
        process.environment.extend_from_slice(&variables);
    }
    check_flags(&plan, spec, &machine.root).map(|()| plan)
}

/// A service parses its flags as it does for `--help`, so errors are its own. Those without user flags are not run.
fn check_flags(plan: &Plan, spec: &Spec, root: &Path) -> anyhow::Result<()> {
    let has_settings = |name: &str| spec.set.iter().any(|setting| setting.service == service_name(name));
    for process in plan.processes.iter().filter(|p| p.binary.starts_with(root.join("libexec")) && has_settings(&p.name))
    {
        let output =
            binaries::command(&process.binary).args(&process.arguments).arg("--help").stdin(Stdio::null()).output();
        let output = output.with_context(|| format!("cannot run {}", process.binary.display()))?;
        ensure!(output.status.success(), "{}: {}", process.name, String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

/// Writes the plan's files that have changed, and prepares its CNI directories.
pub fn write_files(plan: &Plan) -> anyhow::Result<()> {
    for (path, text) in plan.files.iter().filter(|(path, text)| !fs::read(path).is_ok_and(|old| old == text.as_bytes()))
    {
        path.parent().map_or(Ok(()), fs::create_dir_all).with_context(|| path.display().to_string())?;
        state::write_private(path, text.as_bytes())?;
    }
    plan.cni.iter().try_for_each(cni::prepare)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use trireme_cluster::{Process, ReadinessCheck};

    use super::*;

    #[test]
    fn invalid_flags_are_rejected_with_the_services_error() {
        let directory = tempfile::tempdir().unwrap();
        let binary = directory.path().join("libexec/trireme-controllers");
        fs::create_dir(directory.path().join("libexec")).unwrap();
        fs::write(&binary, "#!/bin/sh\n[ \"$1 $2\" = '--a=1 --help' ] && exit\necho \"no $1\" >&2\nexit 2\n").unwrap();
        fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).unwrap();
        let check = |flag: &str, setting: &str| {
            let (mut plan, mut spec) = (Plan::default(), Spec::default());
            plan.processes.push(Process::new("controllers", &binary, &[flag], ReadinessCheck::Tcp(1)));
            spec.set.push(setting.parse().unwrap());
            check_flags(&plan, &spec, directory.path()).map_err(|error| error.to_string())
        };
        assert_eq!(check("--a=1", "controllers.a=1"), Ok(()));
        assert_eq!(check("--b=1", "controllers.b=1"), Err("controllers: no --b=1".to_owned()));
        assert_eq!(check("--b=1", "scheduler.b=1"), Ok(()), "the default flags are valid");
    }
}
