//! Stands in for runc in the namespaces, and adapts each container's configuration to them.

use std::{
    env,
    ffi::OsString,
    fs,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use nix::sys::statvfs::{FsFlags, statvfs};
use serde_json::Value;
use trireme_machine::{
    binaries,
    host::rootless::{self, DIRECTORY},
};
use trireme_machinery::tree;

/// A user namespace may not clear these flags of a mount, as runc 1.1 tries to when it makes a bind mount read-only.
const LOCKED_FLAGS: [(FsFlags, &str); 3] =
    [(FsFlags::ST_NOSUID, "nosuid"), (FsFlags::ST_NODEV, "nodev"), (FsFlags::ST_NOEXEC, "noexec")];

/// Stands in for runc: adapts the container's configuration to the user namespace, and then runs the real runc in place
/// of this process.
pub(crate) fn exec() -> anyhow::Result<()> {
    let arguments = Vec::from_iter(env::args_os().skip(1));
    let has_cgroups = rootless::limits_warning().is_none();

    // Without cgroups there are no limits to update. containerd still sends them, and fails if nothing reads them.
    if !has_cgroups && is_resource_update(&arguments) {
        std::io::copy(&mut std::io::stdin(), &mut std::io::sink())?;
        return Ok(());
    }

    // A command that creates a container names its bundle, the directory with its configuration.
    if let Some(bundle) = arguments.iter().skip_while(|argument| *argument != "--bundle").nth(1) {
        adapt_config(&Path::new(bundle).join("config.json"), has_cgroups)?;
    }

    // `exec` returns only if it has failed.
    let error = binaries::plain_command(find_real_runc()?).args(arguments).exec();
    Err(error.into())
}

/// Whether the command is `runc update --resources`.
fn is_resource_update(arguments: &[OsString]) -> bool {
    arguments.windows(2).any(|pair| pair[0] == "update" && pair[1].as_encoded_bytes().starts_with(b"--resources"))
}

/// Rewrites a container's `config.json`, so that runc attempts nothing that the namespaces do not allow.
fn adapt_config(file: &Path, has_cgroups: bool) -> anyhow::Result<()> {
    let mut config: Value = serde_json::from_slice(&fs::read(file)?)?;

    for mount in config["mounts"].as_array_mut().into_iter().flatten() {
        keep_locked_flags(mount);
    }

    // runc would fail to create the cgroup, and containerd 2 always requests one.
    if !has_cgroups {
        tree::remove(&mut config, &["linux", "cgroupsPath"]);
        tree::remove(&mut config, &["linux", "resources"]);
    }

    Ok(fs::write(file, config.to_string())?)
}

/// The first runc in `PATH` other than the link to this binary.
fn find_real_runc() -> anyhow::Result<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let directories = env::split_paths(&path).filter(|directory| directory != Path::new(DIRECTORY));
    directories.map(|directory| directory.join("runc")).find(|file| file.is_file()).context("runc is not installed")
}

/// Adds to a bind mount's options those of the [`LOCKED_FLAGS`] that its source has.
fn keep_locked_flags(mount: &mut Value) {
    let is_bind = tree::items(&mount["options"]).any(|option| option == "bind" || option == "rbind");
    if !is_bind {
        return;
    }

    // If the source is not accessible, runc reports that.
    let Ok(source) = statvfs(tree::text(mount, &["source"])) else { return };
    for (flag, option) in LOCKED_FLAGS {
        if source.flags().contains(flag) {
            tree::push(&mut mount["options"], option.into());
        }
    }
}
