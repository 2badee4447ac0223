//! The user's kubeconfig. `entries` decides what changes in a document, and `file` reads and replaces the user's files.
//! `merge` combines the two, and `current` finds the cluster that those files select. `shared` separates a
//! cluster's entries from those that other tools have added to its own kubeconfig.

mod current;
pub(crate) mod entries;
pub(crate) mod file;
pub(crate) mod merge;
pub(crate) mod shared;

use std::{env, path::PathBuf};

use anyhow::{Context as _, ensure};
use trireme_machine::state::StateDir;
use trireme_machinery::tree::items;

pub(crate) use self::current::{current_cluster, running_cluster};
use super::sudo;

/// The name of the cluster and of the context that `up` writes. Other tools add theirs to the same file if `KUBECONFIG` names it.
const OWN_NAME: &str = "trireme";

/// The context that `up` wrote into the cluster's kubeconfig, unless it was renamed. It need not be the current one.
pub(crate) fn own_context(state: &StateDir) -> Option<String> {
    let document = file::read(&state.kubeconfig()).ok()??;
    items(&document["contexts"]).any(|context| context["name"] == OWN_NAME).then(|| OWN_NAME.to_owned())
}

/// The files that the invoking user's kubectl reads. There is at least one.
pub(crate) fn kubectl_files() -> anyhow::Result<Vec<PathBuf>> {
    let list = env::var_os("KUBECONFIG").unwrap_or_default();
    // The error must not echo a kubeconfig that was put into the variable.
    ensure!(!list.as_encoded_bytes().contains(&b'\n'), "KUBECONFIG must be a list of files");
    let files = Vec::from_iter(env::split_paths(&list).filter(|path| !path.as_os_str().is_empty()));
    if !files.is_empty() {
        return Ok(files);
    }
    let home = sudo::invoking_user().map(|user| user.dir).or_else(env::home_dir);
    Ok(vec![home.context("there is no home directory; set KUBECONFIG")?.join(".kube/config")])
}
