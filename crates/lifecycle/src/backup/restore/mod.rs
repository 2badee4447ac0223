//! Prepares a new cluster from a backup. It verifies the whole file before it writes anything, and writes only to empty
//! directories.

mod settings;

use std::{
    fs::{self, File},
    io::{self, Read, Seek as _, Write},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use trireme_machine::{
    removal::{self, Record},
    shell,
    state::{StateDir, keys, lock},
};

use super::{
    Included, Passphrase, files,
    format::{self, Manifest},
    snapshot::Inspector,
    source::revision_bump,
};
use crate::{converge, membership::registry::Registry};

/// Entries that do not count as a directory's contents.
const IGNORED_ENTRIES: [&str; 2] = ["lost+found", "lock"];

/// The initial data of a restored store. The store implements it, and this crate may not depend on a service.
pub trait Seed: Sized {
    /// Loads and verifies a snapshot, and raises its revision by `bump`.
    fn read(snapshot: &mut dyn Read, bump: i64) -> anyhow::Result<Self>;
    /// The raised revision.
    fn revision(&self) -> i64;
    /// The number of keys.
    fn keys(&self) -> usize;
    /// Writes it to the data directory of one member.
    fn write(&self, directory: &Path) -> anyhow::Result<()>;
}

/// A verified backup.
pub struct Backup<S> {
    manifest: Manifest,
    seed: S,
    /// The revision at which it was taken.
    revision: i64,
    /// The bridge's network under `trireme up`.
    network: Option<[u8; 3]>,
    registry: Registry,
    /// Its volumes and history, if they are needed.
    archive: Option<File>,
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

impl<S: Seed> Backup<S> {
    /// Reads and verifies a whole file. If it is meant for `state_dir`, its volumes and history are spooled beside that.
    pub fn read(input: impl Read, passphrase: Option<&Passphrase>, state_dir: Option<&Path>) -> anyhow::Result<Self> {
        let now = Timestamp::now();
        let state_dir = state_dir.map(std::path::absolute).transpose()?;
        // The state directory must not exist before the backup is verified.
        let directory = state_dir.as_deref().and_then(|dir| dir.ancestors().find(|path| path.is_dir()));
        let mut spool = directory.map(|directory| Spool { directory, file: None });
        let load = |manifest: &Manifest, snapshot: &mut dyn Read| {
            keys::validate(&manifest.pki)?;
            match &mut spool {
                _ if manifest.files.is_empty() => {}
                Some(spool) => files::read(snapshot, spool)?,
                None => files::read(snapshot, &mut io::sink())?,
            }
            let mut snapshot = Inspector::new(snapshot);
            let seed = S::read(&mut snapshot, revision_bump(manifest.created, now))?;
            // Earlier versions did not record the network.
            let network = manifest.network.or_else(|| converge::network_of(snapshot.load_balancer_addresses()));
            Ok((seed, network, snapshot.registry()))
        };
        let (manifest, (seed, network, registry)) = format::read(input, passphrase, load)?;
        let revision = seed.revision() - revision_bump(manifest.created, now);
        Ok(Self { manifest, seed, revision, network, registry, archive: spool.and_then(|spool| spool.file) })
    }

    /// The files that it has besides the store.
    pub fn files(&self) -> Included {
        self.manifest.files
    }

    /// The number of nodes that it had under `trireme up`.
    pub fn nodes(&self) -> Option<usize> {
        self.manifest.nodes
    }

    /// Creates a state directory, and returns the warnings. A copy is a separate cluster.
    pub fn restore_state_dir(&self, dir: &Path, store_members: u8, is_copy: bool) -> anyhow::Result<Vec<String>> {
        let state = StateDir::open(dir)?;
        let _lock = lock::acquire(state.root())?;
        let members = Vec::from_iter((1..=store_members).map(|n| state.data_dir(&format!("store-{n}"))));
        populate(&[dir], || {
            self.write(&state.pki_dir(), &members)?;
            if let Some(mut archive) = self.archive.as_ref().map(File::try_clone).transpose()? {
                archive.rewind()?;
                files::extract(archive, &state)?;
            }
            state.protect_contents()?;
            settings::write(&state, self, store_members, is_copy)
        })
    }

    /// Writes the keys and the members' data, for a cluster without a state directory.
    pub fn restore_directories(&self, pki: &Path, members: &[PathBuf]) -> anyhow::Result<()> {
        let dirs = Vec::from_iter(members.iter().map(PathBuf::as_path).chain([pki]));
        populate(&dirs, || self.write(pki, members))
    }

    fn write(&self, pki: &Path, members: &[PathBuf]) -> anyhow::Result<()> {
        keys::write(pki, &self.manifest.pki)?;
        members.iter().try_for_each(|dir| self.seed.write(dir))
    }
}

impl<S: Seed> std::fmt::Display for Backup<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} keys at revision {}, taken {:.0}", self.seed.keys(), self.revision, self.manifest.created)
    }
}

/// Fails if a cluster has files in this directory, or still runs from it.
pub fn check_state_dir(dir: &Path) -> anyhow::Result<()> {
    ensure_empty(&[dir])?;
    ensure!(
        !StateDir::deleted(dir)?.processes().any_started_here()?,
        "the cluster that was in {} is still running; stop it with `trireme down --state-dir {}`",
        dir.display(),
        shell::quoted(dir)
    );
    Ok(())
}

/// Populates empty directories, and empties them again on failure: a partial restore must not look like a cluster.
fn populate<T>(dirs: &[&Path], write: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    ensure_empty(dirs)?;
    let records = dirs.iter().map(|dir| Record::new_entries(dir)).collect::<anyhow::Result<Vec<_>>>()?;

    write().inspect_err(|_| {
        for error in records.iter().filter_map(|record| removal::remove(record).err()) {
            trireme_machine::notices::warn(format_args!("{error:#}"));
        }
    })
}

/// Fails unless each directory is empty or absent.
pub fn ensure_empty(dirs: &[&Path]) -> anyhow::Result<()> {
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
