//! `trireme restore`: prepares a new cluster from a backup. It verifies the whole file before it writes anything, and
//! writes only to empty directories.

mod settings;

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read, Seek as _, Write},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow, ensure};
use indicatif::ProgressBar;
use jiff::Timestamp;
use trireme_cluster::spec;
use trireme_lifecycle::{converge, membership::registry::Registry};
use trireme_machine::{
    shell,
    state::{STATE_DIR, StateDir, keys, lock},
};
use trireme_store::backup::Seed;

use super::{
    files,
    format::{self, Manifest},
    passphrase::PassphraseOptions,
    snapshot::Inspector,
    source::revision_bump,
};
use crate::ui::terminal;

/// Entries that do not count as a directory's contents.
const IGNORED_ENTRIES: [&str; 2] = ["lost+found", "lock"];

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The backup, or `-` for standard input.
    file: PathBuf,
    /// State directory to create. It must be empty or absent.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR)]
    state_dir: PathBuf,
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

/// A verified backup.
struct Backup {
    manifest: Manifest,
    seed: Seed,
    /// The revision at which it was taken.
    revision: i64,
    /// The bridge's network under `trireme up`.
    network: Option<[u8; 3]>,
    registry: Registry,
}

/// A temporary file that is created by the first write.
struct Spool<'a> {
    directory: &'a Path,
    file: Option<File>,
}

impl Write for Spool<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let file = self.file.take().map_or_else(|| tempfile::tempfile_in(self.directory), Ok)?;
        self.file.insert(file).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Restores a backup.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    if options.verify_only {
        return terminal::line(format_args!("the backup is intact: {}", Backup::read(options, &mut io::sink())?));
    }
    match &options.pki_dir {
        Some(pki) => restore_directories(options, pki),
        None => restore_state_directory(options),
    }
}

fn restore_state_directory(options: &Options) -> anyhow::Result<()> {
    let dir = options.state_dir.as_path();
    ensure_empty(&[dir])?;
    let flag = format!("--state-dir {}", shell::quoted(dir));
    let is_stopped = !StateDir::deleted(dir)?.processes().any_started_here()?;
    ensure!(
        is_stopped,
        "the cluster that was in {} is still running; stop it with `trireme down {flag}`",
        dir.display()
    );
    // Beside the state directory, which must not exist before the backup is verified.
    let absolute = std::path::absolute(dir)?;
    let mut archive = Spool { directory: absolute.ancestors().find(|path| path.is_dir()).unwrap_or(dir), file: None };
    let backup = Backup::read(options, &mut archive)?;

    let state = StateDir::open(dir)?;
    let _lock = lock::acquire(state.root())?;
    let members: Vec<_> = (1..=options.store_members).map(|n| state.data_dir(&format!("store-{n}"))).collect();
    populate(&[dir], || {
        backup.write(&state.pki_dir(), &members)?;
        if let Some(mut archive) = archive.file {
            archive.rewind()?;
            files::extract(archive, &state)?;
        }
        settings::write(&state, &backup, options)
    })?;
    eprintln!("{}", backup.manifest.files.omissions());
    let nodes = backup.manifest.nodes.filter(|nodes| *nodes != 1).map(|nodes| format!(" --nodes {nodes}"));
    terminal::line(format_args!("restored {backup}\nstart it with: trireme up {flag}{}", nodes.unwrap_or_default()))
}

fn restore_directories(options: &Options, pki: &Path) -> anyhow::Result<()> {
    let members = &options.data_dirs;
    ensure!(matches!(members.len(), 1 | 3 | 5), "--data-dirs needs 1, 3 or 5 directories");
    let dirs: Vec<&Path> = members.iter().map(PathBuf::as_path).chain([pki]).collect();
    ensure!(BTreeSet::from_iter(&dirs).len() == dirs.len(), "--data-dirs and --pki-dir name a directory twice");
    ensure_empty(&dirs)?;
    let backup = Backup::read(options, &mut io::sink())?;
    if !backup.manifest.files.is_empty() {
        eprintln!("warning: the backup's volumes and history are restored only into a state directory");
    }
    populate(&dirs, || backup.write(pki, members))?;
    terminal::line(format_args!("restored {backup}"))
}

impl Backup {
    /// Copies its files to `archive`.
    fn read(options: &Options, archive: &mut dyn Write) -> anyhow::Result<Self> {
        let passphrase = options.passphrase.read()?;
        let now = Timestamp::now();
        let mut read = || {
            let load = |manifest: &Manifest, snapshot: &mut dyn Read| {
                keys::validate(&manifest.pki)?;
                if !manifest.files.is_empty() {
                    files::read(snapshot, archive)?;
                }
                let mut snapshot = Inspector::new(snapshot);
                let seed = Seed::read(&mut snapshot, revision_bump(manifest.created, now))?;
                // Earlier versions did not record the network.
                let network = manifest.network.or_else(|| converge::network_of(snapshot.load_balancer_addresses()));
                Ok((seed, network, snapshot.registry()))
            };
            format::read(open(&options.file)?, passphrase.as_ref(), load)
        };
        let (manifest, (seed, network, registry)) =
            read().with_context(|| format!("cannot restore {}", options.file.display()))?;
        Ok(Self { revision: seed.revision() - revision_bump(manifest.created, now), manifest, seed, network, registry })
    }

    fn write(&self, pki: &Path, members: &[PathBuf]) -> anyhow::Result<()> {
        keys::write(pki, &self.manifest.pki)?;
        members.iter().try_for_each(|dir| self.seed.write(dir)).map_err(|error| anyhow!("failed to write {error}"))
    }
}

impl std::fmt::Display for Backup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} keys at revision {}, taken {:.0}", self.seed.keys(), self.revision, self.manifest.created)
    }
}

fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdin()));
    }
    let file = File::open(path)?;
    Ok(Box::new(ProgressBar::new(file.metadata()?.len()).wrap_read(file)))
}

/// Populates empty directories, and empties them again on failure: a partial restore must not look like a cluster.
fn populate(dirs: &[&Path], write: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    ensure_empty(dirs)?;
    write().inspect_err(|_| {
        for path in dirs.iter().flat_map(|dir| contents(dir).unwrap_or_default()) {
            if let Err(error) = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) } {
                eprintln!("warning: failed to remove {}: {error}", path.display());
            }
        }
    })
}

fn ensure_empty(dirs: &[&Path]) -> anyhow::Result<()> {
    for dir in dirs {
        let is_empty = contents(dir).with_context(|| dir.display().to_string())?.is_empty();
        ensure!(is_empty, "{} is not empty; a restore never replaces data, so move it aside first", dir.display());
    }
    Ok(())
}

fn contents(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| !IGNORED_ENTRIES.iter().any(|name| path.ends_with(name)));
    Ok(paths)
}
