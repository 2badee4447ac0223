//! `trireme restore`: prepares a new cluster from a backup.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::ensure;
use trireme_cluster::spec;
use trireme_lifecycle::backup::restore;
use trireme_machine::{shell, state::STATE_DIR};

use super::{PassphraseOptions, read};
use crate::ui::{state_dir::StateDirArg, sudo, terminal};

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
    let backup = read(&options.file, &options.passphrase, Some(dir))?;
    options.state_dir.prepare()?;
    for warning in backup.restore_state_dir(dir, options.store_members, options.copy)? {
        eprintln!("warning: {}", terminal::sanitize(&warning));
    }
    eprintln!("{}", backup.files().omissions());
    let nodes = backup.nodes().filter(|nodes| *nodes != 1).map(|nodes| format!(" --nodes {nodes}"));
    let flags = format!("--state-dir {}{}", shell::quoted(dir), nodes.unwrap_or_default());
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
