//! Rotates the log files. A process keeps its file open and may outlive the agent, so the file is copied and truncated.

use std::{fs, io, path::Path, time::Duration};

use trireme_machine::process::Processes;
use trireme_service::tasks;

const MAX_BYTES: u64 = 10 << 20;
const INTERVAL: Duration = Duration::from_secs(10);

/// Rotates each log that has reached its size limit. Never returns.
pub(crate) async fn keep_rotated(processes: Processes) {
    loop {
        let directory = processes.log_dir();
        let _panicked = tasks::blocking(move || rotate_all(&directory, MAX_BYTES)).await;
        tokio::time::sleep(INTERVAL).await;
    }
}

fn rotate_all(directory: &Path, max_bytes: u64) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let log = entry.path();
        if log.extension().is_some_and(|extension| extension == "log")
            && entry.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() >= max_bytes)
            && let Err(error) = rotate(&log)
        {
            tracing::warn!(log = %log.display(), %error, "failed to rotate log");
        }
    }
}

/// Keeps two older files. Lines that are written between the copy and the truncation are lost.
fn rotate(log: &Path) -> io::Result<()> {
    let [newer, older] = ["1", "2"].map(|number| log.with_added_extension(number));
    let _absent = fs::rename(&newer, older);
    let copied = fs::copy(log, newer);
    // Also on a full disk, which this relieves.
    fs::File::options().write(true).open(log)?.set_len(0)?;
    copied.map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_process_keeps_writing_to_its_rotated_log() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let mut log = fs::File::options().create(true).append(true).open(path("a.log")).unwrap();
        for text in ["first", "second", "third", "end"] {
            log.write_all(text.as_bytes()).unwrap();
            rotate_all(directory.path(), 4);
        }
        let read = |name| fs::read_to_string(path(name)).unwrap();
        assert_eq!(["a.log", "a.log.1", "a.log.2"].map(read), ["end", "third", "second"]);
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 3);
    }
}
