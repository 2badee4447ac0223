//! A value that is rebuilt when its files change.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::Error;

/// The minimum interval between checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A value that is built from files and rebuilt when they change.
pub struct Reloading<T> {
    value: ArcSwap<T>,
    load: Box<dyn Fn() -> Result<T, Error> + Send + Sync>,
    files: Vec<PathBuf>,
    last_check: Mutex<LastCheck>,
}

struct LastCheck {
    at: Instant,
    stamps: Vec<Option<(SystemTime, u64)>>,
}

impl<T> Reloading<T> {
    /// Builds the value from `files`. With an empty list it never changes.
    ///
    /// # Errors
    /// Returns the error of `load`.
    pub fn new(
        files: Vec<PathBuf>,
        load: impl Fn() -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, Error> {
        // Take the stamps before building the value, so that a change in between is detected.
        let last_check = Mutex::new(LastCheck { at: Instant::now(), stamps: stamps(&files) });
        let value = ArcSwap::from_pointee(load()?);
        Ok(Arc::new(Self { value, load: Box::new(load), files, last_check }))
    }

    /// Returns the value for the current files, or the last good one while they are invalid.
    #[must_use]
    pub fn get(&self) -> Arc<T> {
        if !self.files.is_empty() {
            self.refresh();
        }
        self.value.load_full()
    }

    fn refresh(&self) {
        // One caller checks the files; the others use the current value.
        let Some(mut last_check) = self.last_check.try_lock() else { return };
        if last_check.at.elapsed() < CHECK_INTERVAL {
            return;
        }
        last_check.at = Instant::now();
        let stamps = stamps(&self.files);
        if stamps == last_check.stamps {
            return;
        }
        match (self.load)() {
            Ok(value) => {
                tracing::info!(file = %self.files[0].display(), "reloaded certificate files");
                self.value.store(Arc::new(value));
                last_check.stamps = stamps;
            }
            // The files may be partly written. Keep the old stamps, so that the next check retries.
            Err(error) => tracing::warn!(%error, "failed to reload certificate files; keeping the previous ones"),
        }
    }
}

fn stamps(files: &[PathBuf]) -> Vec<Option<(SystemTime, u64)>> {
    files
        .iter()
        .map(|file| {
            let meta = std::fs::metadata(file).ok()?;
            Some((meta.modified().ok()?, meta.len()))
        })
        .collect()
}

/// Reads a file, with its name in the error.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|source| Error::Read { path: path.to_owned(), source })
}

/// The placeholder path for inline data in error messages.
pub(super) fn inline_data_placeholder() -> PathBuf {
    PathBuf::from("<inline>")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use std::sync::atomic::{AtomicUsize, Ordering};

    use trireme_testkit::poll;

    use super::*;

    #[tokio::test]
    async fn partly_written_files_keep_the_last_good_value() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("number");
        std::fs::write(&file, "1").unwrap();
        let loads = Arc::new(AtomicUsize::new(0));
        let (source, count) = (file.clone(), Arc::clone(&loads));
        let number = Reloading::new(vec![file.clone()], move || {
            count.fetch_add(1, Ordering::SeqCst);
            let text = std::fs::read_to_string(&source).unwrap();
            text.parse::<u32>().map_err(|_| Error::Certificate(text.clone()))
        });
        let number = number.unwrap();
        std::fs::write(&file, "half").unwrap();
        // The reload is retried although the file has not changed again, since a failure keeps the old stamps.
        for attempt in 2..4 {
            poll::until_true("another reload attempt", || {
                *number.get() == 1 && loads.load(Ordering::SeqCst) == attempt
            })
            .await
            .unwrap();
        }
        assert_eq!(*number.get(), 1);
        std::fs::write(&file, "2").unwrap();
        poll::until_true("the new value", || *number.get() == 2).await.unwrap();
    }
}
