//! The audit log file. A full one is renamed with a timestamp.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use jiff::{SignedDuration, Timestamp};
use trireme_machinery::time;

use super::backend::{Destination, lost};
use super::queue::Queue;
use crate::config::Rotation;

const DAY: i64 = 24 * 60 * 60;

/// The audit log's output.
pub(super) enum Log {
    Output(io::Stdout),
    File { path: PathBuf, file: File, size: u64, rotation: Rotation },
}

// === impl Log ===

impl Log {
    /// Opens a file, or standard output for `-`.
    pub(super) fn open(path: &Path, rotation: Rotation) -> io::Result<Self> {
        if path == Path::new("-") {
            return Ok(Self::Output(io::stdout()));
        }
        let file = begin(path)?;
        Ok(Self::File { path: path.to_owned(), size: file.metadata()?.len(), file, rotation })
    }

    /// Writes events until the queue closes.
    pub(super) async fn run(mut self, mut queue: Queue) {
        while let Some(batch) = queue.next().await {
            let (lines, waiting): (Vec<_>, Vec<_>) = batch.into_iter().map(|item| (item.text, item.done)).unzip();
            let count = lines.len();
            let write = move || {
                let written = self.write(&lines, Timestamp::now());
                (self, written)
            };
            let (retained, written) = match tokio::task::spawn_blocking(write).await {
                Ok(done) => done,
                // Propagate the panic: the server must not continue without its audit log.
                Err(ended) => match ended.try_into_panic() {
                    Ok(panic) => std::panic::resume_unwind(panic),
                    Err(_) => return,
                },
            };
            self = retained;
            if let Err(error) = &written {
                lost(Destination::Log, count);
                tracing::error!(%error, "failed to write audit events");
            }
            for done in waiting.into_iter().flatten() {
                // The receiver is gone if the request stopped waiting.
                let _ = done.send(written.is_ok());
            }
        }
    }

    /// Writes whole lines.
    pub(super) fn write(&mut self, lines: &[Vec<u8>], now: Timestamp) -> io::Result<()> {
        let (path, file, size, rotation) = match self {
            Self::Output(out) => {
                out.write_all(&lines.concat())?;
                return out.flush();
            }
            Self::File { path, file, size, rotation } => (path, file, size, rotation),
        };
        let mut text = Vec::new();
        for line in lines {
            let (here, more) = (*size + text.len() as u64, line.len() as u64);
            if here > 0 && here + more > rotation.size {
                file.write_all(&text)?;
                text.clear();
                // If rotation fails, keep writing to this file for another full size.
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
fn begin(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

/// Renames the file to a backup, and starts a new one.
fn rotate(path: &Path, rotation: Rotation, now: Timestamp) -> io::Result<File> {
    let (before, suffix) = backup_affixes(path);
    let backup_path = |at| path.with_file_name(format!("{before}{}{suffix}", stamp(at)));
    let mut at = now;
    while backup_path(at).try_exists()? {
        at += SignedDuration::from_millis(1);
    }
    fs::rename(path, backup_path(at))?;
    let new = begin(path)?;
    if let Err(error) = clean(path, rotation, now) {
        tracing::warn!(%error, "failed to remove rotated audit logs");
    }
    Ok(new)
}

/// Removes the backups that exceed the age or count limit.
fn clean(path: &Path, rotation: Rotation, now: Timestamp) -> io::Result<()> {
    let (before, suffix) = backup_affixes(path);
    let length = stamp(now).len();
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut full: Vec<(String, PathBuf)> = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let time = name.strip_prefix(before.as_str()).and_then(|rest| rest.strip_suffix(suffix.as_str()));
        let is_time = |time: &&str| {
            time.len() == length && time.chars().all(|c| c.is_ascii_digit() || matches!(c, '-' | 'T' | '.'))
        };
        full.extend(time.filter(is_time).map(|time| (time.to_owned(), entry.path())));
    }
    // The newest first.
    full.sort_by(|a, b| b.cmp(a));
    let oldest = now.as_second() - i64::from(rotation.days) * DAY;
    let oldest = stamp(Timestamp::from_second(oldest).unwrap_or(Timestamp::UNIX_EPOCH));
    for (index, (time, path)) in full.iter().enumerate() {
        if (rotation.days > 0 && *time < oldest) || (rotation.files > 0 && index >= rotation.files) {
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
fn stamp(now: Timestamp) -> String {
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
        let rotation = Rotation { size: 8, days: 1, files: 2 };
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
        log.write(&[b"much too long\n".to_vec(), b"a\n".to_vec()], second(2 * DAY)).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"a\n");
        assert_eq!(fs::read(dir.path().join("audit-1970-01-03T00-00-00.001.log")).unwrap(), b"much too long\n");
    }
}
