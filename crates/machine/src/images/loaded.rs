//! The archives that `trireme image load` stored, so that nodes which start later get them too.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

use super::{
    archive::{self, Contents},
    containerd,
    supplied::Record,
};
use crate::{removal, state};

/// The directory, below a node's, with an empty file for each archive that it has imported.
const MARKERS: &str = "containerd/imported";

/// The directory of a cluster's loaded archives. Each is named `TIME-NAMES.tar`: when it was loaded, and a hash of its
/// images' names.
#[derive(Clone)]
pub struct LoadedImages {
    directory: PathBuf,
}

impl LoadedImages {
    /// The archives of the cluster whose state directory, or whose nodes' shared directory, is `root`.
    pub fn new(root: &Path) -> Self {
        Self { directory: root.join("loaded-images") }
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Stores an archive and calls `distribute` with its file. If that succeeds, the archive replaces earlier ones with the same
    /// image names; otherwise it is removed. Returns the names and the result of `distribute`.
    pub fn add<T>(
        &self,
        input: impl Read,
        distribute: impl FnOnce(&Path) -> anyhow::Result<T>,
    ) -> anyhow::Result<(BTreeSet<String>, T)> {
        let _lock = state::lock::acquire(&self.directory)?;
        let incoming = self.directory.join("incoming");
        let names = receive(input, &incoming).inspect_err(|_| drop(fs::remove_file(&incoming)))?;
        let suffix = format!("-{}.tar", hex::encode(&Sha256::digest(serde_json::to_vec(&names)?)[..8]));
        let earlier = self.archives()?;
        let path = self.directory.join(format!("{:020}{suffix}", Timestamp::now().as_nanosecond()));
        fs::rename(&incoming, &path)?;
        // A power cut must not lose both this archive and the one that it replaces.
        File::open(&self.directory)?.sync_all()?;
        let result = distribute(&path).inspect_err(|_| drop(fs::remove_file(&path)))?;
        for replaced in earlier.iter().filter(|path| path.to_string_lossy().ends_with(&suffix)) {
            fs::remove_file(replaced)?;
        }
        Ok((names, result))
    }

    /// Imports the archives that the node with this directory has not imported yet, oldest first.
    pub fn sync(&self, node_dir: &Path, socket: &Path) -> anyhow::Result<()> {
        for path in self.archives()?.iter().filter(|path| !is_imported(node_dir, path)) {
            containerd::import_file(socket, path).with_context(|| format!("failed to import {}", path.display()))?;
            set_imported(node_dir, path, true)?;
            let mut record = Record::read(node_dir);
            record.images.extend(Contents::of_file(path).iter().flat_map(Contents::references));
            record.write(node_dir, socket);
        }
        Ok(())
    }

    /// Deletes the archives all of whose images are among `removed`. The caller holds the directory's lock. Returns the
    /// names that an archive still has, because it has further images or was put there by hand.
    pub(super) fn forget(&self, removed: &BTreeSet<String>) -> anyhow::Result<BTreeSet<String>> {
        let mut still_stored = BTreeSet::new();
        for path in self.archives()? {
            let Ok(references) = Contents::of_file(&path).map(|contents| contents.references()) else { continue };
            let is_own = load_time(&path) != Timestamp::default();
            if is_own && !references.is_empty() && references.is_subset(removed) {
                fs::remove_file(&path).with_context(|| path.display().to_string())?;
            } else {
                still_stored.extend(references.intersection(removed).cloned());
            }
        }
        Ok(still_stored)
    }

    /// The archives, oldest first.
    pub(super) fn archives(&self) -> anyhow::Result<Vec<PathBuf>> {
        Ok(state::if_exists(&self.directory, |it| super::files_ending_in(it, &[".tar"]))?.unwrap_or_default())
    }
}

/// When an archive was loaded. One that was put there by hand counts as old.
pub(super) fn load_time(archive: &Path) -> Timestamp {
    let time = || Timestamp::from_nanosecond(archive.file_name()?.to_str()?.split('-').next()?.parse().ok()?).ok();
    time().unwrap_or_default()
}

fn marker(node_dir: &Path, archive: &Path) -> PathBuf {
    node_dir.join(MARKERS).join(archive.file_stem().unwrap_or_default())
}

/// Whether the node with this directory has the archive's images, or later versions of them.
pub(super) fn is_imported(node_dir: &Path, archive: &Path) -> bool {
    marker(node_dir, archive).exists()
}

pub(super) fn set_imported(node_dir: &Path, archive: &Path, is_imported: bool) -> anyhow::Result<()> {
    let marker = marker(node_dir, archive);
    let result = match (marker.exists(), is_imported) {
        (false, true) => fs::create_dir_all(node_dir.join(MARKERS)).and_then(|()| fs::write(&marker, "")),
        (true, false) => fs::remove_file(&marker),
        _ => Ok(()),
    };
    result.with_context(|| marker.display().to_string())
}

/// Makes the node with this directory import every archive again.
pub(super) fn forget_imports(node_dir: &Path) -> anyhow::Result<()> {
    removal::remove_or_warn(&removal::Record::import_markers(node_dir))
}

fn receive(input: impl Read, path: &Path) -> anyhow::Result<BTreeSet<String>> {
    let mut file = File::create(path).with_context(|| path.display().to_string())?;
    io::copy(&mut archive::decompressed(input)?, &mut file)?;
    file.sync_all()?;
    let contents = Contents::of_file(path)?;
    contents.check_platform()?;
    Ok(contents.names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::builtin::IMAGES;

    #[test]
    fn an_archive_that_was_put_there_by_hand_is_never_deleted() {
        let root = tempfile::tempdir().unwrap();
        let loaded = LoadedImages::new(root.path());
        let archive = IMAGES[0].archive().unwrap();
        loaded.add(&archive[..], |_| Ok(())).unwrap();
        let by_hand = loaded.directory().join("mine.tar");
        fs::write(&by_hand, archive).unwrap();

        let removed = BTreeSet::from([IMAGES[0].reference()]);
        assert_eq!(loaded.forget(&removed).unwrap(), removed);
        assert_eq!(loaded.archives().unwrap(), [by_hand]);
    }

    #[test]
    fn only_a_successful_load_replaces_an_earlier_archive() {
        let root = tempfile::tempdir().unwrap();
        let loaded = LoadedImages::new(root.path());
        let [pause, echo] = [0, 1].map(|index| IMAGES[index].archive().unwrap());
        loaded.add(&pause[..], |_| Ok(())).unwrap();
        loaded.add(&echo[..], |_| Ok(())).unwrap();
        let before = loaded.archives().unwrap();

        loaded.add::<()>(&pause[..], |_| anyhow::bail!("rejected")).unwrap_err();
        loaded.add(&pause[..1000], |_| Ok(())).unwrap_err();
        assert_eq!(loaded.archives().unwrap(), before);

        loaded.add(&pause[..], |_| Ok(())).unwrap();
        let after = loaded.archives().unwrap();
        assert_eq!((after.len(), &after[0]), (2, &before[1]));
    }
}
