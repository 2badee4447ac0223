//! Finding external programs, and naming the package of one that is missing.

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
    ("ip", "iproute2 or iproute"),
    ("arping", "iputils-arping or iputils"),
    ("nft", "nftables"),
    ("conntrack", "conntrack or conntrack-tools"),
];

/// Creates a command. The binary, and any that it runs, is looked up in PATH and in Debian's directories.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env("PATH", search_path());
    command
}

/// Finds a binary.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    env::split_paths(&search_path()).map(|directory| directory.join(program)).find(|candidate| candidate.is_file())
}

/// The error message for a missing binary, with how to install it.
pub(crate) fn missing(program: &str) -> String {
    let package = PACKAGES.iter().find(|(name, _)| *name == program).map(|(_, package)| package);
    let remedy = package.map(|package| format!(" (package {package})")).unwrap_or_default();
    format!("{program} is not installed{remedy}")
}

fn search_path() -> OsString {
    complete(&env::var_os("PATH").unwrap_or_default())
}

/// Appends any missing Debian directories to a PATH.
fn complete(path: &OsStr) -> OsString {
    let given: Vec<PathBuf> = env::split_paths(path).filter(|directory| directory.is_absolute()).collect();
    let lacking =
        SYSTEM_DIRECTORIES.map(Path::new).into_iter().filter(|directory| !given.iter().any(|g| g == directory));
    let all: Vec<&Path> = given.iter().map(PathBuf::as_path).chain(lacking).collect();
    // Entries that were split at colons contain none.
    env::join_paths(all).unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sbin_binaries_are_found_outside_the_path() {
        let path = complete("/home/me/bin:/usr/bin:/bin".as_ref());
        assert_eq!(path, "/home/me/bin:/usr/bin:/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin");
        assert_eq!(complete("".as_ref()), "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    }

    #[test]
    fn a_missing_binary_is_reported_with_its_package() {
        assert_eq!(missing("nft"), "nft is not installed (package nftables)");
        assert_eq!(missing("runc"), "runc is not installed (package runc, or containerd.io with Docker CE)");
        assert_eq!(missing("kubectl"), "kubectl is not installed");
    }
}
