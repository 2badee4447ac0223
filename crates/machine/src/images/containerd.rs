//! Runs `ctr` against a node's containerd.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};

use super::archive::{self, Contents};
use crate::binaries;

/// `ctr`, for the namespace that CRI uses.
pub(super) fn command(socket: &Path) -> Command {
    let mut ctr = binaries::command("ctr");
    ctr.arg("--address").arg(socket).arg("--namespace=k8s.io");
    ctr
}

/// Runs `ctr` and returns its output.
pub(super) fn run(socket: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    let output = command(socket).args(arguments).output().context("failed to run ctr")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8(output.stdout)?)
}

/// The words of each row of a table that `ctr` has printed.
pub(super) fn rows(table: &str) -> impl Iterator<Item = Vec<&str>> {
    table.lines().skip(1).map(|row| row.split_whitespace().collect())
}

/// Imports an archive under the names that Pods use. containerd decides about a file that cannot be inspected.
pub(super) fn import_file(socket: &Path, path: &Path) -> anyhow::Result<()> {
    let Ok(contents) = Contents::of_file(path) else { return import(socket, File::open(path)?) };
    let imported = import(socket, contents.for_import(archive::decompressed(File::open(path)?)?)?);
    // containerd's own error does not name the platform.
    imported.map_err(|error| contents.check_platform().err().unwrap_or(error))
}

/// Imports an uncompressed archive. CRI unpacks an image on first use, with the node's own snapshotter.
pub(super) fn import(socket: &Path, mut archive: impl Read) -> anyhow::Result<()> {
    let mut ctr = command(socket);
    ctr.args(["images", "import", "--no-unpack", "-"]);
    ctr.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = ctr.spawn().context("failed to run ctr")?;
    let copied = io::copy(&mut archive, &mut child.stdin.take().context("ctr has no standard input")?);
    let output = child.wait_with_output()?;
    match copied {
        // ctr may stop reading before the archive's padding, or because it failed.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(error.into()),
        _ => ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim()),
    }
    Ok(())
}
