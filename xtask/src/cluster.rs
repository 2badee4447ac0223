//! A cluster of the build under test, in its own directory.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::bail;

use crate::{
    build,
    run::{command, run},
};

/// A cluster started by `trireme up`. It is stopped on drop.
pub(crate) struct Cluster {
    directory: tempfile::TempDir,
    binary: PathBuf,
}

impl Cluster {
    /// Runs `trireme up ARGUMENTS` without the examples.
    ///
    /// # Errors
    /// The binaries are not built, or a component fails to start.
    pub(crate) fn up(arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> anyhow::Result<Self> {
        let cluster = Self { directory: tempfile::tempdir()?, binary: build::TEST_PROFILE.directory().join("trireme") };
        if !cluster.binary.exists() {
            bail!("nothing is built: run `cargo xtask build --dev` first");
        }
        let mut up = command(&cluster.binary);
        up.args(["up", "--no-examples", "--state-dir"]).arg(cluster.state_dir()).args(arguments);
        run(up.stdout(Stdio::null()))?;
        Ok(cluster)
    }

    /// A directory that is removed with the cluster.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The cluster's state directory.
    pub(crate) fn state_dir(&self) -> PathBuf {
        self.directory.path().join("state")
    }

    /// The administrator's kubeconfig.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.state_dir().join("kubeconfig")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let mut down = command(&self.binary);
        if let Err(error) = run(down.args(["down", "--state-dir"]).arg(self.state_dir()).stdout(Stdio::null())) {
            eprintln!("xtask: {error:#}");
        }
    }
}
