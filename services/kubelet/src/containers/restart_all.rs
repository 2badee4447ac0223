//! The restart rule action `RestartAllContainers`: empties the sandbox, so that the Pod starts over in it.

use super::container_files::{self, Directories};
use super::kill;
use crate::blocking;
use crate::cri::state::{ContainerState, PodState};
use crate::error::Result;
use crate::host::Host;
use crate::model::view;
use crate::pod::plan::KillReason;
use crate::pod::spec::container;
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Pod;
use std::path::PathBuf;

/// Kills the containers with these IDs without a grace period, and removes them in the given order.
pub(crate) async fn kill_and_remove(host: &Host, pod: &Pod, state: &PodState, ids: &[String]) -> Result<()> {
    let alive = state.alive().filter(|run| ids.contains(&run.id));
    try_join_all(alive.map(|run| kill::container(host, pod, run, "", None, KillReason::Other, Some(0)))).await?;
    for run in ids.iter().filter_map(|id| state.containers.iter().find(|run| run.id == *id)) {
        match host.cri.remove_container(&run.id).await {
            Err(error) if !error.is_not_found() => return Err(error),
            _ => {}
        }
        let files = obsolete_files(host, pod, state, run);
        blocking::run(move || {
            container_files::remove(&files);
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// The newest log of a container stays until the next reset, because its name holds the restart count.
fn obsolete_files(host: &Host, pod: &Pod, state: &PodState, run: &ContainerState) -> Vec<PathBuf> {
    let (config, dir) = (&host.config, host.volumes.pod_dir(view::uid(pod)));
    let directories =
        Directories { links: config.container_log_links.as_deref(), logs: &config.pod_log_dir, pod: &dir };
    let mut files = container_files::list(&directories, pod, run);
    if state.latest(&run.name) == Some(run) {
        files.retain(|file| file.as_os_str() != run.log_path.as_str());
    }
    let previous = run.annotated.restart_count.checked_sub(1).map(|count| container::log_path(&run.name, count));
    files.extend(previous.map(|log| container::log_directory(&config.pod_log_dir, pod).join(log)));
    files
}
