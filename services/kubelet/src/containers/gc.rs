//! Removes a Pod's dead containers, sandboxes and logs.

use super::container_files::{self, Directories};
use crate::blocking;
use crate::cri::state::{PodState, Stage};
use crate::error::{Error, Result};
use crate::host::Host;
use crate::model::view;
use crate::pod::spec::container;
use k8s_openapi::api::core::v1::Pod;
use std::collections::{HashMap, HashSet};
use std::io::ErrorKind;
use std::path::PathBuf;
use trireme_service::tasks;

/// The newest attempts of each container are retained for their logs and exit codes: the current and the previous one.
const MAX_RETAINED_ATTEMPTS: usize = 2;

/// Removes old attempts of containers with their files, and sandboxes that were replaced and are empty.
pub(crate) async fn remove_old_attempts(host: &Host, pod: &Pod, state: &PodState) -> Result<()> {
    let (cri, dir) = (&host.cri, host.volumes.pod_dir(view::uid(pod)));
    let config = &host.config;
    let directories =
        Directories { links: config.container_log_links.as_deref(), logs: &config.pod_log_dir, pod: &dir };
    let mut seen: HashMap<&str, usize> = HashMap::new();
    let mut retained_sandboxes = HashSet::new();
    for run in &state.containers {
        let count = seen.entry(run.name.as_str()).or_default();
        *count += 1;
        if *count > MAX_RETAINED_ATTEMPTS && matches!(run.stage, Stage::Exited | Stage::Created) {
            ignore_missing(cri.remove_container(&run.id).await)?;
            let files = container_files::list(&directories, pod, run);
            let removed = tasks::blocking(move || container_files::remove(&files)).await;
            removed.map_err(|error| Error::Pod(format!("failed to remove a container's files: {error}")))?;
        } else {
            retained_sandboxes.insert(run.sandbox_id.as_str());
        }
    }
    for sandbox in state.sandboxes.iter().skip(1) {
        if !sandbox.ready && !retained_sandboxes.contains(sandbox.id.as_str()) {
            ignore_missing(cri.remove_pod_sandbox(&sandbox.id).await)?;
        }
    }
    Ok(())
}

/// Removes the containers, sandboxes and logs of a Pod that has stopped.
pub(crate) async fn remove_pod(host: &Host, pod: &Pod, state: &PodState) -> Result<()> {
    let cri = &host.cri;
    for run in &state.containers {
        ignore_missing(cri.remove_container(&run.id).await)?;
    }
    for sandbox in &state.sandboxes {
        ignore_missing(cri.stop_pod_sandbox(&sandbox.id).await)?;
        ignore_missing(cri.remove_pod_sandbox(&sandbox.id).await)?;
    }
    remove_logs(host, container::log_directory(&host.config.pod_log_dir, pod)).await
}

/// Removes a Pod's log directory and the links into it. A failure is only logged, and garbage collection retries.
pub(crate) async fn remove_logs(host: &Host, directory: PathBuf) -> Result<()> {
    let (links, target) = (host.config.container_log_links.clone(), host.config.host_paths.standard(&directory));
    blocking::run(move || {
        if let Some(links) = links {
            container_files::remove(&container_files::pod_log_links(&links, &target));
        }
        if let Err(error) = std::fs::remove_dir_all(&directory)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::info!(%error, path = %directory.display(), "failed to remove Pod logs");
        }
        Ok(())
    })
    .await
}

fn ignore_missing(result: Result<()>) -> Result<()> {
    match result {
        Err(error) if error.is_not_found() => Ok(()),
        other => other,
    }
}
