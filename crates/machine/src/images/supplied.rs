//! Records which images a node has got from archives. No registry has them, so they are imported again if they go.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    time::SystemTime,
};

use serde::{Deserialize, Serialize};

use super::{Catalog, LoadedImages, containerd, loaded};
use crate::state;

/// Below a node's directory.
const RECORD_FILE: &str = "containerd/supplied.json";
const DATABASE_FILE: &str = "containerd/root/io.containerd.metadata.v1.bolt/meta.db";

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) images: BTreeSet<String>,
    /// Those of `--images`.
    pub(super) archives: Vec<PathBuf>,
}

impl Record {
    /// A damaged record is written again at the next start.
    pub(super) fn read(node_dir: &Path) -> Self {
        state::read_json(&node_dir.join(RECORD_FILE)).ok().flatten().unwrap_or_default()
    }

    /// Leaves out the images that the node does not have, so that a failed import is not repeated forever.
    pub(super) fn write(mut self, node_dir: &Path, socket: &Path) {
        let written = present(socket).and_then(|present| {
            self.images.retain(|name| present.contains(name));
            state::write_json(&node_dir.join(RECORD_FILE), &self)
        });
        if let Err(error) = written {
            crate::notices::warn(format_args!("failed to record the node's images: {error:#}"));
        }
    }
}

fn present(socket: &Path) -> anyhow::Result<BTreeSet<String>> {
    Ok(containerd::run(socket, &["--timeout=5s", "images", "ls", "--quiet"])?.lines().map(str::to_owned).collect())
}

/// When the node's containerd last changed anything.
pub(crate) fn last_change(node_dir: &Path) -> Option<SystemTime> {
    fs::metadata(node_dir.join(DATABASE_FILE)).and_then(|file| file.modified()).ok()
}

pub(crate) fn missing(node_dir: &Path, socket: &Path) -> anyhow::Result<Vec<String>> {
    Ok(Record::read(node_dir).images.difference(&present(socket)?).cloned().collect())
}

/// Imports the archives that still exist. `root` is the state directory.
pub(crate) fn import_again(root: &Path, node_dir: &Path, socket: &Path) -> anyhow::Result<()> {
    let mut archives = Record::read(node_dir).archives;
    archives.retain(|archive| archive.exists());
    loaded::forget_imports(node_dir)?;
    Catalog::open(&LoadedImages::new(root), &archives)?.import(node_dir, socket)
}
