//! The node-wide state of persistent CSI volumes, on disk so that it survives a restart.
//!
//! A volume has the directory `<root-dir>/plugins/kubernetes.io/csi/<driver>/<SHA-256 of its handle>` from before the
//! first call to its driver until after the last. The directory holds the staging path and one file for each user.

use crate::error::{Error, Result};
use crate::files::create_private_dir;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::HashSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const PLUGIN_DIR: &str = "plugins/kubernetes.io/csi";
/// The one directory in [`PLUGIN_DIR`] that is not a driver's.
const VOLUME_DEVICES: &str = "volumeDevices";
const STAGING_PATH: &str = "globalmount";
const USERS: &str = "users";
/// Holds the volume's name in the Node's status, if it is attachable.
const UNIQUE_NAME: &str = "unique-name";
/// Exists if the driver has rejected every attempt to stage the volume, so that there is nothing to undo.
const REJECTED: &str = "rejected";
/// Holds the volume's handle, if its last user has left and it could not be unstaged.
const ABANDONED: &str = "abandoned";

/// The directory below which block volumes are published, each at `<PersistentVolume>/<Pod UID>`.
pub(crate) fn device_publish_dir(root_dir: &Path) -> PathBuf {
    root_dir.join(PLUGIN_DIR).join(VOLUME_DEVICES).join("publish")
}

/// Identifies a volume to the node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct VolumeId {
    pub(crate) driver: String,
    pub(crate) handle: String,
}

impl VolumeId {
    pub(crate) fn unique_name(&self) -> String {
        trireme_client::csi::unique_volume_name(&self.driver, &self.handle)
    }
}

/// The directory of all staged volumes. Its methods block.
#[derive(Debug, Clone)]
pub(crate) struct Staging {
    root: PathBuf,
    locked: Arc<Mutex<HashSet<VolumeId>>>,
}

/// Exclusive access to the directory of one volume.
pub(crate) struct StagedVolume<'a> {
    staging: &'a Staging,
    id: &'a VolumeId,
    dir: PathBuf,
}

impl Staging {
    pub(super) fn open(root_dir: &Path) -> Result<Self> {
        let root = root_dir.join(PLUGIN_DIR);
        create_private_dir(&root)?;
        Ok(Self { root, locked: Arc::default() })
    }

    /// Locks a volume's directory. The volume manager serializes operations by PersistentVolume, but after a reboot it
    /// no longer knows which one a deleted Pod used, and two may have the same handle.
    pub(crate) fn lock<'a>(&'a self, id: &'a VolumeId) -> Result<StagedVolume<'a>> {
        if !self.locked.lock().insert(id.clone()) {
            return Err(Error::Pod(format!("another operation on the volume {} is in progress", id.handle)));
        }
        let dir = self.root.join(&id.driver).join(hex::encode(Sha256::digest(&id.handle)));
        Ok(StagedVolume { staging: self, id, dir })
    }

    /// The sorted names of the volumes that must not be detached from this node.
    pub(super) fn attachable_volumes(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for driver in self.driver_dirs()? {
            for volume in entries(&driver)? {
                let file = volume.join(UNIQUE_NAME);
                names.extend(if_exists("read", &file, fs::read_to_string(&file))?.filter(|name| !name.is_empty()));
            }
        }
        names.sort();
        Ok(names)
    }

    /// The volumes that have no user, and have yet to be unstaged.
    pub(super) fn abandoned_volumes(&self) -> Result<Vec<VolumeId>> {
        let mut ids = Vec::new();
        for driver in self.driver_dirs()? {
            let name = driver.file_name().unwrap_or_default().display().to_string();
            for volume in entries(&driver)? {
                let file = volume.join(ABANDONED);
                if let Some(handle) = if_exists("read", &file, fs::read_to_string(&file))? {
                    ids.push(VolumeId { driver: name.clone(), handle });
                }
            }
        }
        Ok(ids)
    }

    fn driver_dirs(&self) -> Result<Vec<PathBuf>> {
        let mut dirs = entries(&self.root)?;
        dirs.retain(|dir| !dir.ends_with(VOLUME_DEVICES));
        Ok(dirs)
    }
}

