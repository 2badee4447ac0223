//! The systemd service of a joined machine.

use std::{fs, path::Path};

use anyhow::{Context as _, ensure};
use trireme_machine::{
    host::{run, systemd},
    multicall,
    state::{self, StateDir},
};

pub(crate) const UNIT: &str = "trireme-node.service";
const UNIT_FILE: &str = "/etc/systemd/system/trireme-node.service";
const TEMPLATE: &str = include_str!("../../systemd/trireme-node.service");
/// What the unit of an earlier release has in place of today's settings. With it, a restart kills the Pods.
const OUTDATED: &str = "RestartSec=5\n# The agent stops the Pods and then its own processes.\nKillMode=mixed\n";

/// Whether the service is installed. It must be for this state directory.
fn is_installed(state: &StateDir) -> anyhow::Result<bool> {
    let Ok(installed) = fs::read_to_string(UNIT_FILE) else { return Ok(false) };
    let is_same = installed.contains(&format!("--state-dir {}\n", quoted(state.root())));
    ensure!(is_same, "{UNIT_FILE} runs a node from another state directory; disable and delete it first");
    Ok(true)
}

/// Stops the service of an earlier join, and returns whether there is one.
pub(crate) fn stop(state: &StateDir) -> anyhow::Result<bool> {
    Ok(is_installed(state)? && run("systemctl", &["stop", UNIT]).map(|_| true)?)
}

/// Installs, enables and starts the service.
pub(crate) fn start(state: &StateDir) -> anyhow::Result<()> {
    install(&unit(&multicall::current_binary()?, state.root()))?;
    run("systemctl", &["enable", "--now", UNIT]).map(drop)
}

/// Stops and removes the service, if it runs this state directory.
pub(crate) fn uninstall(state: &StateDir) -> anyhow::Result<()> {
    if is_installed(state).unwrap_or_default() {
        run("systemctl", &["disable", "--now", UNIT])?;
        fs::remove_file(UNIT_FILE).context(UNIT_FILE)?;
        run("systemctl", &["daemon-reload"])?;
    }
    // At the next boot, the first host's unit would create another cluster with the same virtual addresses.
    let command = run("systemctl", &["show", "--property=ExecStart", "trireme.service"]).unwrap_or_default();
    if command.contains(&format!("--state-dir {} ", state.root().display())) {
        run("systemctl", &["disable", "--now", "trireme.service"])?;
    }
    Ok(())
}

/// Changes the unit of an earlier release, so that the next restart leaves the Pods running.
pub(crate) fn upgrade(state: &StateDir) -> anyhow::Result<()> {
    let installed = fs::read_to_string(UNIT_FILE).unwrap_or_default();
    if systemd::is_available() && installed.contains(OUTDATED) && is_installed(state).unwrap_or_default() {
        install(&installed.replace(OUTDATED, "RestartSec=1\nKillMode=process\n"))?;
    }
    Ok(())
}

fn install(text: &str) -> anyhow::Result<()> {
    state::write_atomically(UNIT_FILE.as_ref(), text.as_bytes())?;
    run("systemctl", &["daemon-reload"]).map(drop)
}

fn unit(binary: &Path, directory: &Path) -> String {
    let replace_binary = |part: &str| part.replace("/usr/local/bin/trireme", &quoted(binary));
    Vec::from_iter(TEMPLATE.split("/var/lib/trireme-node").map(replace_binary)).join(&quoted(directory))
}

/// One word of a command line, with systemd's specifiers and variables escaped.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    if systemd::needs_no_quoting(&text) {
        return text;
    }
    serde_json::Value::from(text).to_string().replace('%', "%%").replace('$', "$$")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_quoted_for_systemd() {
        let unit = unit("/opt/trireme".as_ref(), "/srv/my node/100%\n$HOME".as_ref());
        let directory = r#"--state-dir "/srv/my node/100%%\n$$HOME""#;
        assert!(unit.contains(&format!("\nExecStart=/opt/trireme agent {directory}\n")), "{unit}");
        assert!(unit.contains(&format!("\nExecStopPost=-/opt/trireme down {directory} --unless")), "{unit}");
    }
}
