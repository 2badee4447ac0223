//! The snapshots into which containerd unpacks layers, and whether their files are all on disk.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::Deserialize;

use super::containerd;

/// The start of the keys of the temporary views that reveal the layers' directories.
const VIEW_PREFIX: &str = "trireme-check-";

/// One snapshotter of a node's containerd.
pub(super) struct Snapshotter<'a> {
    pub(super) socket: &'a Path,
    pub(super) name: &'static str,
}

/// An unpacked layer.
pub(super) struct Layer {
    pub(super) key: String,
    pub(super) directory: PathBuf,
    /// What containerd measured when it had unpacked the layer, including data that was only in memory.
    recorded: Usage,
}

struct Usage {
    bytes: u64,
    inodes: u64,
}

struct Snapshot {
    parent: Option<String>,
    is_committed: bool,
}

/// Snapshots by key. The key of a container's snapshot is the container's ID.
struct Tree(BTreeMap<String, Snapshot>);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Mount {
    source: PathBuf,
    options: Vec<String>,
}

impl<'a> Snapshotter<'a> {
    /// The snapshotter that has the snapshots below containerd's `root`.
    pub(super) fn detect(root: &Path, socket: &'a Path) -> Self {
        let overlays = fs::read_dir(root.join("io.containerd.snapshotter.v1.overlayfs/snapshots"));
        let has_overlays = overlays.is_ok_and(|mut entries| entries.next().is_some());
        Self { socket, name: if has_overlays { "overlayfs" } else { "native" } }
    }

    /// Every unpacked layer.
    pub(super) fn layers(&self) -> anyhow::Result<Vec<Layer>> {
        let tree = self.tree()?;
        // An interrupted check leaves its views behind.
        self.remove_views()?;
        let mut committed = Vec::from_iter(tree.0.keys().filter(|key| tree.0[*key].is_committed));
        let usage = self.run_for("usage", &["-b"], committed.iter().copied())?;

        // The view of an image's top layer may name the directories of all its layers.
        committed.sort_by_key(|key| std::cmp::Reverse(tree.lineage(key).count()));
        let mut directories = BTreeMap::new();
        for key in committed {
            if !directories.contains_key(key.as_str()) {
                let view = format!("{VIEW_PREFIX}{}", directories.len());
                let mounts = self.run("view", &["--mounts", &view, key])?;
                directories.extend(tree.lineage(key).zip(mounted_directories(&mounts)?));
            }
        }
        self.remove_views()?;

        let layer = |row: Vec<&str>| {
            let [key, bytes, inodes] = row[..] else { return None };
            let recorded = Usage { bytes: bytes.parse().ok()?, inodes: inodes.parse().ok()? };
            Some(Layer { key: key.to_owned(), directory: directories.get(key)?.clone(), recorded })
        };
        containerd::rows(&usage).map(layer).collect::<Option<_>>().context("unexpected output of ctr snapshots usage")
    }

    /// The keys of these snapshots and of all that are based on them, children first.
    pub(super) fn with_descendants(&self, keys: &BTreeSet<&str>) -> anyhow::Result<Vec<String>> {
        Ok(self.tree()?.with_descendants(keys))
    }

    /// Removes snapshots in this order.
    pub(super) fn remove(&self, keys: &[String]) -> anyhow::Result<()> {
        self.run_for("rm", &[], keys).map(drop)
    }

