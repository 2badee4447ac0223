//! Saves a running cluster's objects and keys in one file.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use trireme_cluster::Spec;
use trireme_machine::state::{LocalCluster, StateDir, keys};

use super::{
    Included, Passphrase, directory,
    format::{self, Manifest},
    source::{self, Source},
    volumes,
};
use crate::converge;

/// Where a cluster's data and keys are. Ports and keys may change between two backups.
#[derive(Default)]
pub struct Cluster {
    endpoints: Vec<String>,
    pki: PathBuf,
    state: Option<StateDir>,
    /// The settings of a cluster of `trireme up`.
    local: Option<LocalCluster>,
    spec: Option<Spec>,
    /// The data directory of its store member, if it has only one on this machine.
    data: Option<PathBuf>,
    /// Whether the API server was given an encryption configuration other than the one in `pki`.
    has_external_keys: bool,
}

impl Cluster {
    /// A cluster without a state directory.
    pub fn at(endpoints: Vec<String>, pki: PathBuf) -> Self {
        Self { endpoints, pki, ..Self::default() }
    }

    /// The cluster in a state directory.
    pub fn locate(state_dir: &Path) -> anyhow::Result<Self> {
        let not_found = || format!("there is no cluster in {}; use --state-dir", state_dir.display());
        let state = StateDir::existing(state_dir).with_context(not_found)?;
        let cluster = state.cluster()?.with_context(not_found)?;
        let ports = state.ports()?;
        let client_ports =
            (1..=cluster.store_members).filter_map(|n| ports.get(&trireme_cluster::store_port_name("store", n)));
        let settings = fs::read_to_string(state.root().join("options")).unwrap_or_default();
        let spec = state.spec()?;
        let data = converge::store_data_dir(&state, &spec.clone().unwrap_or_default(), "store-1");
        Ok(Self {
            data: (cluster.store_members == 1).then_some(data),
            endpoints: client_ports.map(|port| format!("https://127.0.0.1:{port}")).collect(),
            pki: state.pki_dir(),
            local: Some(cluster),
            spec,
            has_external_keys: settings.contains("apiserver.encryption-provider-config"),
            state: Some(state),
        })
    }

    /// Whether it is a cluster of `trireme up`, and none of its processes runs.
    fn is_stopped(&self) -> anyhow::Result<bool> {
        let Some(state) = &self.state else { return Ok(false) };
        Ok(state.processes().running()?.is_empty())
    }
}

/// One backup to take.
pub struct Request<'a> {
    /// The cluster to save.
    pub cluster: Cluster,
    /// Without one, the backup is not encrypted.
    pub passphrase: Option<&'a Passphrase>,
    /// The files to save besides the store.
    pub files: Included,
    /// A directory for temporary files. It is used only if there are such files.
    pub scratch: &'a Path,
    /// Whether to use a member without a quorum, or the data of one that is stopped.
    pub allow_stale: bool,
    /// Gets the size of each part of the store's snapshot, and that of the rest.
    pub on_part: &'a dyn Fn(u64, u64),
}

/// A backup that is complete.
pub struct Saved {
    /// The store's revision.
    pub revision: i64,
    /// The file's size.
    pub bytes: u64,
}

impl Request<'_> {
    /// The file appears only when it is complete and on disk, and never replaces another.
    pub fn save(&self, path: &Path) -> anyhow::Result<Saved> {
        ensure!(!path.exists(), "{} already exists", path.display());
        let write_error = || format!("failed to write {}", path.display());
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut prefix = path.file_name().with_context(write_error)?.to_owned();
        prefix.push(".");
        let partial = tempfile::Builder::new().prefix(&prefix).suffix(directory::PARTIAL_SUFFIX).tempfile_in(dir);
        let mut partial = partial.with_context(write_error)?;
        // Keeps another schedule's retention from deleting it. Some network filesystems have no locks.
        let _unsupported = partial.as_file().try_lock();
        let revision = self.write(partial.as_file_mut())?;
        let persist = || -> io::Result<u64> {
            partial.as_file().sync_all()?;
            let size = partial.persist_noclobber(path)?.metadata()?.len();
            File::open(dir)?.sync_all()?;
            Ok(size)
        };
        Ok(Saved { revision, bytes: persist().with_context(write_error)? })
    }

    /// Writes a backup and returns its revision.
    pub fn write(&self, output: &mut dyn Write) -> anyhow::Result<i64> {
        let cluster = &self.cluster;
        if cluster.has_external_keys {
            trireme_machine::notices::warn(
                "the backup lacks the file of --encryption-provider-config, which Secrets need; save it too",
            );
        }
        let source = match (Source::connect(&cluster.endpoints, &cluster.pki, self.allow_stale), &cluster.data) {
            (Err(_), Some(data)) if self.allow_stale => Err(data),
            (Err(_), _) if cluster.is_stopped()? => {
                bail!("the cluster is stopped; start it with `trireme up`, and then repeat this command")
            }
            (source, _) => Ok(source?),
        };
        if let (true, Some(state), Some(local)) = (self.files.volumes, &cluster.state, &cluster.local) {
            match volumes::list(state) {
                Ok(list) => {
                    let count = volumes::check(state, local, &list)?;
                    trireme_machine::notices::report(format_args!("Bound volumes in the backup: {count}"));
                }
                // A cluster whose API server is down needs its backup the most.
                Err(error) => {
                    trireme_machine::notices::warn(format_args!("cannot check that every volume is saved: {error:#}"))
                }
            }
        }
        let manifest = Manifest {
            created: Timestamp::now(),
            trireme: env!("CARGO_PKG_VERSION").to_owned(),
            nodes: cluster.local.as_ref().map(|local| local.nodes.len() - local.pooled.len()),
            pooled: cluster.local.as_ref().map(|local| local.pooled.clone()).unwrap_or_default(),
            instance: cluster.local.as_ref().map(|local| local.id.clone()),
            network: cluster.local.as_ref().map(|local| local.network),
            ranges: cluster.spec.as_ref().map(|spec| spec.network.clone()),
            spec: cluster.spec.as_ref().map(serde_json::to_value).transpose()?,
            first_node: cluster.local.as_ref().map(|local| local.node_name(1)),
            api_names: cluster.spec.as_ref().map(|spec| spec.api.names.clone()).unwrap_or_default(),
            files: self.files,
            pki: keys::read(&cluster.pki)?,
        };
        format::write(output, self.passphrase, &manifest, |contents| {
            if let Some(state) = cluster.state.as_ref().filter(|_| !manifest.files.is_empty()) {
                manifest.files.write(state, self.scratch, contents)?;
            }
            let revision = match source {
                Ok(running) => running.download(contents, self.on_part)?,
                Err(data) => source::copy_stopped(data, contents)?,
            };
            // Its Secrets may be encrypted with a key that the manifest lacks.
            ensure!(keys::read(&cluster.pki)? == manifest.pki, "the keys were rotated during the backup; repeat it");
            Ok(revision)
        })
    }
}

/// Creates a directory for backups, which only its owner can read, unless it exists.
pub fn ensure_directory(path: &Path) -> anyhow::Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.with_context(|| format!("failed to create the directory {}", path.display()))
}
