//! The archives that `trireme image load` stored, so that nodes which start later get them too.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use sha2::{Digest as _, Sha256};

use super::{archive, containerd};

/// The directory of a cluster's loaded archives. Each is named `TIME-NAMES.tar`: when it was loaded, and a hash of its
/// images' names.
#[derive(Clone)]
pub(crate) struct LoadedImages {
    directory: PathBuf,
}

impl LoadedImages {
    /// The archives of the cluster whose state directory, or whose nodes' shared directory, is `root`.
    pub(crate) fn new(root: &Path) -> Self {
        Self { directory: root.join("loaded-images") }
    }

    /// Stores an archive and calls `distribute`. If that succeeds, the archive replaces earlier ones with the same
    /// image names; otherwise it is removed. Returns the names and the result of `distribute`.
    pub(super) fn add<T>(
        &self,
        input: impl Read,
        distribute: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<(BTreeSet<String>, T)> {
        let _lock = crate::lock::acquire(&self.directory)?;
        let incoming = self.directory.join("incoming");
        let names = receive(input, &incoming).inspect_err(|_| drop(fs::remove_file(&incoming)))?;
        let suffix = format!("-{:.16x}.tar", Sha256::digest(serde_json::to_vec(&names)?));
        let earlier = self.archives()?;
        let path = self.directory.join(format!("{:020}{suffix}", jiff::Timestamp::now().as_nanosecond()));
        fs::rename(&incoming, &path)?;
        let result = distribute().inspect_err(|_| drop(fs::remove_file(&path)))?;
        for replaced in earlier.iter().filter(|path| path.to_string_lossy().ends_with(&suffix)) {
            fs::remove_file(replaced)?;
        }
        Ok((names, result))
    }

    /// Imports the archives that the node with this directory has not imported yet, oldest first.
    pub(crate) fn sync(&self, node_dir: &Path, socket: &Path) -> anyhow::Result<()> {
        let markers = node_dir.join("containerd/imported");
        for path in self.archives()? {
            let marker = markers.join(path.file_stem().unwrap_or_default());
            if !marker.exists() {
                let import_error = || format!("failed to import {}", path.display());
                containerd::import(socket, File::open(&path).with_context(import_error)?).with_context(import_error)?;
                fs::create_dir_all(&markers).and_then(|()| fs::write(marker, "")).with_context(import_error)?;
            }
        }
        Ok(())
    }

    fn archives(&self) -> anyhow::Result<Vec<PathBuf>> {
        match super::tar_files(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            result => result.with_context(|| self.directory.display().to_string()),
        }
    }
}

fn receive(input: impl Read, path: &Path) -> anyhow::Result<BTreeSet<String>> {
    let mut file = File::create(path).with_context(|| path.display().to_string())?;
    io::copy(&mut archive::decompressed(input)?, &mut file)?;
    file.sync_all()?;
    archive::names(BufReader::new(File::open(path)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::builtin::IMAGES;

    #[test]
    fn only_a_successful_load_replaces_an_earlier_archive() {
        let root = tempfile::tempdir().unwrap();
        let loaded = LoadedImages::new(root.path());
        let [pause, echo] = [0, 1].map(|index| IMAGES[index].archive().unwrap());
        loaded.add(&pause[..], || Ok(())).unwrap();
        loaded.add(&echo[..], || Ok(())).unwrap();
        let before = loaded.archives().unwrap();

        loaded.add::<()>(&pause[..], || anyhow::bail!("rejected")).unwrap_err();
        loaded.add(&pause[..1000], || Ok(())).unwrap_err();
        assert_eq!(loaded.archives().unwrap(), before);

        loaded.add(&pause[..], || Ok(())).unwrap();
        let after = loaded.archives().unwrap();
        assert_eq!((after.len(), &after[0]), (2, &before[1]));
    }
}
