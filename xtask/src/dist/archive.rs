//! The release archive: the binary, the systemd units, the docs and the examples.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use super::{VERSION, architecture, write_checksum};
use crate::{
    paths,
    run::{command, run},
};

/// The files and directories of the checkout that ship beside the binary.
const CONTENTS: [&str; 7] = ["CHANGELOG.md", "LICENSE", "NOTICE", "README.md", "cli/systemd", "docs", "examples"];

/// The name of the archive's only directory.
pub(super) fn name() -> String {
    format!("trireme-{VERSION}-linux-{}", architecture())
}

/// Writes the archive and its checksum into a directory. Returns the archive's path.
pub(super) fn write(binary: &Path, directory: &Path) -> anyhow::Result<PathBuf> {
    let staging = tempfile::tempdir()?;
    let root = staging.path().join(name());
    fs::create_dir(&root)?;
    symlink(binary, root.join("trireme"))?;
    for path in CONTENTS {
        symlink(paths::root().join(path), root.join(path.trim_start_matches("cli/")))?;
    }
    let archive = super::archive(directory);
    let mut tar = command("tar");
    tar.args(["--create", "--gzip", "--dereference", "--sort=name", "--owner=0", "--group=0", "--mode=go=rX"]);
    run(tar.arg("--file").arg(&archive).arg("--directory").arg(staging.path()).arg(name()))?;
    write_checksum(&archive)?;
    Ok(archive)
}

#[cfg(test)]
mod tests {
    use super::{super::tests::fake_binary, *};
    use crate::run::output;

    #[test]
    fn has_the_units() {
        let directory = tempfile::tempdir().unwrap();
        let archive = write(&fake_binary(directory.path(), VERSION), directory.path()).unwrap();
        let listing = output(command("tar").arg("-tzf").arg(archive)).unwrap();
        for unit in ["trireme.service", "trireme-node.service"] {
            assert!(listing.contains(&format!("{}/systemd/{unit}\n", name())), "{unit}");
        }
    }
}
