//! The commands that save and restore a cluster.

pub(crate) mod create;
mod file;
pub(crate) mod restore;

use std::{env, os::unix::ffi::OsStringExt as _, path::PathBuf};

use anyhow::Context as _;
use trireme_lifecycle::backup::Passphrase;

pub(crate) use self::file::read;

const ENV_VAR: &str = "TRIREME_BACKUP_PASSPHRASE";

/// Where the passphrase comes from. It is never a flag, which other users could see.
#[derive(clap::Args)]
pub(crate) struct PassphraseOptions {
    /// File with the backup's passphrase [default: $TRIREME_BACKUP_PASSPHRASE, else no encryption].
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

impl PassphraseOptions {
    fn read(&self) -> anyhow::Result<Option<Passphrase>> {
        match &self.passphrase_file {
            Some(file) => Passphrase::read(file).map(Some),
            None => env::var_os(ENV_VAR).map(|text| Passphrase::new(text.into_vec()).context(ENV_VAR)).transpose(),
        }
    }
}
