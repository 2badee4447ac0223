//! The summary with which `up` ends.

use std::time::Duration;

use trireme_cluster::ReadinessCheck;
use trireme_lifecycle::converge::Startup;
use trireme_machine::{host::network_owner, shell, state::StateDir};

use super::named;
use crate::{
    rootless::{self, ports::Published},
    ui::{state_dir, sudo, terminal},
    version,
};

const WITHOUT_ROOT: &str = "The cluster runs without root, so the PIDs and endpoints above are those in its namespaces.\n\
    The host has no route to the addresses that kubectl shows for Services and Ingresses.\n\
    Node ports and load balancers are on 127.0.0.1 instead, and `status` lists them.";
const SIMULATED: &str = "The nodes are simulated: Pods become Ready, but no container runs and no Service answers.";
const WITHOUT_CONSOLE: &str = "This build has no web console, because it could not download the npm packages. Build again \
    with network access, or with a mirror in NPM_CONFIG_REGISTRY.";

/// Prints the processes and the commands to try next.
pub(super) fn print(startup: &Startup, elapsed: Duration) -> anyhow::Result<()> {
    let state = &startup.state;
    let processes = &startup.plan().processes;
    let server = startup.server();
    let network_summary = match startup.selection.is_complete {
        true if startup.spec.simulated_nodes > 0 => SIMULATED.to_owned(),
        true if state.is_rootless() => WITHOUT_ROOT.to_owned(),
        true => network_owner::summary(&startup.cluster),
        false => String::new(),
    };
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
    lines.extend(rootless::published(state).iter().filter_map(Published::ingress_note));
    if !version::has_console() && startup.selection.has("console") {
        lines.push(WITHOUT_CONSOLE.to_owned());
    }
    lines.extend(next_steps(state, version::has_console())?);
    let runtime = processes.iter().find(|process| process.name == "containerd-1").filter(|_| !state.is_rootless());
    if let Some(ReadinessCheck::Socket(path)) = runtime.map(|runtime| &runtime.ready) {
        let socket = shell::quoted(path);
        lines.push("\nTo inspect node-1's containers:".to_owned());
        lines.push(format!("  {}ctr --address {socket} -n k8s.io tasks ls", sudo::prefix()));
    }
    terminal::line(terminal::sanitize(&lines.join("\n")))?;
    for warning in rootless::warnings(state) {
        eprintln!("\nwarning: {}", terminal::sanitize(&warning));
    }
    if let Some(note) = version::optimization_note() {
        eprintln!("\n{note}");
    }
    Ok(())
}

/// Commands that work for the person who typed this one, also if that was with sudo.
fn next_steps(state: &StateDir, has_console: bool) -> anyhow::Result<Vec<String>> {
    let trireme = sudo::binary_name()?;
    let flag = state_dir::flag(state);
    let sudo = sudo::prefix();
    let is_readable = sudo::invoking_user().is_none() || sudo::is_owner(&state.kubeconfig());
    let select = match is_readable {
        true => format!("  export KUBECONFIG={}", shell::quoted(&state.kubeconfig())),
        false => format!("  sudo --preserve-env=KUBECONFIG {trireme} kubeconfig --merge{flag}"),
    };
    let (mut steps, console_flag) = match named::current_context(state) {
        Some(context) => (vec![format!("kubectl's current context is now {context}.\n\nNext steps:")], String::new()),
        None => (vec!["\nNext steps:".to_owned(), select], shell::state_dir_flag(state)),
    };
    steps.push("  kubectl get nodes,pods -A".to_owned());
    if has_console {
        steps.push(format!("  {trireme} console{console_flag}"));
    }
    steps.extend([
        format!("  {trireme} why"),
        format!("  {sudo}{trireme} status{flag}"),
        format!("  {sudo}{trireme} down{flag}"),
    ]);
    Ok(steps)
}

/// The address of a process that serves a browser. Tables show it instead of the health endpoint.
pub(crate) fn browser_url(state: &StateDir, process: &str) -> Option<String> {
    if process != "console" || !version::has_console() {
        return None;
    }
    Some(format!("http://127.0.0.1:{}", state.port(process).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_console_that_was_built_is_offered() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        for has_console in [false, true] {
            let steps = next_steps(&state, has_console).unwrap();
            assert_eq!(steps.iter().any(|step| step.contains(" console")), has_console, "{steps:?}");
        }
    }
}
