//! Finds the cluster of this machine that kubectl's current context names.

use std::path::Path;

use serde_json::Value;
use trireme_machine::state::StateDir;
use trireme_machinery::tree::items;

use super::{OWN_NAME, entries, file, kubectl_files};

/// The state directory of the current context's cluster, if that cluster is on this machine. Files that cannot be
/// read are skipped, since the callers also work without a kubeconfig.
pub(crate) fn current_cluster() -> Option<StateDir> {
    let files = kubectl_files().ok()?;
    let documents = Vec::from_iter(files.iter().filter_map(|path| Some((path.as_path(), file::read(path).ok()??))));
    let (path, entry) = current_entry(&documents)?;
    let state = match entries::state_dir(&entry["cluster"]) {
        Some(directory) => StateDir::existing(directory)?,
        None if entry["name"] != OWN_NAME => return None,
        None => {
            let path = path.canonicalize().ok()?;
            StateDir::existing(path.parent()?).filter(|state| state.kubeconfig() == path)?
        }
    };
    // Any directory may have a file named `kubeconfig`. One that cannot be read is most likely root's cluster.
    (!matches!(state.cluster(), Ok(None))).then_some(state)
}

/// Like [`current_cluster`], unless that cluster is known to be stopped.
pub(crate) fn running_cluster() -> Option<StateDir> {
    current_cluster().filter(|state| crate::rootless::is_running(state).unwrap_or(true))
}

/// The current context's cluster, and the file that defines it. As in kubectl, the first file with a value wins.
fn current_entry<'a>(documents: &'a [(&'a Path, Value)]) -> Option<(&'a Path, &'a Value)> {
    let find = |kind: &str, name: &Value| {
        documents.iter().find_map(|(path, document)| {
            let entry = items(&document[format!("{kind}s")]).find(|entry| entry["name"] == *name)?;
            Some((*path, entry))
        })
    };
    let mut names = documents.iter().map(|(_, document)| &document["current-context"]);
    let (_, context) = find("context", names.find(|name| name.as_str().is_some_and(|name| !name.is_empty()))?)?;
    find("cluster", &context["context"]["cluster"])
}
