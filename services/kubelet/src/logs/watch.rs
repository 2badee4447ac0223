//! Waits for a log file to grow.
//!
//! The file is polled often, which is cheap. The container's state is checked soon after the last line, since
//! containers often exit then, and after that at growing intervals.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;
use trireme_service::Backoff;

/// The polling interval of the file.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The bounds of the interval between checks of the container's state.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Why [`Watch::wait`] returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WatchEvent {
    /// The file may have changed.
    Changed,
    /// It is time to check whether the container is still running.
    CheckState,
}

/// Watches one file by its name.
pub(super) struct Watch {
    path: PathBuf,
    /// The file's inode and length at the last poll.
    seen: Option<(u64, u64)>,
    check_intervals: Backoff,
    /// The time of the next state check.
    next_check: Instant,
}

impl Watch {
    /// Starts watching. The caller must then read the file to its end.
    pub(super) fn new(path: &Path) -> Self {
        let mut check_intervals = Backoff::new(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL).with_jitter(0.0);
        let next_check = Instant::now() + check_intervals.next_delay();
        Self { seen: inode_and_len(path), path: path.to_owned(), check_intervals, next_check }
    }

    /// Waits until there is something to do.
    pub(super) async fn wait(&mut self) -> WatchEvent {
        loop {
            let current = inode_and_len(&self.path);
            if current != self.seen {
                self.seen = current;
                self.check_intervals.reset();
                self.next_check = Instant::now() + self.check_intervals.next_delay();
                return WatchEvent::Changed;
            }
            if Instant::now() >= self.next_check {
                self.next_check = Instant::now() + self.check_intervals.next_delay();
                return WatchEvent::CheckState;
            }
            tokio::time::sleep_until(self.next_check.min(Instant::now() + POLL_INTERVAL)).await;
        }
    }
}

fn inode_and_len(path: &Path) -> Option<(u64, u64)> {
    std::fs::metadata(path).ok().map(|meta| (meta.ino(), meta.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[tokio::test]
    async fn state_checks_back_off_and_writes_are_detected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let mut file = std::fs::File::create(&path).unwrap();
        let mut watch = Watch::new(&path);
        let start = Instant::now();
        let mut checks = 0;
        while start.elapsed() < Duration::from_secs(2) {
            assert_eq!(watch.wait().await, WatchEvent::CheckState);
            checks += 1;
        }
        assert!((2..=5).contains(&checks), "{checks} times in two seconds");
        file.write_all(b"x").unwrap();
        assert_eq!(watch.wait().await, WatchEvent::Changed);
        let start = Instant::now();
        assert_eq!(watch.wait().await, WatchEvent::CheckState);
        assert!(start.elapsed() <= Duration::from_millis(1000), "the container may have exited after that line");
        std::fs::rename(&path, dir.path().join("0.log.1")).unwrap();
        assert_eq!(watch.wait().await, WatchEvent::Changed, "rotated");
        std::fs::write(&path, "").unwrap();
        assert_eq!(watch.wait().await, WatchEvent::Changed, "recreated");
    }
}
