//! Loads an archive onto the nodes of this machine.

use std::{
    collections::BTreeSet,
    io::Read,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
};

use anyhow::ensure;

use super::LoadedImages;
use crate::state::{StateDir, joined::NodeSettings};

/// The name, directory and containerd socket of each running node.
pub fn running_nodes(state: &StateDir) -> anyhow::Result<Vec<(String, PathBuf, PathBuf)>> {
    let names = match (state.cluster()?, NodeSettings::read(state)?) {
        (Some(cluster), _) => cluster.nodes.keys().map(|n| (*n, cluster.node_name(*n))).collect(),
        (None, node) => Vec::from_iter(node.map(|node| (1, node.name))),
    };
    let nodes = names.into_iter().map(|(n, name)| (name, state.node_dir(n), state.socket(n)));
    let running: Vec<_> = nodes.filter(|(.., socket)| UnixStream::connect(socket).is_ok()).collect();
    ensure!(!running.is_empty(), "no node is running in {}", state.root().display());
    Ok(running)
}

/// Returns the names of the images and of the nodes. `on_stored` gets the archive's file, before another can replace it.
pub fn load(
    state: &StateDir,
    archive: &mut dyn Read,
    on_stored: impl FnOnce(&Path) -> anyhow::Result<()>,
) -> anyhow::Result<(BTreeSet<String>, Vec<String>)> {
    let (loaded, nodes) = (LoadedImages::new(state.root()), running_nodes(state)?);
    loaded.add(archive, |file| {
        on_stored(file)?;
        nodes.into_iter().map(|(name, directory, socket)| loaded.sync(&directory, &socket).map(|()| name)).collect()
    })
}
