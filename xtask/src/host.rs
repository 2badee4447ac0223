//! Facts about the machine that xtask runs on.

use std::{env, os::unix::fs::MetadataExt as _, path::PathBuf};

use anyhow::Context as _;

use crate::paths;

/// Directories that PATH often omits. Docker CE installs `docker-init` in the last one.
const SYSTEM_DIRECTORIES: [&str; 7] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin", "/usr/libexec/docker"];

/// PATH followed by the system directories, without xtask's own links.
pub(crate) fn search_path() -> Vec<PathBuf> {
    let mut directories: Vec<PathBuf> = env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect();
    directories.retain(|directory| directory.is_absolute() && *directory != paths::tools());
    for directory in SYSTEM_DIRECTORIES.map(PathBuf::from) {
        if !directories.contains(&directory) {
            directories.push(directory);
        }
    }
    directories
}

/// Every binary with this name, in search order.
pub(crate) fn find_all(binary: &str) -> impl Iterator<Item = PathBuf> {
    search_path().into_iter().map(move |directory| directory.join(binary)).filter(|path| path.is_file())
}

/// The first binary with this name.
pub(crate) fn find(binary: &str) -> Option<PathBuf> {
    find_all(binary).next()
}

/// Whether this process is root on Linux.
pub(crate) fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

/// The number of each capability that xtask checks, from `linux/capability.h`.
#[derive(Clone, Copy)]
pub(crate) enum Capability {
    NetAdmin = 12,
    SysAdmin = 21,
    SysResource = 24,
}

/// Whether root has a capability here. In an ordinary container it lacks most.
pub(crate) fn has_capability(capability: Capability) -> anyhow::Result<bool> {
    let status = std::fs::read_to_string("/proc/self/status").context("/proc/self/status")?;
    // The bounding set also limits what sudo can grant.
    let set = status.lines().find_map(|line| line.strip_prefix("CapBnd:"));
    let set = u64::from_str_radix(set.context("the process status lists no capabilities")?.trim(), 16)?;
    Ok(set & (1 << capability as u8) != 0)
}
