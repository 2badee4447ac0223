//! Importing an archive into containerd.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
    process::Stdio,
};

use anyhow::{Context as _, ensure};

use super::archive::{self, Contents};
use crate::binaries;

/// Imports an archive under the names that Pods use. containerd decides about a file that cannot be inspected.
pub(super) fn import_file(socket: &Path, path: &Path) -> anyhow::Result<()> {
    let Ok(contents) = Contents::of_file(path) else { return import(socket, File::open(path)?) };
    let imported = import(socket, contents.for_import(archive::decompressed(File::open(path)?)?)?);
    // containerd's own error does not name the platform.
    imported.map_err(|error| contents.check_platform().err().unwrap_or(error))
}

/// Imports an uncompressed archive into the namespace that CRI uses. CRI unpacks an image on first use, with the node's
/// own snapshotter.
pub(super) fn import(socket: &Path, mut archive: impl Read) -> anyhow::Result<()> {
    let mut ctr = binaries::command("ctr");
    ctr.arg("--address").arg(socket).args(["--namespace=k8s.io", "images", "import", "--no-unpack", "-"]);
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
