//! The records of what Trireme has created.
//!
//! None can be made for an arbitrary directory. Its name is fixed within a cluster's or a node's directory, or the
//! constructor checks evidence that Trireme has created it.

use std::{
    ffi::OsString,
    fs::{self, File},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use super::layout;
use crate::state::{StateDir, if_exists};

/// The file that a test server keeps locked in its directory while it runs.
pub const TEST_SERVER_LOCK: &str = "test-server.lock";

/// Files that Trireme has created, and may therefore remove.
#[derive(Debug)]
pub struct Record {
    /// The directory that has them. It may be a mount point or be reached through links, and it is not removed.
    pub(super) base: PathBuf,
    pub(super) scope: Scope,
}

#[derive(Debug)]
pub(super) enum Scope {
    /// The entries that match these rules. The others are reported.
    Entries(Vec<Rule>),
    /// One entry. The others do not concern this record.
    Entry(OsString, Kind),
}

/// Entries of one directory that are Trireme's.
#[derive(Debug, Clone)]
pub(super) struct Rule {
    /// A regular expression for the whole name.
    pub(super) pattern: String,
    pub(super) kind: Kind,
}

/// What Trireme creates under a name. An entry of another type is not Trireme's.
#[derive(Debug, Clone)]
pub(super) enum Kind {
    /// A file or a socket.
    File,
    /// A file that is a scheduled backup.
    Backup,
    Link,
    /// An executable file, or a link.
    Binary,
    /// A directory in which a user may have files too.
    Directory(Vec<Rule>),
    /// A directory whose contents are all Trireme's or a Pod's.
    Tree,
    /// A tree that is a PersistentVolume.
    Volume,
    /// Not Trireme's, although a later rule matches.
    Foreign,
}

impl Record {
    /// The files of a cluster, except for its kubeconfig, to which other tools add their credentials.
    pub fn cluster(state: &StateDir) -> Self {
        Self { base: state.root().to_owned(), scope: Scope::Entries(layout::cluster(state)) }
    }

    /// The files of node `n`.
    pub fn node(state: &StateDir, n: u8) -> Self {
        Self::entry(&state.node_dir(n), layout::node())
    }

    /// The state directory of the containerd of node `n`, in `/run`.
    pub fn runtime_state(state: &StateDir, n: u8) -> Self {
        Self::tree(&state.socket(n).with_extension(""))
    }

    /// The Pod addresses that node `n` has allocated while the cluster had the ID `id`.
    pub fn pod_addresses(state: &StateDir, n: u8, id: &str) -> Self {
        let base = state.node_dir(n).join("ipam");
        Self { base, scope: Scope::Entry(format!("trireme-{id}").into(), Kind::Tree) }
    }

    /// The temporary files of scheduled backups.
    pub fn backup_scratch(state: &StateDir) -> Self {
        Self::tree(&state.data_dir("agent").join("scratch"))
    }

    /// The store that a recovery prepares beside the member's data directory `data`.
    pub fn recovered_store(data: &Path) -> Self {
        Self::entry(&data.with_extension("new"), layout::store())
    }

    /// Whatever is created in `directory` from now on. Only a caller that holds it exclusively may use this.
    ///
    /// # Errors
    /// The directory exists, and cannot be listed.
    pub fn new_entries(directory: &Path) -> anyhow::Result<Self> {
        let mut rules = Vec::new();
        for entry in if_exists(directory, fs::read_dir)?.into_iter().flatten() {
            rules.push(Rule { pattern: regex::escape(&entry?.file_name().to_string_lossy()), kind: Kind::Foreign });
        }

        rules.extend([Kind::Tree, Kind::File, Kind::Link].map(|kind| Rule { pattern: ".*".to_owned(), kind }));
        Ok(Self { base: directory.to_owned(), scope: Scope::Entries(rules) })
    }

    /// The directory of a test server that was killed: it is this user's, and has a lock that no process holds.
    pub fn abandoned_test_server(directory: &Path) -> Option<Self> {
        if !is_own_temporary_directory(directory, "trireme-") {
            return None;
        }

        let lock = File::open(directory.join(TEST_SERVER_LOCK)).ok()?;
        lock.try_lock().ok()?;
        Some(Self::tree(directory))
    }

    /// The cluster's sockets and other files in `/run`.
    pub(crate) fn run_dir(state: &StateDir) -> Self {
        Self::tree(&state.run_dir())
    }

    /// The markers of the archives that the node with this directory has imported.
    pub(crate) fn import_markers(node_dir: &Path) -> Self {
        Self::tree(&node_dir.join("containerd/imported"))
    }

    /// The layers with which overlayfs was tried in the directory of a containerd.
    pub(crate) fn overlay_probe(containerd_dir: &Path) -> Self {
        Self::tree(&containerd_dir.join("overlay-probe"))
    }

    pub(super) fn tree(path: &Path) -> Self {
        Self::entry(path, Kind::Tree)
    }

    fn entry(path: &Path, kind: Kind) -> Self {
        let scope = match path.file_name() {
            Some(name) => Scope::Entry(name.to_owned(), kind),
            None => Scope::Entries(Vec::new()),
        };
        Self { base: Path::new(".").join(path.parent().unwrap_or(path)), scope }
    }
}

fn is_own_temporary_directory(directory: &Path, prefix: &str) -> bool {
    let has_prefix = directory.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(prefix.as_bytes()));
    let user = nix::unistd::geteuid().as_raw();
    has_prefix && directory.symlink_metadata().is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == user)
}
