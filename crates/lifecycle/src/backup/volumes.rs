//! Finds the directories of this machine's `local-path` volumes, and checks them against the PersistentVolumes.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use trireme_client::csi::LOCAL_PATH_DRIVER;
use trireme_machine::state::{LocalCluster, StateDir, if_exists};
use trireme_machinery::{meta, tree};

use crate::admin::AdminClient;

/// The provisioner records the node that has a volume's directory.
const NODE_ANNOTATION: &str = "local-path.trireme.io/node";

/// The arguments with which `tar` archives the volumes, in the state directory. They include the directories that no
/// PersistentVolume names any more, such as retained ones.
///
/// An operator may have moved the volumes, or one of them, and left a link. A path that ends in `/.` follows it. A Pod
/// cannot create a link at these levels.
pub(super) fn tar_arguments(state: &StateDir) -> anyhow::Result<Vec<PathBuf>> {
    let mut arguments = Vec::new();
    for node in entries(state, Path::new("nodes"))? {
        let parent = node.join("local-path");
        if state.root().join(&parent).symlink_metadata().is_err() {
            continue;
        }
        // tar rejects an option that no path follows.
        arguments.extend(["--no-recursion".into(), parent.join(".")]);
        for path in entries(state, &parent)? {
            let is_directory = state.root().join(&path).is_dir();
            arguments.extend(["--recursion".into(), if is_directory { path.join(".") } else { path }]);
        }
    }
    Ok(arguments)
}

/// The entries of a directory, which may be absent. All paths are relative to the state directory.
fn entries(state: &StateDir, directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let list = |path: &Path| -> io::Result<Vec<PathBuf>> {
        fs::read_dir(path)?.map(|entry| Ok(directory.join(entry?.file_name()))).collect()
    };
    Ok(if_exists(&state.root().join(directory), list)?.unwrap_or_default())
}

/// The cluster's PersistentVolumes.
pub(super) fn list(state: &StateDir) -> anyhow::Result<Value> {
    let listed = trireme_machine::runtime()?.block_on(AdminClient::open(state)?.get("/api/v1/persistentvolumes"));
    listed.context("failed to list the PersistentVolumes")
}

/// Fails unless every bound volume of this machine has its directory among those that are archived. Returns how many
/// there are.
pub(super) fn check(state: &StateDir, cluster: &LocalCluster, list: &Value) -> anyhow::Result<usize> {
    let mut count = 0;
    let is_in_use =
        |volume: &&Value| volume["spec"]["csi"]["driver"] == LOCAL_PATH_DRIVER && volume["status"]["phase"] == "Bound";
    for volume in tree::items(&list["items"]).filter(is_in_use) {
        let node = meta::annotation(volume, NODE_ANNOTATION).unwrap_or_default();
        let Some(n) = cluster.nodes.keys().find(|n| cluster.node_name(**n) == node) else { continue };
        let directory =
            state.node_dir(*n).join("local-path").join(tree::text(volume, &["spec", "csi", "volumeHandle"]));
        ensure!(
            directory.is_dir(),
            "cannot save the PersistentVolume {}, because {} does not exist; mount its disk, link to its data there, or \
             delete its claim if the data is lost",
            meta::name(volume),
            directory.display()
        );
        count += 1;
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_bound_volume_without_a_directory_fails_the_check() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let cluster = LocalCluster::new(state.id(), [10, 200, 0], 1, [(1, true)].into());
        let list = json!({"items": [{
            "metadata": {"name": "db", "annotations": {NODE_ANNOTATION: "node-1"}},
            "spec": {"csi": {"driver": LOCAL_PATH_DRIVER, "volumeHandle": "pvc-1"}},
            "status": {"phase": "Bound"},
        }]});
        let error = check(&state, &cluster, &list).unwrap_err();
        assert!(error.to_string().contains("cannot save the PersistentVolume db"), "{error}");
        fs::create_dir_all(state.node_dir(1).join("local-path/pvc-1")).unwrap();
        assert_eq!(check(&state, &cluster, &list).unwrap(), 1);
    }
}
