//! Identifies and signals a process, whether or not it is a child of this one.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use nix::{
    errno::Errno,
    sys::{
        signal::{self, Signal},
        wait::{Id, WaitPidFlag, WaitStatus, waitid, waitpid},
    },
    unistd::Pid,
};
use serde::{Deserialize, Serialize};

use super::POLL_INTERVAL;

/// How long a process may take to exit after SIGTERM.
pub const STOP_GRACE: Duration = Duration::from_secs(20);

/// One process, and not a later one with the same pid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handle {
    /// Its process ID.
    pub pid: i32,
    /// The start time in clock ticks since boot.
    pub start: u64,
}

impl Handle {
    /// The process with this pid, which may be a zombie.
    pub fn of(pid: i32) -> Option<Self> {
        stat(pid).map(|(handle, _)| handle)
    }

    /// Whether it exists and is not a zombie.
    pub fn is_running(self) -> bool {
        stat(self.pid) == Some((self, false))
    }

    /// Describes how the process exited, and reaps it if it is a child. `None` if it is running.
    pub fn exit(self) -> Option<String> {
        // For a child, this costs far less than reading /proc.
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
        if waitid(Id::Pid(Pid::from_raw(self.pid)), flags) == Ok(WaitStatus::StillAlive) {
            return None;
        }
        let unknown = || Some("exited".to_owned());
        match stat(self.pid) {
            Some((handle, false)) if handle == self => None,
            Some((handle, true)) if handle == self => {
                match waitpid(Pid::from_raw(self.pid), Some(WaitPidFlag::WNOHANG)) {
                    Ok(WaitStatus::Exited(_, code)) => Some(format!("exited with status {code}")),
                    Ok(WaitStatus::Signaled(_, signal, _)) => Some(format!("was killed by {signal}")),
                    // Its other threads are still exiting, and hold its ports.
                    Ok(_) => None,
                    Err(_) => unknown(),
                }
            }
            _ => unknown(),
        }
    }

    /// Sends a signal, unless it has exited.
    pub fn signal(self, signal: Signal) -> anyhow::Result<()> {
        if self.is_running() { send(self.pid, signal) } else { Ok(()) }
    }
}

/// A process, and whether it is a zombie.
fn stat(pid: i32) -> Option<(Handle, bool)> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The command's name may hold anything; what follows its last parenthesis is fields 3 and up.
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace();
    let is_zombie = fields.next()? == "Z";
    Some((Handle { pid, start: fields.nth(18)?.parse().ok()? }, is_zombie))
}

/// Differs after each reboot, when pids and start times repeat.
pub(crate) fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// Stops processes concurrently, with SIGTERM and then SIGKILL after the grace period.
pub(crate) fn stop(processes: &[Handle]) -> anyhow::Result<()> {
    for (signal, timeout) in [(Signal::SIGTERM, STOP_GRACE), (Signal::SIGKILL, Duration::from_secs(1))] {
        processes.iter().try_for_each(|process| process.signal(signal))?;
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline && processes.iter().any(|process| process.is_running()) {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(())
}

/// Whether the process exists and is not a zombie.
#[must_use]
pub fn is_running(pid: i32) -> bool {
    stat(pid).is_some_and(|(_, is_zombie)| !is_zombie)
}

/// Sends a signal. A process that has exited is not an error.
///
/// # Errors
/// The process belongs to another user.
pub fn send(pid: i32, signal: Signal) -> anyhow::Result<()> {
    match signal::kill(Pid::from_raw(pid), signal) {
        Ok(()) | Err(Errno::ESRCH) => Ok(()),
        Err(error) => Err(error).with_context(|| format!("failed to signal process {pid}")),
    }
}
