//! Builds the services.

use std::{env, path::PathBuf, sync::OnceLock};

use anyhow::anyhow;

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
    /// The release profile with link-time optimization, for the archive.
    Dist,
}

impl Profile {
    /// Cargo's output directory for this profile.
    pub(crate) fn directory(self) -> PathBuf {
        paths::target().join(match self {
            Self::Dev => "debug",
            Self::Release => "release",
            Self::Dist => "dist",
        })
    }
}

/// Passes [`tested_binaries`] on to a re-executed xtask.
pub(crate) const TESTED_BINARIES_VAR: &str = "TRIREME_XTASK_BINARIES";

static SELECTED_BINARIES: OnceLock<PathBuf> = OnceLock::new();

/// The directory of the binaries under test: the debug build, unless `verify` selected others.
pub(crate) fn tested_binaries() -> PathBuf {
    let selected = SELECTED_BINARIES.get().cloned().or_else(|| env::var_os(TESTED_BINARIES_VAR).map(PathBuf::from));
    selected.unwrap_or_else(|| Profile::Dev.directory())
}

/// Makes all later tests use the binaries in this directory.
pub(crate) fn select_tested_binaries(directory: PathBuf) -> anyhow::Result<()> {
    SELECTED_BINARIES.set(directory).map_err(|_| anyhow!("the binaries under test are already selected"))
}

/// Builds all targets that the tests run, including the tests themselves.
pub(crate) fn all_targets() -> anyhow::Result<()> {
    run(cargo().args(["build", "--locked", "--workspace", "--all-targets"]))
}

/// Builds every service and the `trireme` command (the workspace's default members).
pub(crate) fn services(profile: Profile) -> anyhow::Result<()> {
    let mut command = cargo();
    command.args(["build", "--locked"]);
    command.args(match profile {
        Profile::Dev => &[][..],
        Profile::Release => &["--release"],
        // Each binary is optimized as a whole, and this one contains every service.
        Profile::Dist => &["--profile=dist", "--bin=trireme"],
    });
    run(&mut command)
}
