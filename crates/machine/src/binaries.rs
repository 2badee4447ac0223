//! Finds external binaries, and names the package that provides a missing one.

use std::{
    env,
    ffi::{OsStr, OsString},
    path::{Path, PathBuf},
    process::Command,
};

/// Debian's binary directories. The PATH of a user, of `su` or of a service manager often omits the sbin ones.
const SYSTEM_DIRECTORIES: [&str; 6] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// The package of each binary that Trireme runs.
const PACKAGES: &[(&str, &str)] = &[
    ("nats-server", "nats-server"),
    ("containerd", "containerd, or containerd.io with Docker CE"),
    ("ctr", "containerd, or containerd.io with Docker CE"),
    ("runc", "runc, or containerd.io with Docker CE"),
    ("mount", "mount or util-linux"),
    ("umount", "mount or util-linux"),
    ("nsenter", "util-linux"),
    ("setpriv", "util-linux"),
    ("rootlesskit", "rootlesskit, or docker-ce-rootless-extras with Docker CE"),
    ("slirp4netns", "slirp4netns"),
    ("newuidmap", "uidmap or shadow-utils"),
    ("ip", "iproute2 or iproute"),
    ("arping", "iputils-arping or iputils"),
    ("nft", "nftables"),
    ("conntrack", "conntrack or conntrack-tools"),
];

/// Creates a command. The binary, and any that it runs, is looked up in PATH and in Debian's directories.
pub fn command(binary: impl AsRef<OsStr>) -> Command {
    let mut command = plain_command(binary);
    command.env("PATH", search_path());
    command
}

/// Creates a command that inherits PATH as it is.
#[allow(clippy::disallowed_methods, reason = "clippy cannot see arguments, so every command is checked here")]
pub fn plain_command(binary: impl AsRef<OsStr>) -> Command {
    debug_assert!(!Path::new(&binary).ends_with("rm"), "`rm` crosses bind mounts; use the module `removal`");
    Command::new(binary)
}

/// Finds a binary.
pub fn find(binary: &str) -> Option<PathBuf> {
    env::split_paths(&search_path()).map(|directory| directory.join(binary)).find(|candidate| candidate.is_file())
}

/// The error message for a missing binary, with how to install it.
pub fn not_installed_message(binary: &str) -> String {
    let package = PACKAGES.iter().find(|(name, _)| *name == binary).map(|(_, package)| package);
    let hint = package.map(|package| format!(" (package {package})")).unwrap_or_default();
    format!("{binary} is not installed{hint}")
}

/// PATH, with Debian's directories.
pub fn search_path() -> OsString {
    with_system_dirs(&env::var_os("PATH").unwrap_or_default())
}

/// Appends any missing Debian directories to a PATH.
fn with_system_dirs(path: &OsStr) -> OsString {
    let configured: Vec<PathBuf> = env::split_paths(path).filter(|directory| directory.is_absolute()).collect();
    let absent = SYSTEM_DIRECTORIES
        .map(Path::new)
        .into_iter()
        .filter(|directory| !configured.iter().any(|entry| entry == directory));
    let directories: Vec<&Path> = configured.iter().map(PathBuf::as_path).chain(absent).collect();
    // Entries that were split at colons contain none.
    env::join_paths(directories).unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sbin_binaries_are_found_outside_the_path() {
        let path = with_system_dirs("/home/me/bin:/usr/bin:/bin".as_ref());
        assert_eq!(path, "/home/me/bin:/usr/bin:/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin");
        assert_eq!(with_system_dirs("".as_ref()), "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    }

    #[test]
    fn a_missing_binary_is_reported_with_its_package() {
        assert_eq!(not_installed_message("nft"), "nft is not installed (package nftables)");
        assert_eq!(
            not_installed_message("runc"),
            "runc is not installed (package runc, or containerd.io with Docker CE)"
        );
        assert_eq!(not_installed_message("kubectl"), "kubectl is not installed");
    }
}
