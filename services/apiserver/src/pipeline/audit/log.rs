//! The audit log file, which is rotated to a timestamped backup when it reaches its size limit.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use jiff::{SignedDuration, Timestamp};
use trireme_machinery::time;
use trireme_service::tasks;

use super::backend::{Destination, count_dropped};
use super::queue::Queue;
use crate::config::Rotation;

const SECONDS_PER_DAY: i64 = 24 * 60 * 60;

/// The audit log's output.
pub(super) enum Log {
    Stdout(io::Stdout),
    File { path: PathBuf, file: File, size: u64, rotation: Rotation },
}

// === impl Log ===

impl Log {
    /// Opens a file, or standard output for `-`.
    pub(super) fn open(path: &Path, rotation: Rotation) -> io::Result<Self> {
        if path == Path::new("-") {
            return Ok(Self::Stdout(io::stdout()));
        }
        let file = open_append(path)?;
        Ok(Self::File { path: path.to_owned(), size: file.metadata()?.len(), file, rotation })
    }

    /// Writes events until the queue closes.
    pub(super) async fn run(mut self, mut queue: Queue) {
        while let Some(batch) = queue.next().await {
            let (lines, waiters): (Vec<_>, Vec<_>) = batch.into_iter().map(|item| (item.text, item.done)).unzip();
            let count = lines.len();
            let write = move || {
                let written = self.write(&lines, Timestamp::now());
                (self, written)
            };
            let (log, written) = match tasks::blocking(write).await {
                Ok(result) => result,
                // Propagate the panic: the server must not continue without its audit log.
                Err(error) => match error.try_into_panic() {
                    Ok(panic) => std::panic::resume_unwind(panic),
                    Err(_) => return,
                },
            };
            self = log;
            if let Err(error) = &written {
                count_dropped(Destination::Log, count);
                tracing::error!(%error, "failed to write audit events");
            }
            for done in waiters.into_iter().flatten() {
                // The receiver is gone if the request stopped waiting.
                let _ = done.send(written.is_ok());
            }
        }
    }

    /// Writes whole lines.
    pub(super) fn write(&mut self, lines: &[Vec<u8>], now: Timestamp) -> io::Result<()> {
        let (path, file, size, rotation) = match self {
            Self::Stdout(out) => {
                out.write_all(&lines.concat())?;
                return out.flush();
            }
            Self::File { path, file, size, rotation } => (path, file, size, rotation),
        };
        let mut text = Vec::new();
        for line in lines {
            let (current_size, line_size) = (*size + text.len() as u64, line.len() as u64);
            if current_size > 0 && current_size + line_size > rotation.max_bytes {
                file.write_all(&text)?;
                text.clear();
                // If rotation fails, keep appending to this file and retry after another `max_bytes`.
                *size = 0;
                match rotate(path, *rotation, now) {
                    Ok(new) => *file = new,
                    Err(error) => tracing::error!(%error, "failed to rotate the audit log"),
                }
            }
            text.extend_from_slice(line);
        }
        file.write_all(&text)?;
        *size += text.len() as u64;
        Ok(())
    }
}

/// Opens a file for appending, accessible only to its owner.
fn open_append(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

/// Renames the file to a backup, and starts a new one.
fn rotate(path: &Path, rotation: Rotation, now: Timestamp) -> io::Result<File> {
    let (prefix, suffix) = backup_affixes(path);
    let backup_path = |at| path.with_file_name(format!("{prefix}{}{suffix}", format_timestamp(at)));
    let mut at = now;
    while backup_path(at).try_exists()? {
        at += SignedDuration::from_millis(1);
    }
    fs::rename(path, backup_path(at))?;
    let new = open_append(path)?;
    if let Err(error) = remove_old_backups(path, rotation, now) {
        tracing::warn!(%error, "failed to remove rotated audit logs");
    }
    Ok(new)
}

/// Removes the backups that exceed the age or count limit.
fn remove_old_backups(path: &Path, rotation: Rotation, now: Timestamp) -> io::Result<()> {
    let (prefix, suffix) = backup_affixes(path);
    let length = format_timestamp(now).len();
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut backups: Vec<(String, PathBuf)> = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let time = name.strip_prefix(prefix.as_str()).and_then(|rest| rest.strip_suffix(suffix.as_str()));
        let is_time = |time: &&str| {
            time.len() == length && time.chars().all(|c| c.is_ascii_digit() || matches!(c, '-' | 'T' | '.'))
        };
        backups.extend(time.filter(is_time).map(|time| (time.to_owned(), entry.path())));
    }
    // The newest first.
    backups.sort_by(|a, b| b.cmp(a));
    let cutoff = now.as_second() - i64::from(rotation.max_age_days) * SECONDS_PER_DAY;
    let cutoff = format_timestamp(Timestamp::from_second(cutoff).unwrap_or(Timestamp::UNIX_EPOCH));
    for (index, (time, path)) in backups.iter().enumerate() {
        if (rotation.max_age_days > 0 && *time < cutoff) || (rotation.max_backups > 0 && index >= rotation.max_backups)
        {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// The prefix and suffix around the timestamp in a backup's name.
fn backup_affixes(path: &Path) -> (String, String) {
    let text = |part: Option<&std::ffi::OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
    let extension = text(path.extension());
    let suffix = if extension.is_empty() { extension } else { format!(".{extension}") };
    (format!("{}-", text(path.file_stem())), suffix)
}

/// Formats a timestamp for a file name, to the millisecond.
fn format_timestamp(now: Timestamp) -> String {
    time::format_micro(now).replace(':', "-").chars().take("2006-01-02T15-04-05.000".len()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(directory: &Path) -> Vec<String> {
        let names = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }

    #[test]
    fn rotates_full_files_and_removes_the_oldest() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        fs::write(dir.path().join("audit-of-mine.log"), "").unwrap();
        let second = |second| Timestamp::from_second(second).unwrap();
        let rotation = Rotation { max_bytes: 8, max_age_days: 1, max_backups: 2 };
        let mut log = Log::open(&path, rotation).unwrap();
        for (at, line) in (0..5).zip([b"one\n", b"two\n", b"xyz\n", b"far\n", b"end\n"]) {
            log.write(&[line.to_vec()], second(at)).unwrap();
        }
        assert_eq!(
            names(dir.path()),
            [
                "audit-1970-01-01T00-00-02.000.log",
                "audit-1970-01-01T00-00-04.000.log",
                "audit-of-mine.log",
                "audit.log"
            ]
        );
        assert_eq!(fs::read(&path).unwrap(), b"end\n");

        // A reopened log appends, and an oversized line is not split.
        let mut log = Log::open(&path, rotation).unwrap();
        log.write(&[b"much too long\n".to_vec(), b"a\n".to_vec()], second(2 * SECONDS_PER_DAY)).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"a\n");
        assert_eq!(fs::read(dir.path().join("audit-1970-01-03T00-00-00.001.log")).unwrap(), b"much too long\n");
    }
}
