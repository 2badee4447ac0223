//! Reads a backup file.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use anyhow::{Context as _, anyhow};
use indicatif::ProgressBar;
use trireme_lifecycle::backup::restore::{Backup, Seed};

use super::PassphraseOptions;

pub(crate) struct StoreSeed(trireme_store::backup::Seed);

impl Seed for StoreSeed {
    fn read(snapshot: &mut dyn Read, bump: i64) -> anyhow::Result<Self> {
        Ok(Self(trireme_store::backup::Seed::read(snapshot, bump)?))
    }

    fn revision(&self) -> i64 {
        self.0.revision()
    }

    fn keys(&self) -> usize {
        self.0.keys()
    }

    fn write(&self, directory: &Path) -> anyhow::Result<()> {
        self.0.write(directory).map_err(|error| anyhow!("failed to write {error}"))
    }
}

/// Reads and verifies a whole backup, or standard input for `-`.
pub(crate) fn read(
    file: &Path,
    passphrase: &PassphraseOptions,
    state_dir: Option<&Path>,
) -> anyhow::Result<Backup<StoreSeed>> {
    let passphrase = passphrase.read()?;
    let read = || Backup::read(open(file)?, passphrase.as_ref(), state_dir);
    read().with_context(|| format!("cannot restore {}", file.display()))
}

fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdin()));
    }
    if path.as_os_str().as_encoded_bytes().starts_with(b"s3://") && !path.exists() {
        return Err(io::Error::other("download the file with an S3 client first, or pipe it into `trireme restore -`"));
    }
    let file = File::open(path)?;
    Ok(Box::new(ProgressBar::new(file.metadata()?.len()).wrap_read(file)))
}
