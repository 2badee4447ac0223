//! `cargo xtask dist`: the files of a release, in `target/dist`.

mod archive;
mod debian;
mod script;
mod wheel;

use std::{
    env::consts::ARCH,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};

use crate::{
    build::{self, Profile},
    host, paths,
    run::{command, output},
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// What to package.
#[derive(clap::Args, Default)]
#[group(skip)]
pub(crate) struct Options {
    /// Package this `trireme` binary instead of building one.
    #[arg(long, value_name = "FILE")]
    pub(crate) binary: Option<PathBuf>,
    /// Optimize the binary with the profile that `cargo xtask pgo` recorded.
    #[arg(long, conflicts_with = "binary")]
    pub(crate) pgo: bool,
    /// Where the files will be published. The install script downloads from there; by default it reads its own directory.
    #[arg(long)]
    pub(crate) url: Option<String>,
}

/// Writes the archive, the Debian package, the Python wheel, their checksums and the install script. Returns the archive's path.
pub(crate) fn run(options: &Options) -> anyhow::Result<PathBuf> {
    let directory = directory();
    fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    let script = script::write(&directory, options.url.as_deref())?;
    let binary = binary(options)?;
    let archive = archive::write(&binary, &directory)?;
    if host::find("dpkg-deb").is_some() {
        eprintln!("xtask: wrote {}", debian::write(&binary, &directory)?.display());
    } else {
        eprintln!("xtask: warning: no Debian package was built, because dpkg-deb is not installed");
    }
    if host::find("python3").is_some() && host::find("readelf").is_some() {
        eprintln!("xtask: wrote {}", wheel::write(&binary, &directory)?.display());
    } else {
        eprintln!("xtask: warning: no Python wheel was built, because python3 or readelf is not installed");
    }
    eprintln!("xtask: wrote {}", script.display());
    Ok(archive)
}

pub(crate) fn directory() -> PathBuf {
    paths::target().join("dist")
}

/// The Debian package in a directory.
pub(crate) fn package(directory: &Path) -> PathBuf {
    directory.join(format!("trireme_{VERSION}_{}.deb", architecture()))
}

/// The archive in a directory.
pub(crate) fn archive(directory: &Path) -> PathBuf {
    directory.join(format!("{}.tar.gz", archive::name()))
}

/// Builds the binary, or checks the one that was given. Returns its absolute path.
fn binary(options: &Options) -> anyhow::Result<PathBuf> {
    let Some(file) = &options.binary else {
        build::trireme(if options.pgo { Profile::Pgo } else { Profile::Dist })?;
        return Ok(Profile::Dist.directory().join("trireme").canonicalize()?);
    };
    let binary = file.canonicalize().with_context(|| format!("--binary {}", file.display()))?;
    let version = output(command(&binary).arg("--version"))?;
    let is_this_release = version.split_whitespace().take(2).eq(["trireme", VERSION]);
    ensure!(is_this_release, "--binary reports {:?}, but this checkout is trireme {VERSION}", version.trim());
    Ok(binary)
}

/// This machine's architecture, as Debian and Docker name it.
fn architecture() -> &'static str {
    match ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Writes `FILE.sha256`, for `sha256sum --check` in the same directory.
fn write_checksum(file: &Path) -> anyhow::Result<()> {
    let (directory, name) = file.parent().zip(file.file_name()).context("not a file's path")?;
    let checksum = output(command("sha256sum").arg(name).current_dir(directory))?;
    Ok(fs::write(file.with_added_extension("sha256"), checksum)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// A script that reports a version, and echoes any other arguments.
    pub(super) fn fake_binary(directory: &Path, version: &str) -> PathBuf {
        let file = directory.join("fake");
        let script =
            format!("#!/bin/sh\nif [ \"$1\" = --version ]; then echo trireme {version}; else echo \"$@\"; fi\n");
        fs::write(&file, script).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        file
    }

    #[test]
    fn a_binary_of_another_release_is_not_packaged() {
        let directory = tempfile::tempdir().unwrap();
        let options = Options { binary: Some(fake_binary(directory.path(), "0.1.0")), ..Options::default() };
        assert!(binary(&options).unwrap_err().to_string().contains("\"trireme 0.1.0\""));
    }
}
