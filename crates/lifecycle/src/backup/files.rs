//! The files that a backup can hold besides the store: this host's `local-path` volumes, and the history in SQLite.
//!
//! The system's `tar` reads and writes them. It keeps owners, hard links, holes and extended attributes, and does not
//! follow a link that a running Pod puts in place of a directory.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use trireme_database::{Database, Location};
use trireme_machine::{binaries, removal::Scratch, state::StateDir};

const HISTORY: &str = "data/recorder/recorder.db";
const CHUNK_BYTES: u64 = 1 << 20;

/// Which of them a backup holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
pub struct Included {
    /// Include the local-path volumes of this host's nodes. They are copied while their Pods run.
    #[arg(long, conflicts_with = "endpoints")]
    pub(super) volumes: bool,
    /// Include the recorder's history, if it is in SQLite.
    #[arg(long, conflicts_with = "endpoints")]
    pub(super) history: bool,
}

impl Included {
    /// Whether it holds neither.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Says what a backup with these files lacks.
    pub fn omissions(self) -> String {
        let volumes = match self.volumes {
            true => "the volumes of other machines and of CSI drivers",
            false => "the contents of PersistentVolumes (see `backup --volumes`)",
        };
        let history = if self.history { "" } else { "the history (see `backup --history`), " };
        format!("not included: {volumes}, {history}images and logs")
    }

    /// Writes a tar archive as chunks, each with its length. An empty one ends them. The history is first copied
    /// to a temporary directory in `scratch`.
    pub(super) fn write(self, state: &StateDir, scratch: &Path, output: &mut dyn Write) -> anyhow::Result<()> {
        let staging = Scratch::new_in(scratch, ".tmp").context("failed to create a temporary directory")?;
        let mut tar = tar(&["--create", "--sparse", "--files-from=/dev/null"], state.root());
        if self.volumes {
            tar.args(super::volumes::tar_arguments(state)?);
        }
        if self.history {
            copy_history(state, &staging.path().join(HISTORY))?;
            tar.arg("--directory").arg(staging.path()).arg(HISTORY);
        }
        let mut tar = tar.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().context("cannot run tar")?;
        let written = tar.stdout.take().map(|archive| write_chunks(archive, output));
        // Status 1 means that a file changed while it was read, which tar has reported.
        let status = tar.wait()?;
        written.transpose()?;
        ensure!(matches!(status.code(), Some(0 | 1)), "tar failed to read the volumes ({status})");
        Ok(())
    }
}

fn tar(arguments: &[&str], directory: &Path) -> Command {
    let mut tar = binaries::command("tar");
    tar.env_remove("TAR_OPTIONS").args(arguments).args([
        "--file=-",
        "--numeric-owner",
        "--xattrs",
        "--xattrs-include=*",
    ]);
    tar.current_dir(directory);
    tar
}

/// Takes a consistent copy of the database, which the recorder may be writing to.
fn copy_history(state: &StateDir, target: &Path) -> anyhow::Result<()> {
    ensure!(
        !state.root().join("postgres/url").exists(),
        "--history: the history is in PostgreSQL; save it with pg_dump"
    );
    let source = state.root().join(HISTORY);
    ensure!(source.exists(), "--history: {} does not exist", source.display());
    target.parent().map_or(Ok(()), fs::create_dir_all)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let database = Database::at(Location::sqlite(&source)?, "recorder")?;
        let copied =
            sqlx::query("VACUUM INTO $1").bind(target.to_string_lossy().into_owned()).execute(database.pool()).await;
        database.pool().close().await;
        copied.map(drop).context("failed to copy the history")
    })
}

fn write_chunks(mut input: impl Read, output: &mut dyn Write) -> anyhow::Result<()> {
    loop {
        let mut chunk = Vec::new();
        let length = u32::try_from(input.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?)?;
        output.write_all(&length.to_be_bytes())?;
        output.write_all(&chunk)?;
        if length == 0 {
            return Ok(());
        }
    }
}

/// Copies the archive that [`Included::write`] wrote.
pub(super) fn read(input: &mut dyn Read, archive: &mut dyn Write) -> anyhow::Result<()> {
    loop {
        let mut length = [0; 4];
        input.read_exact(&mut length)?;
        match u64::from(u32::from_be_bytes(length)) {
            0 => return Ok(()),
            length => ensure!(io::copy(&mut input.take(length), archive)? == length, "its files are truncated"),
        }
    }
}

/// Extracts an archive into a state directory.
pub(super) fn extract(archive: File, state: &StateDir) -> anyhow::Result<()> {
    let status = tar(&["--extract", "--preserve-permissions"], state.root())
        .stdin(archive)
        .status()
        .context("cannot run tar")?;
    ensure!(status.success(), "tar failed to write the volumes and the history ({status})");
    nix::unistd::syncfs(File::open(state.root())?).context("failed to write the volumes and the history")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_in_postgresql_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        fs::create_dir_all(state.root().join("postgres")).unwrap();
        fs::write(state.root().join("postgres/url"), "").unwrap();
        let error = copy_history(&state, &directory.path().join("copy")).unwrap_err();
        assert!(error.to_string().contains("save it with pg_dump"), "{error}");
    }
}
