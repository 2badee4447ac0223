//! Mount points for mounts below a configMap, secret, downwardAPI or projected volume.
//!
//! Containers get those volumes read-only, so the runtime cannot create a mount point in them. They are created when a
//! container starts, because only then is it known whether a subPath needs a file or a directory.

use crate::error::{Error, Result};
use std::fs;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};
use trireme_proto::runtime::v1 as pb;

/// The sticky bit marks a file as a mount point: the API allows no projected file to have it.
const PLACEHOLDER_MODE: u32 = 0o1000;

/// Creates, in the source of `mounts[outer]`, a mount point for each mount directly below it.
pub(super) fn make_mount_points(mounts: &[pb::Mount], outer: usize) -> Result<()> {
    let targets: Vec<PathBuf> = mounts.iter().map(|mount| normalize(&mount.container_path)).collect();
    let is_below = |inner: &Path, outer: &Path| inner != outer && inner.starts_with(outer);
    let base = &targets[outer];
    for (mount, target) in mounts.iter().zip(&targets).filter(|(_, target)| is_below(target, base)) {
        if targets.iter().any(|between| is_below(between, base) && is_below(target, between)) {
            continue;
        }
        let Ok(relative) = target.strip_prefix(base) else { continue };
        // The runtime creates a missing source as a directory.
        let is_dir = fs::metadata(&mount.host_path).map_or(true, |source| source.is_dir());
        let root = Path::new(&mounts[outer].host_path);
        create(root, relative, is_dir)
            .map_err(|error| Error::io("create the nested mount point", &mount.container_path, error))?;
    }
    Ok(())
}

/// Whether a file in a volume is only a mount point.
pub(super) fn is_mount_placeholder(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|meta| meta.is_file() && meta.mode() & PLACEHOLDER_MODE != 0)
}

fn create(root: &Path, relative: &Path, is_dir: bool) -> std::io::Result<()> {
    let target = root.join(relative);
    let mut path = root.to_owned();
    for component in relative {
        path.push(component);
        if path.exists() {
            continue;
        }
        if is_dir || path != target {
            fs::create_dir(&path)?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        } else {
            fs::OpenOptions::new().write(true).create_new(true).mode(PLACEHOLDER_MODE).open(&path)?;
        }
    }
    Ok(())
}

/// Resolves `.` and `..` lexically, so that no mount path leads out of the volume.
fn normalize(path: &str) -> PathBuf {
    let mut normalized = PathBuf::from("/");
    for component in Path::new(path).components() {
        match component {
            Component::Normal(name) => normalized.push(name),
            Component::ParentDir => drop(normalized.pop()),
            _ => {}
        }
    }
    normalized
}
