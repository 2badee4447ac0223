//! Builds the services.

use std::path::PathBuf;

use crate::{
    paths,
    run::{cargo, run},
};

/// The build profile.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    /// Quick to build.
    Dev,
    /// Quick to run.
    Release,
}

impl Profile {
    /// Cargo's output directory for this profile.
    pub(crate) fn directory(self) -> PathBuf {
        paths::target().join(match self {
            Self::Dev => "debug",
            Self::Release => "release",
        })
    }
}

/// The profile that tests use. It has assertions enabled and builds in a third of the time.
pub(crate) const TEST_PROFILE: Profile = Profile::Dev;

/// Builds all targets that the tests run, including the tests themselves.
pub(crate) fn all_targets() -> anyhow::Result<()> {
    run(cargo().args(["build", "--locked", "--workspace", "--all-targets"]))
}

/// Builds every service and the `trireme` command (the workspace's default members).
pub(crate) fn services(profile: Profile) -> anyhow::Result<()> {
    let mut command = cargo();
    command.args(["build", "--locked"]);
    if profile == Profile::Release {
        command.arg("--release");
    }
    run(&mut command)
}
