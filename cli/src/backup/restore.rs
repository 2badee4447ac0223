//! `trireme restore`: prepares a new cluster from a backup.

use std::{
    collections::BTreeSet,
    env,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use trireme_cluster::spec;
use trireme_lifecycle::backup::restore;
use trireme_machine::{
    host, multicall,
    state::{STATE_DIR, StateDir},
};

use super::{PassphraseOptions, read};
use crate::{
    rootless::{self, Namespaces},
    ui::{
        names,
        state_dir::{self, StateDirArg},
        sudo, terminal,
    },
};

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The backup, or `-` for standard input.
    file: PathBuf,
    /// State directory to create. It must be empty or absent.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
    /// Number of store members: 1, 3 or 5.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = spec::parse_store_members)]
    store_members: u8,
    /// The --data-dir of every store member, for a cluster without a state directory.
    #[arg(long, value_name = "DIRS", value_delimiter = ',', requires = "pki_dir")]
    #[arg(conflicts_with_all = ["state_dir", "store_members"])]
    data_dirs: Vec<PathBuf>,
    /// The directory of `trireme pki`, for a cluster without a state directory.
    #[arg(long, value_name = "DIR", requires = "data_dirs")]
    pki_dir: Option<PathBuf>,
    #[command(flatten)]
    passphrase: PassphraseOptions,
    /// Restore a separate cluster, which never stops the original's machines and takes none of its virtual addresses.
    #[arg(long, conflicts_with = "data_dirs")]
    copy: bool,
    /// Check that the backup can be restored, and write nothing.
    #[arg(long)]
    verify_only: bool,
}

/// Restores a backup.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    if options.verify_only {
        return terminal::line(format_args!(
            "the backup is intact: {}",
            read(&options.file, &options.passphrase, None)?
        ));
    }
    match &options.pki_dir {
        Some(pki) => restore_directories(options, pki),
        None => restore_state_directory(options),
    }
}

fn restore_state_directory(options: &Options) -> anyhow::Result<()> {
    let dir = options.state_dir.path();
    restore::check_state_dir(dir)?;
    if names::of(dir).is_some() && !host::is_root() && rootless::checks::has_subordinate_ids() {
        // There the files of the volumes keep their owners.
        let mut command = rootless::as_owner_of_all_ids(multicall::current_binary()?);
        let status = command.args(env::args_os().skip(1)).status().context("cannot run rootlesskit")?;
        StateDir::existing(dir).filter(|_| status.success()).as_ref().map(Namespaces::open).transpose()?;
        rootless::exit_as(status);
    }
    let backup = read(&options.file, &options.passphrase, Some(dir))?;
    options.state_dir.prepare(false)?;
    for warning in backup.restore_state_dir(dir, options.store_members, options.copy)? {
        eprintln!("warning: {}", terminal::sanitize(&warning));
    }
    eprintln!("{}", backup.files().omissions());
    let nodes = backup.nodes().filter(|nodes| *nodes != 1).map(|nodes| format!(" --nodes {nodes}"));
    let flags = state_dir::option(dir) + &nodes.unwrap_or_default();
    let sudo = sudo::prefix();
    terminal::line(format_args!("restored {backup}\nstart it with: {sudo}trireme up {flags}"))
}

fn restore_directories(options: &Options, pki: &Path) -> anyhow::Result<()> {
    let members = &options.data_dirs;
    ensure!(matches!(members.len(), 1 | 3 | 5), "--data-dirs needs 1, 3 or 5 directories");
    let dirs: Vec<&Path> = members.iter().map(PathBuf::as_path).chain([pki]).collect();
    ensure!(BTreeSet::from_iter(&dirs).len() == dirs.len(), "--data-dirs and --pki-dir name a directory twice");
    restore::ensure_empty(&dirs)?;
    let backup = read(&options.file, &options.passphrase, None)?;
    if !backup.files().is_empty() {
        eprintln!("warning: the backup's volumes and history are restored only into a state directory");
    }
    backup.restore_directories(pki, members)?;
    terminal::line(format_args!("restored {backup}"))
}
