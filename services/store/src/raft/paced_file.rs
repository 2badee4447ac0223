//! Writes a large file without building up unsynced data.
//!
//! Syncing a gigabyte at once occupies the disk for seconds, during which the log's syncs, and so all writes, wait.
use std::fs::File;
use std::io::{self, Write};

/// The number of bytes after which the file is synced.
const SYNC_BYTES: usize = 8 << 20;

/// Syncs the file as it grows. The caller syncs the rest.
pub(super) struct PacedFile<'a> {
    file: &'a File,
    unsynced: usize,
}

impl<'a> PacedFile<'a> {
    pub(super) fn new(file: &'a File) -> Self {
        Self { file, unsynced: 0 }
    }
}

impl Write for PacedFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced >= SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
        }
        self.file.write(bytes).inspect(|written| self.unsynced += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
