//! A cluster of the build under test, in its own directory.

use std::{
    env,
    ffi::OsStr,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Mutex, PoisonError},
};

use anyhow::bail;

use crate::{
    build,
    run::{command, run, search_path},
    tools::GoBinary,
    watchdog::Watchdog,
};

/// Clusters start one at a time: without network namespaces, two could choose the same free port.
static STARTING: Mutex<()> = Mutex::new(());

/// A cluster started by `trireme up`. It is stopped on drop, or when xtask is killed.
pub(crate) struct Cluster {
    // The first field, so that the cluster stops before its directory is removed.
    _watchdog: Watchdog,
    directory: tempfile::TempDir,
}

impl Cluster {
    /// Runs `trireme up ARGUMENTS` without the examples.
    ///
    /// # Errors
    /// The binaries are not built, or a component fails to start.
    pub(crate) fn up(arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> anyhow::Result<Self> {
        Self::up_with(&[], arguments)
    }

    /// Like [`Self::up`], with these binaries in place of the host's.
    pub(crate) fn up_with(
        binaries: &[GoBinary],
        arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
    ) -> anyhow::Result<Self> {
        let (directory, binary) = (tempfile::tempdir()?, build::tested_binaries().join("trireme"));
        if !binary.exists() {
            bail!("nothing is built: run `cargo xtask build --dev` first");
        }
        // The output is captured, because Ctrl-C may have closed the pipe that it would go to.
        let down = r#"output=$("$1" down --state-dir "$2/state" 2>&1) && rm -rf "$2" || echo "$output" >&2"#;
        let cluster = Self { _watchdog: Watchdog::new(down, [&binary, directory.path()])?, directory };
        let mut up = command(&binary);
        crate::test::environment::clean(&mut up);
        up.args(["up", "--no-examples", "--state-dir"]).arg(cluster.state_dir()).args(arguments);
        up.env("PATH", env::join_paths(binaries.iter().map(GoBinary::directory).chain(search_path()))?);
        let _starting = STARTING.lock().unwrap_or_else(PoisonError::into_inner);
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
