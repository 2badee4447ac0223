//! Installs Debian packages without removing any, and without leaving new system services running.

use std::{path::Path, process::Command};

use anyhow::Context as _;

use crate::{host, run::run, sudo::as_root};

/// Units that Debian enables on installation. Trireme starts its own instances of these daemons.
const UNITS: [&str; 4] = ["docker.socket", "docker.service", "containerd.service", "nats-server.service"];
const UNIT_DIRECTORIES: [&str; 4] =
    ["/etc/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"];

pub(super) fn install(packages: &[&str]) -> anyhow::Result<()> {
    let before = installed_units();
    run(as_root("apt-get").args(["update", "-qq"]))?;
    let installed = run(&mut install_command(packages))
        .with_context(|| format!("failed to install {}; no package was removed", packages.join(" ")));
    // A failed installation may have configured some of the packages.
    let disabled = disable(&added(&before, installed_units()));
    installed.and(disabled)
}

fn install_command(packages: &[&str]) -> Command {
    let mut apt = as_root("env");
    // Ubuntu's needrestart hook would otherwise restart the user's services.
    apt.args(["DEBIAN_FRONTEND=noninteractive", "NEEDRESTART_SUSPEND=1", "apt-get"]);
    apt.args(["install", "-y", "-qq", "--no-remove", "--no-upgrade", "--no-install-recommends"]).args(packages);
    apt
}

fn installed_units() -> Vec<&'static str> {
    let exists = |unit: &&str| UNIT_DIRECTORIES.iter().any(|directory| Path::new(directory).join(unit).exists());
    UNITS.into_iter().filter(exists).collect()
}

fn added<'a>(before: &[&str], after: Vec<&'a str>) -> Vec<&'a str> {
    after.into_iter().filter(|unit| !before.contains(unit)).collect()
}

fn disable(units: &[&str]) -> anyhow::Result<()> {
    if units.is_empty() || host::find("systemctl").is_none() {
        return Ok(());
    }
    println!("setup: disabling the newly installed {}, which Trireme does not use", units.join(", "));
    let systemd_is_running = Path::new("/run/systemd/system").exists();
    run(as_root("systemctl").args(["disable", "--quiet"]).args(systemd_is_running.then_some("--now")).args(units))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apt_may_not_remove_packages() {
        assert!(install_command(&["runc"]).get_args().any(|argument| argument == "--no-remove"));
    }

    #[test]
    fn existing_services_stay_enabled() {
        let docker_ce = ["docker.socket", "docker.service", "containerd.service"];
        assert_eq!(added(&docker_ce, UNITS.to_vec()), ["nats-server.service"]);
    }
}
