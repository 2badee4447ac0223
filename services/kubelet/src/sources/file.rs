//! Static Pods: polls a directory of manifests, or one file, every second.

use super::manifest;
use crate::error::{Error, Result};
use crate::manager::{FromFiles, Manager, StartCount};
use crate::mirror;
use crate::model::view;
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
pub(crate) async fn follow(path: PathBuf, node: String, manager: Address<Manager>, mut starts: StartCount) {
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
        let pods = read_all(versions.keys(), &node, &mut first_seen);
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

/// Reads the manifests in order. One that repeats an earlier Pod's name or UID, as a backup copy does, is skipped.
fn read_all<'a>(
    files: impl Iterator<Item = &'a PathBuf>,
    node: &str,
    first_seen: &mut BTreeMap<String, Timestamp>,
) -> Vec<Arc<Pod>> {
    let mut pods: Vec<(&PathBuf, Pod)> = Vec::new();
    for file in files {
        let pod = match read(file, node, first_seen) {
            Ok(pod) => pod,
            Err(error) => {
                tracing::error!(%error, file = %file.display(), "failed to load a static Pod manifest");
                continue;
            }
        };
        let is_same = |other: &Pod| mirror::key(other) == mirror::key(&pod) || view::uid(other) == view::uid(&pod);
        match pods.iter().find(|(_, other)| is_same(other)) {
            Some((used, _)) => {
                let (file, used) = (file.display(), used.display());
                tracing::warn!(%file, %used, "ignoring a static Pod manifest that duplicates another");
            }
            None => pods.push((file, pod)),
        }
    }
    pods.into_iter().map(|(_, pod)| Arc::new(pod)).collect()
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

    #[test]
    fn a_copy_of_a_manifest_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        for (file, namespace, image) in
            [("web.yaml", "default", "new"), ("web.yaml.bak", "default", "old"), ("x.yaml", "other", "other")]
        {
            let metadata = format!("{{name: web, namespace: {namespace}}}");
            let spec = format!("{{containers: [{{name: c, image: {image}}}]}}");
            let manifest = format!("apiVersion: v1\nkind: Pod\nmetadata: {metadata}\nspec: {spec}\n");
            std::fs::write(dir.path().join(file), manifest).unwrap();
        }
        let pods = read_all(versions(dir.path()).keys(), "node1", &mut BTreeMap::new());
        let images: Vec<_> = pods.iter().filter_map(|pod| pod.spec.as_ref()?.containers[0].image.as_deref()).collect();
        assert_eq!(images, ["new", "other"]);
    }
}
