//! The agent under systemd.
//!
//! An `up` from a shell runs the agent as a transient service. So it outlives the login session, returns if it is killed,
//! and stops the containers at shutdown, whose cgroups systemd does not manage.

use std::{env, fs, os::unix::fs::symlink, path::Path};

use anyhow::Context as _;

use super::run;
use crate::state::StateDir;

/// The properties of the transient service; see also `cli/systemd`.
const PROPERTIES: [&str; 14] = [
    "Type=exec",
    "NotifyAccess=main",
    "After=network.target",
    "Restart=on-failure",
    "RestartSec=1",
    // 1: there is no plan any more. 203: systemd cannot run the binary, as SELinux decides for a home directory.
    "RestartPreventExitStatus=1 203",
    "StartLimitIntervalSec=0",
    "KillMode=process",
    "TimeoutStopSec=300",
    "Delegate=yes",
    "OOMPolicy=continue",
    "TasksMax=infinity",
    "LimitNOFILE=1048576",
    "CollectMode=inactive-or-failed",
];

/// Whether this host runs systemd.
pub fn is_available() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Whether a service would see the same network and files as this process.
pub fn can_run_agent() -> bool {
    let namespace = |pid: &str, kind: &str| fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok();
    is_available()
        && super::is_root()
        && ["net", "mnt"].iter().all(|kind| namespace("self", kind) == namespace("1", kind))
}

/// Starts the agent of a state directory as a transient service.
pub fn start_agent(state: &StateDir, binary: &Path) -> anyhow::Result<()> {
    // systemd mangles special characters in the properties of a transient unit when it reloads.
    let link = state.run_dir().join("state");
    let _absent = fs::remove_file(&link);
    let create = fs::create_dir_all(state.run_dir()).and_then(|()| symlink(state.root(), &link));
    create.with_context(|| link.display().to_string())?;
    let unit = agent_unit(state);
    // It stays loaded for as long as any of its processes runs.
    if run("systemctl", &["start", &unit]).is_ok() {
        return Ok(());
    }
    let mounts = format!("RequiresMountsFor={} {}", unquoted_ancestor(state.root()), unquoted_ancestor(binary));
    let (agent, link) = (format!("{}/libexec/trireme-agent", link.display()), link.display().to_string());
    let mut arguments = vec!["--quiet", "--unit", &unit, "--description=Trireme cluster"];
    arguments.extend(PROPERTIES.into_iter().chain([mounts.as_str()]).flat_map(|property| ["--property", property]));
    run("systemd-run", &[&arguments[..], &["--", &agent, "--state-dir", &link]].concat()).map(drop)
}

/// Stops the transient service, which systemd otherwise keeps restarting if its agent cannot start.
pub fn stop_agent(state: &StateDir) {
    let unit = agent_unit(state);
    // An agent that stops its own cluster would wait for itself.
    if can_run_agent() && own_service().as_ref() != Some(&unit) {
        let _not_loaded = run("systemctl", &["stop", &unit]);
    }
}

fn agent_unit(state: &StateDir) -> String {
    format!("trireme-{}-agent.service", state.id())
}

/// Stops the transient service, and removes its files.
pub fn unregister(state: &StateDir) -> anyhow::Result<()> {
    stop_agent(state);
    let _absent = fs::remove_file(state.run_dir().join("state")).and_then(|()| fs::remove_dir(state.run_dir()));
    Ok(())
}

/// The longest part of a path that needs no quoting.
fn unquoted_ancestor(path: &Path) -> &str {
    path.ancestors().filter_map(Path::to_str).find(|text| needs_no_quoting(text)).unwrap_or("/")
}

/// Whether the text is one word in a unit file as it is.
pub fn needs_no_quoting(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
}

/// Whether systemd is restarting this process's service, rather than stopping it. The signal is the same.
pub fn is_restarting() -> bool {
    let Some(unit) = own_service() else { return false };
    if !is_available() {
        return false;
    }

    let jobs = run("systemctl", &["list-jobs", "--no-legend", "--full", &unit]).unwrap_or_default();
    jobs.lines().any(|job| job.split_whitespace().skip(1).take(2).eq([unit.as_str(), "restart"]))
}

/// The service that this process runs in.
fn own_service() -> Option<String> {
    service_of(&fs::read_to_string("/proc/self/cgroup").ok()?).map(str::to_owned)
}

/// Control processes such as an `ExecStopPost` are in a subgroup.
fn service_of(cgroups: &str) -> Option<&str> {
    cgroups.lines().flat_map(|line| line.rsplit('/')).find(|name| name.ends_with(".service"))
}

/// In an `ExecStopPost`: whether another agent follows, and will adopt what is running.
pub fn will_restart() -> bool {
    let variable = |name| env::var(name).unwrap_or_default();
    let result = variable("SERVICE_RESULT");
    is_crash(&result, &variable("EXIT_STATUS")) || result == "success" && is_restarting()
}

/// A failed start is none: it would fail again.
fn is_crash(result: &str, exit_status: &str) -> bool {
    const PANIC: &str = "101";
    matches!(result, "signal" | "core-dump" | "oom-kill") || result == "exit-code" && exit_status == PANIC
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_are_withheld_from_systemd() {
        assert_eq!(unquoted_ancestor("/absent/it's ${HOME}".as_ref()), "/absent");
    }

    #[test]
    fn the_service_is_found_in_either_cgroup_version() {
        assert_eq!(service_of("0::/system.slice/trireme.service\n"), Some("trireme.service"));
        assert_eq!(service_of("2:freezer:/\n1:name=systemd:/system.slice/a.service\n"), Some("a.service"));
        assert_eq!(service_of("0::/system.slice/a.service/.control\n"), Some("a.service"));
    }

    #[test]
    fn a_crash_differs_from_a_failed_start() {
        assert!(is_crash("signal", "KILL") && is_crash("exit-code", "101"));
        assert!(!is_crash("exit-code", "2") && !is_crash("timeout", "KILL") && !is_crash("success", "0"));
    }
}