impl StagedVolume<'_> {
    pub(super) fn id(&self) -> &VolumeId {
        self.id
    }

    pub(crate) fn staging_path(&self) -> PathBuf {
        self.dir.join(STAGING_PATH)
    }

    pub(crate) fn add_user(&self, user: &str, is_attachable: bool) -> Result<()> {
        create_private_dir(&self.staging_path())?;
        create_private_dir(&self.dir.join(USERS))?;
        remove_file(&self.dir.join(ABANDONED))?;
        write(&self.dir.join(USERS).join(user), "")?;
        let (file, name) = (self.dir.join(UNIQUE_NAME), self.id.unique_name());
        // Rewriting it would let a concurrent report find it empty.
        if is_attachable && !fs::read_to_string(&file).is_ok_and(|existing| existing == name) {
            write(&file, &name)?;
        }
        Ok(())
    }

    /// Returns whether the volume may still be staged and has no user left.
    pub(crate) fn remove_user(&self, user: &str) -> Result<bool> {
        remove_file(&self.dir.join(USERS).join(user))?;
        Ok(self.dir.exists() && entries(&self.dir.join(USERS))?.is_empty())
    }

    /// Lets the volume be detached although it is in use. Returns whether that is a change.
    pub(crate) fn allow_detach(&self) -> Result<bool> {
        let file = self.dir.join(UNIQUE_NAME);
        Ok(if_exists("remove", &file, fs::remove_file(&file))?.is_some())
    }

    /// Whether a call may have staged the volume. One that timed out, for example, may have.
    pub(crate) fn may_be_staged(&self) -> bool {
        self.dir.exists() && !self.is_rejected()
    }

    pub(crate) fn is_rejected(&self) -> bool {
        self.dir.join(REJECTED).exists()
    }

    pub(crate) fn mark_rejected(&self) -> Result<()> {
        write(&self.dir.join(REJECTED), "")
    }

    /// Must precede every call that can stage or publish the volume.
    pub(crate) fn clear_rejected(&self) -> Result<()> {
        remove_file(&self.dir.join(REJECTED))
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.dir.join(ABANDONED).exists()
    }

    pub(super) fn mark_abandoned(&self) -> Result<()> {
        write(&self.dir.join(ABANDONED), &self.id.handle)
    }

    /// Removes the directory of an unstaged volume. Nothing is removed recursively, in case the data is still mounted.
    pub(crate) fn remove(&self) -> Result<()> {
        let remove_dir = |dir: PathBuf| if_exists("remove", &dir, fs::remove_dir(&dir)).map(drop);
        remove_dir(self.staging_path())?;
        remove_dir(self.dir.join(USERS))?;
        for name in [UNIQUE_NAME, REJECTED, ABANDONED] {
            remove_file(&self.dir.join(name))?;
        }
        remove_dir(self.dir.clone())
    }
}

impl Drop for StagedVolume<'_> {
    fn drop(&mut self) {
        self.staging.locked.lock().remove(self.id);
    }
}

fn write(file: &Path, text: &str) -> Result<()> {
    fs::write(file, text).map_err(|error| Error::io("write", file, error))
}

fn remove_file(file: &Path) -> Result<()> {
    if_exists("remove", file, fs::remove_file(file)).map(drop)
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let listing = fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    Ok(if_exists("list", dir, listing)?.unwrap_or_default())
}

/// Maps a missing path to `None`. That includes `NotADirectory`, since drivers store their own files next to the volume
/// directories.
fn if_exists<T>(action: &'static str, path: &Path, outcome: io::Result<T>) -> Result<Option<T>> {
    match outcome {
        Ok(value) => Ok(Some(value)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(Error::io(action, path, error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_in_use_until_it_is_unstaged_and_its_data_is_never_removed() {
        let root = tempfile::tempdir().unwrap();
        let staging = Staging::open(root.path()).unwrap();
        let id = VolumeId { driver: "disk.example.com".into(), handle: "../projects/a".into() };
        let volume = staging.lock(&id).unwrap();
        assert!(staging.lock(&id).is_err());
        volume.add_user("first", true).unwrap();
        volume.add_user("second", true).unwrap();
        assert!(!volume.remove_user("first").unwrap());
        assert!(volume.remove_user("second").unwrap());

        let data = volume.staging_path().join("data");
        fs::write(&data, "precious").unwrap();
        volume.remove().unwrap_err();
        let reopened = Staging::open(root.path()).unwrap();
        assert_eq!(reopened.attachable_volumes().unwrap(), ["kubernetes.io/csi/disk.example.com^../projects/a"]);

        fs::remove_file(data).unwrap();
        volume.remove().unwrap();
        assert!(staging.attachable_volumes().unwrap().is_empty());
        assert!(!volume.remove_user("second").unwrap());
        drop(volume);
        assert!(staging.lock(&id).is_ok());
    }

    #[test]
    fn a_volume_that_may_be_detached_is_not_reported_and_keeps_its_users() {
        let root = tempfile::tempdir().unwrap();
        let staging = Staging::open(root.path()).unwrap();
        let id = VolumeId { driver: "disk.example.com".into(), handle: "a".into() };
        let volume = staging.lock(&id).unwrap();
        volume.add_user("first", true).unwrap();

        assert!(volume.allow_detach().unwrap());
        assert!(!volume.allow_detach().unwrap());
        assert!(staging.attachable_volumes().unwrap().is_empty());
        assert!(!volume.remove_user("second").unwrap());
    }

    #[test]
    fn a_published_block_volume_is_not_mistaken_for_a_record() {
        let root = tempfile::tempdir().unwrap();
        let staging = Staging::open(root.path()).unwrap();
        for volume in [UNIQUE_NAME, ABANDONED] {
            fs::create_dir_all(device_publish_dir(root.path()).join(volume)).unwrap();
        }

        assert!(staging.attachable_volumes().unwrap().is_empty());
        assert!(staging.abandoned_volumes().unwrap().is_empty());
    }

    #[test]
    fn an_abandoned_volume_survives_a_restart_until_it_gets_a_user() {
        let root = tempfile::tempdir().unwrap();
        let staging = Staging::open(root.path()).unwrap();
        let id = VolumeId { driver: "disk.example.com".into(), handle: "projects/a".into() };
        let volume = staging.lock(&id).unwrap();
        volume.add_user("first", true).unwrap();
        assert!(volume.remove_user("first").unwrap());
        volume.mark_abandoned().unwrap();

        let reopened = Staging::open(root.path()).unwrap();
        assert_eq!(reopened.abandoned_volumes().unwrap(), std::slice::from_ref(&id));
        assert_eq!(reopened.attachable_volumes().unwrap(), [id.unique_name()]);

        volume.add_user("second", true).unwrap();
        assert!(reopened.abandoned_volumes().unwrap().is_empty());
    }
}
