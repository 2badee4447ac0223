//! The summary with which `up` ends.

use std::time::Duration;

use anyhow::Context as _;
use trireme_cluster::ReadinessCheck;
use trireme_lifecycle::converge::Startup;
use trireme_machine::{
    binaries,
    host::network_owner,
    shell::{self, state_dir_flag},
    state::StateDir,
};

use crate::ui::terminal;

/// Prints the processes and the commands to try next.
pub(super) fn print(startup: &Startup, elapsed: Duration) -> anyhow::Result<()> {
    let state = &startup.state;
    let processes = &startup.plan().processes;
    let server = startup.server();
    let network_summary =
        if startup.selection.is_complete { network_owner::summary(&startup.cluster) } else { String::new() };
    let mut lines = vec![format!("\n{:<16} {:>8}  ENDPOINT", "PROCESS", "PID")];
    for process in processes {
        let pid = state.processes().pid(&process.name).map_or_else(|| "-".to_owned(), |pid| pid.to_string());
        let endpoint = browser_url(state, &process.name).unwrap_or_else(|| process.ready.to_string());
        lines.push(format!("{:<16} {pid:>8}  {endpoint}", process.name));
    }
    lines.push(format!(
        "\nReady in {:.1} s. Logs are in {}.",
        elapsed.as_secs_f64(),
        state.processes().log_dir().display()
    ));
    if state.processes().pid("apiserver").is_some() {
        lines.push(format!("The API server is at {server}."));
    }
    lines.extend((!network_summary.is_empty()).then_some(network_summary));
    let binary = std::env::current_exe().context("failed to locate the trireme binary")?;
    let on_path = binaries::find("trireme").and_then(|found| found.canonicalize().ok()).as_ref() == Some(&binary);
    let trireme = if on_path { "trireme".to_owned() } else { shell::quoted(&binary) };
    let flag = state_dir_flag(state);
    lines.extend([
        "\nNext steps:".to_owned(),
        format!("  export KUBECONFIG={}", shell::quoted(&state.kubeconfig())),
        "  kubectl get nodes,pods -A".to_owned(),
        format!("  {trireme} console{flag}"),
        format!("  {trireme} why KIND/NAME"),
        format!("  {trireme} status{flag}"),
        format!("  {trireme} down{flag}"),
    ]);
    if let Some(ReadinessCheck::Socket(path)) = processes.iter().find(|p| p.name == "containerd-1").map(|p| &p.ready) {
        lines.push("\nTo inspect node-1's containers:".to_owned());
        lines.push(format!("  export CONTAINERD_ADDRESS={}\n  ctr -n k8s.io tasks ls", shell::quoted(path)));
    }
    terminal::line(terminal::sanitize(&lines.join("\n")))
}

/// The address of a process that serves a browser. Tables show it instead of the health endpoint.
pub(crate) fn browser_url(state: &StateDir, process: &str) -> Option<String> {
    let port = (process == "console").then(|| state.port(process).ok())??;
    Some(format!("http://127.0.0.1:{port}"))
}
