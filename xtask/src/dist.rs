//! `cargo xtask dist`: the release archive, and the test of both ways to install.

use std::{env::consts::ARCH, fs, os::unix::fs::symlink, path::PathBuf};

use crate::{
    build::{self, Profile},
    paths,
    run::{command, output, run},
    setup,
};

/// The files and directories of the checkout that ship with the binary.
const DOCUMENTS: [&str; 5] = ["LICENSE", "NOTICE", "README.md", "docs", "examples"];

/// Builds the archive and its checksum file. Returns the archive's path.
pub(crate) fn archive() -> anyhow::Result<PathBuf> {
    build::services(Profile::Dist)?;
    let architecture = match ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let name = format!("trireme-{}-linux-{architecture}", env!("CARGO_PKG_VERSION"));
    let staging = tempfile::tempdir()?;
    let root = staging.path().join(&name);
    fs::create_dir(&root)?;
    symlink(Profile::Dist.directory().join("trireme").canonicalize()?, root.join("trireme"))?;
    for document in DOCUMENTS {
        symlink(paths::root().join(document), root.join(document))?;
    }

    symlink(paths::root().join("cli/systemd"), root.join("systemd"))?;

    let (directory, file) = (paths::target().join("dist"), format!("{name}.tar.gz"));
    fs::create_dir_all(&directory)?;
    let mut tar = command("tar");
    tar.args([
        "--create",
        "--gzip",
        "--dereference",
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--mode=go=rX",
        "--file",
    ]);
    run(tar.arg(directory.join(&file)).arg("--directory").arg(staging.path()).arg(&name))?;
    let checksum = output(command("sha256sum").arg(&file).current_dir(&directory))?;
    fs::write(directory.join(format!("{file}.sha256")), checksum)?;
    Ok(directory.join(file))
}

/// Installs from the archive, and from the committed `HEAD` with `cargo install --git`, and runs a Deployment with
/// each.
pub(crate) fn install_test() -> anyhow::Result<()> {
    setup::run()?;
    setup::binaries(&[("curl", "curl"), ("git", "git")])?;
    let archive = archive()?;
    run(command("tests/install/run.sh").arg(archive).arg(paths::target()))
}
