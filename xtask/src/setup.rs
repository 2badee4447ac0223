//! Installs the system packages and tools that a command needs and the host lacks.

pub(crate) mod addons;
mod apt;
mod plan;
mod python;
pub(crate) mod requirements;
pub(crate) mod web;

use std::fmt;

pub(crate) use self::python::ensure as python;
use self::{
    plan::{Installer, Plan},
    requirements::Requirement,
};
use crate::{
    host,
    tools::{self, GoBinary, Tool},
};

/// A prerequisite is absent and cannot be installed on this host. `cargo xtask test` reports the suite as skipped.
#[derive(Debug)]
pub(crate) struct Unavailable(pub(crate) String);

impl fmt::Display for Unavailable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Unavailable {}

/// Fails with [`Unavailable`] unless the prerequisite is `present`.
pub(crate) fn require(present: bool, message: &str) -> anyhow::Result<()> {
    if present { Ok(()) } else { Err(Unavailable(message.to_owned()).into()) }
}

/// Installs what a complete cluster needs, including the NATS server.
pub(crate) fn run() -> anyhow::Result<()> {
    install(&requirements::for_cluster())
}

/// Installs what a cluster and the end-to-end tests need.
pub(crate) fn install_e2e_prerequisites() -> anyhow::Result<()> {
    run()?;
    binaries(requirements::TEST_BINARIES)?;
    binaries(&[("rootlesskit", "rootlesskit"), ("newuidmap", "uidmap")])?;
    python()?;
    [Tool::NEXTEST, Tool::KUBECTL, Tool::HELM].iter().try_for_each(Tool::ensure)
}

/// Installs a Docker Engine, the Compose plugin and the binaries for the locally built substitutes of third-party
/// images.
pub(crate) fn docker() -> anyhow::Result<()> {
    binaries(requirements::DOCKER_BINARIES)?;
    Tool::COMPOSE.ensure()?;
    [tools::CRICTL, tools::JAEGER].iter().chain(&tools::CONTAINERD).try_for_each(GoBinary::ensure)
}

/// Installs the package of each `(binary, Debian package)` whose binary is missing. An absolute path names any file.
pub(crate) fn binaries(binaries: &[(&str, &str)]) -> anyhow::Result<()> {
    install(&binaries.iter().map(|(binary, package)| Requirement::binary(binary, package)).collect::<Vec<_>>())
}

/// Installs the requirements that the host does not meet.
///
/// # Errors
/// [`Unavailable`] without root or apt; otherwise apt's failure.
pub(crate) fn install(requirements: &[Requirement<'_>]) -> anyhow::Result<()> {
    provide(requirements, installer(host::is_root()))
}

/// Like [`install`], also for a user who may use sudo.
pub(crate) fn install_with_sudo(requirements: &[Requirement<'_>]) -> anyhow::Result<()> {
    provide(requirements, installer(true))
}

/// Fails with [`Unavailable`] unless the host meets the requirements. It installs nothing.
pub(crate) fn check(requirements: &[Requirement<'_>]) -> anyhow::Result<()> {
    provide(requirements, installer(false))
}

fn provide(requirements: &[Requirement<'_>], installer: Installer) -> anyhow::Result<()> {
    match plan::plan(requirements, Requirement::is_met, installer) {
        Plan::Nothing => Ok(()),
        Plan::Install { packages, missing } => {
            println!("setup: missing {missing}; installing with apt-get: {}", packages.join(" "));
            apt::install(&packages)
        }
        Plan::Unavailable(message) => Err(Unavailable(message).into()),
    }
}

/// Fails with [`Unavailable`] on anything but Linux.
pub(crate) fn require_linux() -> anyhow::Result<()> {
    require(cfg!(target_os = "linux"), plan::NOT_LINUX)
}

fn installer(may_install: bool) -> Installer {
    if !cfg!(target_os = "linux") {
        Installer::NotLinux
    } else if host::find("apt-get").is_none() || !std::path::Path::new("/etc/debian_version").exists() {
        Installer::OtherDistribution
    } else if may_install {
        Installer::Apt
    } else {
        Installer::AptWithoutRoot
    }
}
