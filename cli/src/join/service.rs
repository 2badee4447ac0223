//! The systemd service of a joined node.

use std::path::Path;

use anyhow::{Context as _, ensure};

use crate::{
    host,
    state::{self, StateDir},
};

pub(super) const UNIT: &str = "trireme-node.service";
const UNIT_FILE: &str = "/etc/systemd/system/trireme-node.service";
const TEMPLATE: &str = include_str!("../../systemd/trireme-node.service");
/// The arguments in the template's `ExecStart`.
const DEFAULT_COMMAND: &str = "/usr/local/bin/trireme agent --state-dir /var/lib/trireme-node";

pub(super) fn is_available() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Stops the service of an earlier join, and returns whether there is one.
pub(super) fn stop(state: &StateDir) -> anyhow::Result<bool> {
    let Ok(installed) = std::fs::read_to_string(UNIT_FILE) else { return Ok(false) };
    let is_same = installed.contains(&format!("--state-dir {}\n", quoted(state.root())));
    ensure!(is_same, "{UNIT_FILE} runs a node from another state directory; disable and delete it first");
    host::run("systemctl", &["stop", UNIT]).map(|_| true)
}

/// Installs, enables and starts the service.
pub(super) fn start(state: &StateDir) -> anyhow::Result<()> {
    let binary = std::env::current_exe().context("failed to locate the trireme binary")?;
    state::write_atomically(UNIT_FILE.as_ref(), unit(&binary, state.root()).as_bytes())?;
    host::run("systemctl", &["daemon-reload"])?;
    host::run("systemctl", &["enable", "--now", UNIT]).map(drop)
}

fn unit(binary: &Path, directory: &Path) -> String {
    TEMPLATE.replace(DEFAULT_COMMAND, &format!("{} agent --state-dir {}", quoted(binary), quoted(directory)))
}

/// One word of a command line, with systemd's specifiers and variables escaped.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c)) {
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
        assert!(
            unit.contains("\nExecStart=/opt/trireme agent --state-dir \"/srv/my node/100%%\\n$$HOME\"\n"),
            "{unit}"
        );
    }
}
