//! A cluster with nodes that a user starts in a directory of their own.
//!
//! A node's files belong to root or to the users of its containers. Inside a project they would break every tool that
//! reads all of it, such as `docker build .`, so `.trireme` is only a link there.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, Permissions},
    io::ErrorKind,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, symlink},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use trireme_machine::{
    host, shell,
    state::{StateDir, foreign, if_exists},
};

use crate::ui::{names, sudo};

/// The parent of the links' targets under sudo.
const CLUSTERS: &str = "/var/lib/trireme-clusters";
/// How many absent targets are searched for processes.
const MAX_DELETED: usize = 8;

/// The parents of the links' targets with root, and without. A user without a home directory has only the first.
pub(crate) fn link_parents() -> Vec<PathBuf> {
    [false, true].into_iter().flat_map(parent).collect()
}

/// The directories for the clusters that are created at the absent path `link`, in order. A link that is gone may have
/// been moved aside, so a new cluster never takes over the directory of an earlier one.
fn targets(link: &Path, parent: &Path) -> anyhow::Result<impl Iterator<Item = PathBuf> + use<>> {
    let prefix = parent.join(StateDir::deleted(link)?.id());
    Ok((1..u32::MAX).map(move |n| PathBuf::from(format!("{}-{n}", prefix.display()))))
}

fn parent(is_rootless: bool) -> anyhow::Result<PathBuf> {
    if is_rootless { Ok(names::parent()?.join(".projects")) } else { Ok(CLUSTERS.into()) }
}

/// Creates an empty directory and links to it, if `link` is absent and the working directory is the user's.
pub(super) fn link(link: &Path, is_rootless: bool) -> anyhow::Result<()> {
    let parent = parent(is_rootless)?;
    let create_link = || match fs::read_link(link) {
        // The user has deleted the data, to start over.
        Ok(target) if target.parent() == Some(&parent) && !target.exists() => create(&parent, &target),
        Err(error) if error.kind() == ErrorKind::NotFound && (is_rootless || sudo::is_owner(".".as_ref())) => {
            // Without a cluster, a directory has only the files that `delete` has kept.
            for earlier in existing_targets(link, &parent)?.into_values().filter(|it| foreign::is_state_dir(it)) {
                eprintln!(
                    "note: an earlier cluster of this directory is still in {0}; to delete it and its volumes, run \
                     `{1}{2} delete --state-dir {0}`",
                    shell::quoted(&earlier),
                    sudo::prefix(),
                    sudo::binary_name()?
                );
            }
            let target = targets(link, &parent)?.find(|target| !target.exists()).context("no name is free")?;
            symlink(&target, link)?;
            sudo::hand_over(link)?;
            create(&parent, &target).inspect_err(|_| drop(fs::remove_file(link)))
        }
        _ => Ok(()),
    };
    let failed =
        || format!("failed to link {} to a directory in {}; use --state-dir", link.display(), parent.display());
    create_link().with_context(failed)
}

fn create(parent: &Path, target: &Path) -> anyhow::Result<()> {
    if !parent.exists() {
        fs::create_dir_all(parent)?;
        // Whatever the umask, each user must be able to reach their kubeconfig.
        fs::set_permissions(parent, Permissions::from_mode(0o755))?;
    }
    DirBuilder::new().mode(0o700).create(target)?;
    Ok(sudo::hand_over(target)?)
}

/// A cluster that has processes although its link, its directory or both were deleted.
pub(super) fn still_running(link: &Path) -> anyhow::Result<Option<StateDir>> {
    if let Ok(target) = fs::read_link(link) {
        return StateDir::deleted(&link.with_file_name(target)).map(Some);
    }
    let Ok(parent) = parent(!host::is_root()) else { return Ok(None) };
    for target in possible_targets(link, &parent)? {
        let state = StateDir::deleted(&target)?;
        if state.processes().any_started_here()? {
            return Ok(Some(state));
        }
    }
    Ok(None)
}

/// The directories that exist for `link`, in order.
fn existing_targets(link: &Path, parent: &Path) -> anyhow::Result<BTreeMap<u32, PathBuf>> {
    let prefix = format!("{}-", StateDir::deleted(link)?.id());
    let mut found = BTreeMap::new();
    for entry in if_exists(parent, fs::read_dir)?.into_iter().flatten() {
        let entry = entry?;
        if let Some(Ok(n)) = entry.file_name().to_string_lossy().strip_prefix(&prefix).map(str::parse) {
            found.insert(n, entry.path());
        }
    }
    Ok(found)
}

/// The directories that exist for `link`, and the nearest of those that may have been deleted under a running cluster.
fn possible_targets(link: &Path, parent: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let deleted = targets(link, parent)?.filter(|target| !target.exists()).take(MAX_DELETED);
    Ok(existing_targets(link, parent)?.into_values().chain(deleted).collect())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_found_after_any_number_of_deleted_ones() {
        let parent = tempfile::tempdir().unwrap();
        let link = parent.path().join("project/.trireme");
        let all = Vec::from_iter(targets(&link, parent.path()).unwrap().take(100));
        for path in [&all[1], &all[99], &parent.path().join("other-3")] {
            fs::create_dir(path).unwrap();
        }

        let found = possible_targets(&link, parent.path()).unwrap();
        assert_eq!(found[..4], [1, 99, 0, 2].map(|index| all[index].clone()));
    }
}
