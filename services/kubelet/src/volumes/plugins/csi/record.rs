//! What the kubelet stores beside a Pod's CSI volume, so that it can release the volume without the API server.

use crate::csi::VolumeId;
use crate::error::{Error, Result};
use crate::volumes::volume::{Claimed, Kind, Mounted};
use crate::volumes::{make_closed, mounted};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

const FILE: &str = "volume.json";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    pub(super) id: VolumeId,
    pub(super) pod_uid: String,
    /// `None` for an inline volume, which is not staged.
    pub(super) claimed: Option<Claimed>,
    pub(super) read_only: bool,
    pub(super) is_block: bool,
    /// Until this is set, the driver may or may not have published the volume.
    pub(super) is_published: bool,
    /// The size in bytes that this node knows the volume to have.
    pub(super) size: i64,
}

/// Where the driver publishes the volume of `dir`.
pub(super) fn target_path(dir: &Path) -> PathBuf {
    dir.join("mount")
}

impl Record {
    /// `None` if the driver has not been called for this directory.
    pub(super) fn read(dir: &Path) -> Result<Option<Self>> {
        let file = dir.join(FILE);
        match fs::read(&file) {
            Ok(json) => serde_json::from_slice(&json).map_err(|error| Error::io("parse", file, error.into())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::io("read", file, error)),
        }
    }

    /// Replaces the record atomically and durably: a volume whose record is lost would never be released.
    pub(super) fn write(&self, dir: &Path) -> Result<()> {
        make_closed(dir)?;
        let (file, temporary) = (dir.join(FILE), dir.join(FILE).with_extension("tmp"));
        let write = || -> io::Result<()> {
            let mut open = File::create(&temporary)?;
            open.write_all(&serde_json::to_vec(self)?)?;
            open.sync_all()?;
            fs::rename(&temporary, &file)
        };
        write().map_err(|error| Error::io("write", &file, error))
    }

    pub(super) fn remove(dir: &Path) -> Result<()> {
        fs::remove_file(dir.join(FILE)).map_err(|error| Error::io("remove", dir.join(FILE), error))
    }

    /// A record outlives a reboot, and a mount does not.
    pub(super) fn is_mounted(&self, dir: &Path) -> bool {
        self.is_published && mounted::is_mount(&target_path(dir)).unwrap_or_default()
    }

    pub(super) fn mounted(&self, dir: &Path) -> Mounted {
        let kind = if self.is_block { Kind::Block } else { Kind::Persistent };
        Mounted { path: target_path(dir), read_only: self.read_only, kind, claimed: self.claimed.clone() }
    }

    /// Distinguishes this use of a staged volume from all others; one Pod may have several.
    pub(super) fn user(&self, dir: &Path) -> String {
        format!("{}_{}", self.pod_uid, dir.file_name().unwrap_or_default().display())
    }
}
