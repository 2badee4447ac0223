//! Transient systemd units of a cluster.
//!
//! `up` moves itself into a scope, which the processes it starts inherit, so they outlive the login session. Containers
//! run in cgroups that systemd does not manage, and would hold up a shutdown until its final timeout. A service that is
//! stopped before the scopes therefore runs `trireme down`.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};

use super::run;
use crate::{
    process::POLL_INTERVAL,
    shell,
    state::{RUN_DIR, StateDir},
};

/// How long systemd may take to move this process into its scope.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Registers the cluster with systemd. Does nothing without systemd or without root.
pub(crate) fn register(state: &StateDir) -> anyhow::Result<()> {
    if !Path::new("/run/systemd/system").is_dir() || !super::is_root() {
        return Ok(());
    }
    let service = service_name(state);
    let binary = std::env::current_exe().context("failed to locate the trireme binary")?;
    write_stop_script(state, &stop_script(state, &binary)).context(RUN_DIR)?;
    if !is_active(&service) {
        let script = stop_script_path(state);
        start_transient_unit(
            &service,
            &[
                &["Description", "s", "Trireme cluster"],
                &["Type", "s", "oneshot"],
                &["RemainAfterExit", "b", "true"],
                &["CollectMode", "s", "inactive-or-failed"],
                &["After", "as", "1", "network.target"],
                &["RequiresMountsFor", "as", "2", unquoted_ancestor(state.root()), unquoted_ancestor(&binary)],
                &["ExecStop", "a(sasb)", "1", "/bin/sh", "2", "/bin/sh", &script.to_string_lossy(), "false"],
            ],
        )?;
    }
    enter_scope(state)
}

/// Removes the service. Scopes disappear with their last process.
pub(crate) fn unregister(state: &StateDir) -> anyhow::Result<()> {
    let (service, script) = (service_name(state), stop_script_path(state));
    // The script deletes itself before it runs `down`, and `down` empties it before it stops the service, so neither
    // waits for the other.
    if !script.exists() {
        return Ok(());
    }
    write_stop_script(state, "").context(RUN_DIR)?;
    if is_active(&service) {
        run("systemctl", &["stop", &service])?;
    }
    fs::remove_file(script).context(RUN_DIR)
}

fn is_active(unit: &str) -> bool {
    run("systemctl", &["is-active", "--quiet", unit]).is_ok()
}

fn service_name(state: &StateDir) -> String {
    format!("trireme-{}.service", state.id())
}

/// The longest part of a path that needs no quoting. systemd mangles special characters in the properties of a
/// transient unit when it reloads.
fn unquoted_ancestor(path: &Path) -> &str {
    let needs_no_quoting = |text: &&str| text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    path.ancestors().filter_map(Path::to_str).find(needs_no_quoting).unwrap_or("/")
}

fn stop_script_path(state: &StateDir) -> PathBuf {
    state.run_dir().with_extension("stop")
}

fn write_stop_script(state: &StateDir, text: &str) -> io::Result<()> {
    fs::create_dir_all(RUN_DIR)?;
    let mut file =
        fs::File::options().create(true).write(true).truncate(true).mode(0o600).open(stop_script_path(state))?;
    file.write_all(text.as_bytes())
}

/// The service's `ExecStop`. If the binary has been removed, it still kills the containers (cgroup v2).
fn stop_script(state: &StateDir, binary: &Path) -> String {
    let [binary, root] = [binary, state.root()].map(shell::quoted);
    let kill = format!("echo 1 | tee /sys/fs/cgroup/trireme[-_]{}[-_]n*/cgroup.kill", state.id());
    format!("rm \"$0\"\n{binary} down --state-dir {root} || {kill}\n")
}

fn enter_scope(state: &StateDir) -> anyhow::Result<()> {
    let scope = format!("trireme-{}-{}.scope", state.id(), jiff::Timestamp::now().as_millisecond());
    start_transient_unit(
        &scope,
        &[
            &["Description", "s", "Trireme processes"],
            &["PIDs", "au", "1", &std::process::id().to_string()],
            // Units stop in reverse order.
            &["Before", "as", "1", &service_name(state)],
            // Implies OOMPolicy=continue, which older versions reject for scopes.
            &["Delegate", "b", "true"],
            &["TasksMax", "t", &u64::MAX.to_string()],
            &["TimeoutStopUSec", "t", "10000000"],
            &["CollectMode", "s", "inactive-or-failed"],
        ],
    )?;
    // The call only queues a job.
    let deadline = Instant::now() + TIMEOUT;
    while !fs::read_to_string("/proc/self/cgroup")?.contains(&scope) {
        ensure!(Instant::now() < deadline, "{scope} did not start within {} s", TIMEOUT.as_secs());
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Starts a transient unit. Each property is a name, a D-Bus signature and a value, in `busctl` syntax.
fn start_transient_unit(unit: &str, properties: &[&[&str]]) -> anyhow::Result<()> {
    let manager = ["org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"];
    let method = ["StartTransientUnit", "ssa(sv)a(sa(sv))", unit, "fail", &properties.len().to_string()];
    run("busctl", &[&["call", "--"][..], &manager, &method, &properties.concat(), &["0"]].concat()).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_are_quoted_for_the_shell_and_withheld_from_systemd() {
        let state = StateDir::deleted(Path::new("/absent/it's ${HOME}")).unwrap();
        let script = stop_script(&state, Path::new("/my bin/trireme"));
        assert!(script.contains(r"'/my bin/trireme' down --state-dir '/absent/it'\''s ${HOME}' ||"), "{script}");
        assert_eq!(unquoted_ancestor(state.root()), "/absent");
    }
}