    /// A view has no lease, so containerd's garbage collector may remove it first.
    fn remove_views(&self) -> anyhow::Result<()> {
        for view in self.tree()?.0.keys().filter(|key| key.starts_with(VIEW_PREFIX)) {
            match self.run("rm", &[view]) {
                Err(error) if self.tree()?.0.contains_key(view) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    fn tree(&self) -> anyhow::Result<Tree> {
        Tree::parse(&self.run("ls", &[])?).context("unexpected output of ctr snapshots ls")
    }

    fn run(&self, command: &str, arguments: &[&str]) -> anyhow::Result<String> {
        containerd::run(self.socket, &[&["snapshots", "--snapshotter", self.name, command], arguments].concat())
    }

    /// Runs a command for some snapshots, and not at all for none.
    fn run_for<'k>(
        &self,
        command: &str,
        flags: &[&str],
        keys: impl IntoIterator<Item = &'k String>,
    ) -> anyhow::Result<String> {
        let keys = Vec::from_iter(keys.into_iter().map(String::as_str));
        if keys.is_empty() { Ok(String::new()) } else { self.run(command, &[flags, &keys].concat()) }
    }
}

impl Layer {
    /// Whether the directory has lost files or data since it was unpacked.
    pub(super) fn is_damaged(&self) -> anyhow::Result<bool> {
        match Usage::measure(&self.directory) {
            Ok(usage) => Ok(usage.bytes < self.recorded.bytes || usage.inodes < self.recorded.inodes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            Err(error) => Err(error).with_context(|| self.directory.display().to_string()),
        }
    }
}

impl Usage {
    /// Counts as containerd does: allocated blocks, and a file with several links once.
    fn measure(directory: &Path) -> io::Result<Self> {
        let mut inodes = HashSet::new();
        let mut bytes = 0;
        let mut count = |metadata: fs::Metadata| {
            if inodes.insert(metadata.ino()) {
                bytes += metadata.blocks() * 512;
            }
        };
        count(fs::symlink_metadata(directory)?);
        let mut pending = vec![directory.to_owned()];
        while let Some(directory) = pending.pop() {
            for entry in fs::read_dir(directory)? {
                let entry = entry?;
                let metadata = entry.metadata()?;
                pending.extend(metadata.is_dir().then(|| entry.path()));
                count(metadata);
            }
        }
        Ok(Self { bytes, inodes: inodes.len() as u64 })
    }
}

impl Tree {
    fn parse(table: &str) -> Option<Self> {
        let snapshot = |row: Vec<&str>| {
            let (key, parent, kind) = match row[..] {
                [key, kind] => (key, None, kind),
                [key, parent, kind] => (key, Some(parent.to_owned()), kind),
                _ => return None,
            };
            Some((key.to_owned(), Snapshot { parent, is_committed: kind == "Committed" }))
        };
        containerd::rows(table).map(snapshot).collect::<Option<_>>().map(Self)
    }

    /// The key, its parent's key, and so on.
    fn lineage<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        std::iter::successors(Some(key), |key| self.0.get(*key)?.parent.as_deref())
    }

    fn with_descendants(&self, keys: &BTreeSet<&str>) -> Vec<String> {
        let is_affected = |key: &&String| self.lineage(key).any(|ancestor| keys.contains(ancestor));
        let mut affected = Vec::from_iter(self.0.keys().filter(is_affected).cloned());
        affected.sort_by_key(|key| std::cmp::Reverse(self.lineage(key).count()));
        affected
    }
}

/// The directories of a view, the top layer's first. A bind mount names only that one.
fn mounted_directories(json: &str) -> anyhow::Result<Vec<PathBuf>> {
    let [mount]: [Mount; 1] = serde_json::from_str(json).context("unexpected output of ctr snapshots view")?;
    Ok(match mount.options.iter().find_map(|option| option.strip_prefix("lowerdir=")) {
        Some(list) => list.split(':').map(PathBuf::from).collect(),
        None => vec![mount.source],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layer_is_removed_after_all_that_is_based_on_it() {
        let table = "KEY PARENT KIND\napp base Committed\nbase  Committed\ncontainer app Active\nother  Committed\n";
        let tree = Tree::parse(table).unwrap();
        assert_eq!(tree.with_descendants(&["base"].into()), ["container", "app", "base"]);
        assert_eq!(tree.with_descendants(&["app"].into()), ["container", "app"]);
    }

    #[test]
    fn an_overlay_names_the_directories_of_all_layers() {
        let overlay = r#"[{"Type": "overlay", "Source": "overlay", "Options": ["index=off", "lowerdir=/2/fs:/1/fs"]}]"#;
        assert_eq!(mounted_directories(overlay).unwrap(), ["/2/fs", "/1/fs"].map(PathBuf::from));
        let bind = r#"[{"Type": "bind", "Source": "/1/fs", "Options": ["ro", "rbind"]}]"#;
        assert_eq!(mounted_directories(bind).unwrap(), [PathBuf::from("/1/fs")]);
    }
}
