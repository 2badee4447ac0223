//! Static Pods: polls a directory of manifests, or one file, every second.

use super::manifest;
use crate::error::{Error, Result};
use crate::manager::{FromFiles, Manager, StartCount};
use crate::pod::view;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use trireme_service::actor::Address;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

type FileVersions = BTreeMap<PathBuf, (SystemTime, u64)>;

/// Sends the static Pods to the manager whenever they change.
pub async fn follow(path: PathBuf, node: String, manager: Address<Manager>, mut starts: StartCount) {
    let mut last: Option<FileVersions> = None;
    let mut first_seen = BTreeMap::new();
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    loop {
        ticks.tick().await;
        let restarted = starts.has_changed().unwrap_or_default();
        starts.mark_unchanged();
        let versions = versions(&path);
        if last.as_ref() == Some(&versions) && !restarted {
            continue;
        }
        let pods = versions
            .keys()
            .filter_map(|file| match read(file, &node, &mut first_seen) {
                Ok(pod) => Some(Arc::new(pod)),
                Err(error) => {
                    tracing::error!(%error, file = %file.display(), "failed to load a static Pod manifest");
                    None
                }
            })
            .collect();
        last = Some(versions);
        if let Err(error) = manager.send(FromFiles(pods)).await {
            tracing::error!(%error, "failed to send static Pods to the Pod manager");
            last = None;
        }
    }
}

fn versions(path: &Path) -> FileVersions {
    let files: Vec<PathBuf> = match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(_) => vec![path.to_owned()],
    };
    let visible = |file: &PathBuf| file.file_name().is_some_and(|name| !name.to_string_lossy().starts_with('.'));
    files
        .into_iter()
        .filter(visible)
        .filter_map(|file| {
            let meta = std::fs::metadata(&file).ok().filter(std::fs::Metadata::is_file)?;
            Some((file, (meta.modified().ok()?, meta.len())))
        })
        .collect()
}

/// Reads a manifest as the Pod that runs on this node.
fn read(file: &Path, node: &str, first_seen: &mut BTreeMap<String, Timestamp>) -> Result<Pod> {
    let text = std::fs::read(file).map_err(|error| Error::io("read", file, error))?;
    let mut pod = manifest::decode(&text, file, node)?;
    let first_seen = *first_seen.entry(view::uid(&pod).to_owned()).or_insert_with(Timestamp::now);
    pod.metadata.annotations.get_or_insert_default().insert(view::CONFIG_SEEN.into(), first_seen.to_string());
    Ok(pod)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_becomes_a_pod_of_the_node() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.yaml");
        std::fs::write(
            &file,
            "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec: {containers: [{name: c, image: i}]}\n",
        )
        .unwrap();
        let mut first_seen = BTreeMap::new();
        let pod = read(&file, "node1", &mut first_seen).unwrap();
        assert_eq!((view::name(&pod), view::namespace(&pod)), ("web-node1", "default"));
        assert!(view::is_static(&pod));
        assert_eq!(view::uid(&pod).len(), 32);
        assert_eq!(read(&file, "node1", &mut first_seen).unwrap(), pod, "the same file is the same Pod");
        assert_eq!(versions(dir.path()).len(), 1);
    }
}
