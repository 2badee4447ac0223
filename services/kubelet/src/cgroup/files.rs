//! Reads and writes the cgroup filesystem.

use crate::error::{Error, Result};
use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Where cgroups are mounted.
pub(super) const MOUNT: &str = "/sys/fs/cgroup";

/// Whether the host uses cgroup v2.
pub(crate) fn is_unified() -> bool {
    nix::sys::statfs::statfs(MOUNT).is_ok_and(|stat| stat.filesystem_type() == nix::sys::statfs::CGROUP2_SUPER_MAGIC)
}

/// `None` on a kernel without user namespaces.
pub(crate) fn is_in_user_namespace() -> Option<bool> {
    /// The kernel's fixed inode number for the initial user namespace.
    const INITIAL: u64 = 0xEFFF_FFFD;
    fs::metadata("/proc/self/ns/user").ok().map(|namespace| namespace.ino() != INITIAL)
}

pub(super) fn create_dir(path: &Path) -> Result<()> {
    fs::create_dir_all(path).map_err(|error| Error::io("create the cgroup", path, error))
}

pub(super) fn read(path: &Path) -> String {
    fs::read_to_string(path).map(|text| text.trim().to_owned()).unwrap_or_default()
}

/// Writes a setting unless it has that value already. The file of a missing controller is skipped.
pub(super) fn set(path: &Path, value: &str) -> Result<()> {
    if !path.exists() || read(path) == value {
        return Ok(());
    }
    fs::write(path, value).map_err(|error| Error::io("write", path, error))
}

/// Writes a limit, or leaves the current one if there is none.
pub(super) fn set_limit(path: &Path, limit: Option<i64>) -> Result<()> {
    limit.map_or(Ok(()), |limit| set(path, &limit.to_string()))
}

/// Sends SIGKILL to the processes of a cgroup and its descendants.
pub(super) fn kill(path: &Path) {
    // A process in another PID namespace is listed as 0, which `kill` would interpret as the kubelet's own process
    // group.
    for pid in read(&path.join("cgroup.procs")).lines().filter_map(|pid| pid.parse().ok()).filter(|pid| *pid > 0) {
        tracing::info!(pid, cgroup = %path.display(), "killing a process that the runtime left behind");
        // If the process survives, removing the cgroup reports it.
        let _ = signal::kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
    child_names(path).into_iter().for_each(|child| kill(&path.join(child)));
}

/// Removes a cgroup and its descendants.
pub(super) fn remove(path: &Path) -> Result<()> {
    for child in child_names(path) {
        remove(&path.join(child))?;
    }
    match fs::remove_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other.map_err(|error| Error::io("remove the cgroup", path, error)),
    }
}

pub(super) fn child_names(path: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(path) else { return Vec::new() };
    let dirs = entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    dirs.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt as _;

    #[test]
    fn processes_of_nested_cgroups_are_killed() {
        let pod = tempfile::tempdir().unwrap();
        let mut process = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        fs::create_dir(pod.path().join("container")).unwrap();
        fs::write(pod.path().join("container/cgroup.procs"), format!("0\n{}\n", process.id())).unwrap();
        kill(pod.path());
        assert_eq!(process.wait().unwrap().signal(), Some(Signal::SIGKILL as i32));
    }
}
