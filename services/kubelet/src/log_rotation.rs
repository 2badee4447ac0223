//! Container log rotation: oversized logs are rotated, and the oldest files are removed.

use crate::cri::Cri;
use crate::error::{Error, Result};
use k8s_openapi::jiff::Timestamp;
use std::path::{Path, PathBuf};
use std::time::Duration;
use trireme_proto::runtime::v1 as pb;

/// Periodically rotates the oversized logs of running containers.
pub(crate) async fn run(cri: Cri, max_bytes: u64, max_files: usize, period: Duration) {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Ok(containers) = cri.list_containers(None).await else { continue };
        for container in containers.iter().filter(|container| container.state() == pb::ContainerState::ContainerRunning)
        {
            let Ok(Some(status)) = cri.container_status(&container.id).await else { continue };
            let path = Path::new(&status.log_path);
            let is_oversized = std::fs::metadata(path).is_ok_and(|meta| meta.len() > max_bytes);
            if !is_oversized || status.log_path.is_empty() {
                continue;
            }
            if let Err(error) = rotate(&cri, &container.id, path, max_files).await {
                tracing::warn!(%error, log = status.log_path, "failed to rotate container log");
            }
        }
    }
}

async fn rotate(cri: &Cri, id: &str, path: &Path, max_files: usize) -> Result<()> {
    // The active log counts towards `max_files`.
    let mut old = rotated_files(path);
    old.sort();
    let surplus = (old.len() + 2).saturating_sub(max_files);
    for file in old.iter().take(surplus) {
        std::fs::remove_file(file).map_err(|error| Error::io("remove", file, error))?;
    }
    let mut rotated = path.as_os_str().to_owned();
    rotated.push(Timestamp::now().strftime(".%Y%m%d-%H%M%S").to_string());
    let rotated = PathBuf::from(rotated);
    std::fs::rename(path, &rotated).map_err(|error| Error::io("move", path, error))?;
    if let Err(error) = cri.reopen_container_log(id).await {
        // The runtime is still writing to the old file, so its name is restored.
        std::fs::rename(&rotated, path).map_err(|error| Error::io("move back", path, error))?;
        return Err(error);
    }
    Ok(())
}

/// The rotated files of a log.
pub(crate) fn rotated_files(path: &Path) -> Vec<PathBuf> {
    let (Some(dir), Some(name)) = (path.parent(), path.file_name().and_then(|name| name.to_str())) else {
        return Vec::new();
    };
    let prefix = format!("{name}.");
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let rotated = entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
    rotated.map(|entry| entry.path()).collect()
}
