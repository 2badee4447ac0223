//! A cluster that a user starts with sudo in a directory of their own.
//!
//! A node's files belong to root and to the users of its containers. Inside a project they would break every tool that
//! reads all of it, such as `docker build .`, so `.trireme` is only a link there.

use std::{
    fs::{self, DirBuilder, Permissions},
    io::ErrorKind,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, symlink},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use trireme_machine::state::StateDir;

use crate::ui::sudo;

/// The parent of the links' targets.
const CLUSTERS: &str = "/var/lib/trireme-clusters";

/// The directories for the clusters that are created at the absent path `link`, in order. A link that is gone may have
/// been moved aside, so a new cluster never takes over the directory of an earlier one.
fn targets(link: &Path) -> anyhow::Result<impl Iterator<Item = PathBuf> + use<>> {
    let id = StateDir::deleted(link)?.id();
    Ok((1..u32::MAX).map(move |n| Path::new(CLUSTERS).join(format!("{id}-{n}"))))
}

/// Creates an empty directory and links to it, if `link` is absent and the working directory is the user's.
pub(super) fn link(link: &Path) -> anyhow::Result<()> {
    let create_link = || match fs::read_link(link) {
        // The user has deleted the data, to start over.
        Ok(target) if target.parent() == Some(CLUSTERS.as_ref()) && !target.exists() => create(&target),
        Err(error) if error.kind() == ErrorKind::NotFound && sudo::is_owner(".".as_ref()) => {
            let mut targets = targets(link)?.peekable();
            while let Some(earlier) = targets.next_if(|target| target.exists()) {
                eprintln!(
                    "note: an earlier cluster of this directory is still in {0}; to delete it and its volumes, run \
                     `sudo {1} down --state-dir {0} && sudo rm -r --one-file-system {0}`",
                    earlier.display(),
                    sudo::binary_name()?
                );
            }
            let target = targets.next().context("no name is free")?;
            symlink(&target, link)?;
            sudo::hand_over(link)?;
            create(&target).inspect_err(|_| drop(fs::remove_file(link)))
        }
        _ => Ok(()),
    };
    let failed = || format!("failed to link {} to a directory in {CLUSTERS}; use --state-dir", link.display());
    create_link().with_context(failed)
}

fn create(target: &Path) -> anyhow::Result<()> {
    if !Path::new(CLUSTERS).exists() {
        fs::create_dir_all(CLUSTERS)?;
        // Whatever the umask, each user must be able to reach their kubeconfig.
        fs::set_permissions(CLUSTERS, Permissions::from_mode(0o755))?;
    }
    DirBuilder::new().mode(0o700).create(target)?;
    Ok(sudo::hand_over(target)?)
}

/// A cluster that has processes although its link, its directory or both were deleted.
pub(super) fn still_running(link: &Path) -> anyhow::Result<Option<StateDir>> {
    if let Ok(target) = fs::read_link(link) {
        return StateDir::deleted(&link.with_file_name(target)).map(Some);
    }
    for target in targets(link)? {
        let state = StateDir::deleted(&target)?;
        if state.processes().any_started_here()? {
            return Ok(Some(state));
        }
        if !target.exists() {
            break;
        }
    }
    Ok(None)
}

/// Gives the kubeconfig to the user who ran sudo, together with the directory, where kubectl locks that file.
/// A directory that this user could not already replace stays as it is, because root runs its programs.
pub(crate) fn hand_over(state: &StateDir) -> anyhow::Result<()> {
    let root = state.root();
    let hand_over = || {
        let metadata = fs::metadata(root)?;
        let is_private_to_root = metadata.uid() == 0 && metadata.mode() & 0o077 == 0;
        if is_private_to_root && root.parent().is_some_and(sudo::is_owner) {
            sudo::hand_over(root)?;
        }
        if sudo::is_owner(root) { sudo::hand_over(&state.kubeconfig()) } else { Ok(()) }
    };
    hand_over().with_context(|| format!("failed to change the owner of {}", state.kubeconfig().display()))
}
