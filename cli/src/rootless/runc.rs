//! Stands in for runc in the namespaces, and adapts each container's configuration to them.

use std::{env, ffi::OsString, fs, os::unix::process::CommandExt as _, path::Path};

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

/// Runs the real runc in place of this process.
pub(crate) fn exec() -> anyhow::Result<()> {
    let arguments = Vec::from_iter(env::args_os().skip(1));
    let has_cgroups = rootless::limits_warning().is_none();
    let is_update = |pair: &[OsString]| pair[0] == "update" && pair[1].as_encoded_bytes().starts_with(b"--resources");
    if !has_cgroups && arguments.windows(2).any(is_update) {
        // There are no limits to update, but containerd fails if nothing reads them.
        return Ok(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()).map(drop)?);
    }
    if let Some(bundle) = arguments.iter().skip_while(|argument| *argument != "--bundle").nth(1) {
        let file = Path::new(bundle).join("config.json");
        let mut config: Value = serde_json::from_slice(&fs::read(&file)?)?;
        config["mounts"].as_array_mut().into_iter().flatten().for_each(keep_locked_flags);
        if !has_cgroups {
            // runc would fail to create the cgroup, and containerd 2 always asks for one.
            tree::remove(&mut config, &["linux", "cgroupsPath"]);
            tree::remove(&mut config, &["linux", "resources"]);
        }
        fs::write(&file, config.to_string())?;
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let mut candidates = env::split_paths(&path).filter(|it| it != Path::new(DIRECTORY)).map(|it| it.join("runc"));
    let runc = candidates.find(|it| it.is_file()).context("runc is not installed")?;
    Err(binaries::plain_command(runc).args(arguments).exec().into())
}

fn keep_locked_flags(mount: &mut Value) {
    let is_bind = tree::items(&mount["options"]).any(|option| option == "bind" || option == "rbind");
    let Some(source) = is_bind.then(|| statvfs(tree::text(mount, &["source"])).ok()).flatten() else { return };
    for (_, option) in LOCKED_FLAGS.into_iter().filter(|(flag, _)| source.flags().contains(*flag)) {
        tree::push(&mut mount["options"], option.into());
    }
}
