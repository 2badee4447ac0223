//! cgroup v2: one tree for all controllers.

use super::{Hierarchy, Limits, files};
use crate::error::Result;
use crate::model::resources::CPU_PERIOD;
use std::path::{Path, PathBuf};

/// The unified hierarchy.
pub(super) struct Unified;

fn full_path(path: &Path) -> PathBuf {
    Path::new(files::MOUNT).join(path.strip_prefix("/").unwrap_or(path))
}

/// Converts v1's CPU shares to v2's weight, as upstream's kubelet does.
pub(super) fn weight(shares: i64) -> i64 {
    1 + (shares.clamp(2, 262_144) - 2) * 9_999 / 262_142
}

/// Enables the controllers for a cgroup's children. It is tried each time, since the cgroup may have been busy before.
fn enable_controllers(dir: &Path) {
    let (available, control) = (files::read(&dir.join("cgroup.controllers")), dir.join("cgroup.subtree_control"));
    let enabled = files::read(&control);
    let contains = |list: &str, controller: &str| list.split_whitespace().any(|name| name == controller);
    for controller in ["cpu", "cpuset", "memory", "pids", "io", "hugetlb"] {
        if !contains(&available, controller) || contains(&enabled, controller) {
            continue;
        }
        if let Err(error) = std::fs::write(&control, format!("+{controller}")) {
            tracing::warn!(controller, path = %dir.display(), %error, "failed to enable a cgroup controller");
        }
    }
}

impl Hierarchy for Unified {
    fn create(&self, path: &Path) -> Result<()> {
        let mut dir = PathBuf::from(files::MOUNT);
        for part in path.strip_prefix("/").unwrap_or(path).components() {
            enable_controllers(&dir);
            dir.push(part);
            files::create_dir(&dir)?;
        }
        enable_controllers(&dir);
        Ok(())
    }

    fn apply(&self, path: &Path, limits: &Limits) -> Result<()> {
        let dir = full_path(path);
        files::set_limit(&dir.join("cpu.weight"), limits.shares.map(weight))?;
        if let Some(quota) = limits.quota {
            files::set(&dir.join("cpu.max"), &format!("{quota} {CPU_PERIOD}"))?;
        }
        files::set_limit(&dir.join("memory.max"), limits.memory)?;
        files::set_limit(&dir.join("pids.max"), limits.pids)
    }

    fn kill(&self, path: &Path) {
        files::kill(&full_path(path));
    }

    fn remove(&self, path: &Path) -> Result<()> {
        files::remove(&full_path(path))
    }

    fn exists(&self, path: &Path) -> bool {
        full_path(path).is_dir()
    }

    fn children(&self, path: &Path) -> Vec<String> {
        files::child_names(&full_path(path))
    }
}

#[cfg(test)]
mod tests {
    use super::weight;

    #[test]
    fn weights() {
        for (shares, expected) in [(2, 1), (1024, 39), (262_144, 10_000)] {
            assert_eq!(weight(shares), expected);
        }
    }
}
