//! The passphrase of an encrypted backup. It is never a flag, which other users could see.
use std::{env, fs, os::unix::ffi::OsStringExt as _, path::PathBuf};

use anyhow::{Context as _, ensure};

const ENV_VAR: &str = "TRIREME_BACKUP_PASSPHRASE";

/// Where the passphrase comes from.
#[derive(clap::Args)]
pub(crate) struct PassphraseOptions {
    /// File with the backup's passphrase [default: $TRIREME_BACKUP_PASSPHRASE, else no encryption].
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

impl PassphraseOptions {
    pub(crate) fn read(&self) -> anyhow::Result<Option<Passphrase>> {
        let Some(file) = &self.passphrase_file else {
            return env::var_os(ENV_VAR).map(|text| Passphrase::new(text.into_vec()).context(ENV_VAR)).transpose();
        };
        let read = || Passphrase::new(fs::read(file)?);
        read().map(Some).with_context(|| file.display().to_string())
    }
}

pub(crate) struct Passphrase(Vec<u8>);

impl Passphrase {
    /// Trailing line endings are not part of the passphrase, since editors add them.
    pub(super) fn new(mut bytes: Vec<u8>) -> anyhow::Result<Self> {
        while matches!(bytes.last(), Some(b'\n' | b'\r')) {
            bytes.pop();
        }
        ensure!(!bytes.is_empty(), "the passphrase is empty");
        Ok(Self(bytes))
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}
