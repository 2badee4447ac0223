//! cgroup v1: a tree for each controller.

use super::{Hierarchy, Limits, files};
use crate::error::{Error, Result};
use crate::model::resources::CPU_PERIOD;
use std::path::{Path, PathBuf};

/// The legacy (v1) hierarchy, with one mount per group of controllers.
pub(super) struct Legacy {
    mounts: Vec<Mount>,
}

struct Mount {
    mount_point: PathBuf,
    controllers: Vec<String>,
}

const CONTROLLERS: [&str; 12] = [
    "cpu",
    "cpuacct",
    "cpuset",
    "memory",
    "pids",
    "blkio",
    "devices",
    "freezer",
    "hugetlb",
    "net_cls",
    "net_prio",
    "perf_event",
];

impl Legacy {
    pub(super) fn discover() -> Result<Self> {
        let file = Path::new("/proc/self/mounts");
        let text = std::fs::read_to_string(file).map_err(|error| Error::io("read", file, error))?;
        let mounts: Vec<Mount> = text
            .lines()
            .filter_map(|line| {
                let mut fields = line.split(' ').skip(1);
                let (mount_point, kind, options) = (fields.next()?, fields.next()?, fields.next()?);
                let controllers: Vec<String> =
                    options.split(',').filter(|option| CONTROLLERS.contains(option)).map(str::to_owned).collect();
                (kind == "cgroup" && mount_point.starts_with(files::MOUNT) && !controllers.is_empty())
                    .then(|| Mount { mount_point: PathBuf::from(mount_point), controllers })
            })
            .collect();
        for required in ["cpu", "memory"] {
            if !mounts.iter().any(|mount| mount.controllers.iter().any(|controller| controller == required)) {
                return Err(Error::Config(format!(
                    "no cgroup controller \"{required}\" is mounted below {}: mount it, or use cgroup v2",
                    files::MOUNT
                )));
            }
        }
        Ok(Self { mounts })
    }
}

impl Mount {
    fn has(&self, controller: &str) -> bool {
        self.controllers.iter().any(|name| name == controller)
    }

    fn path(&self, path: &Path) -> PathBuf {
        self.mount_point.join(path.strip_prefix("/").unwrap_or(path))
    }
}

/// A new cpuset is empty and can run nothing, so each level inherits its parent's values.
fn inherit_cpuset(mount: &Path, path: &Path) -> Result<()> {
    let mut parent = mount.to_owned();
    for part in path.strip_prefix(mount).unwrap_or(path).components() {
        let dir = parent.join(part);
        for name in ["cpuset.cpus", "cpuset.mems"] {
            if files::read(&dir.join(name)).is_empty() {
                files::set(&dir.join(name), &files::read(&parent.join(name)))?;
            }
        }
        parent = dir;
    }
    Ok(())
}

impl Hierarchy for Legacy {
    fn create(&self, path: &Path) -> Result<()> {
        for mount in &self.mounts {
            let dir = mount.path(path);
            files::create_dir(&dir)?;
            if mount.has("cpuset") {
                inherit_cpuset(&mount.mount_point, &dir)?;
            }
        }
        Ok(())
    }

    fn apply(&self, path: &Path, limits: &Limits) -> Result<()> {
        for mount in &self.mounts {
            let dir = mount.path(path);
            if mount.has("cpu") {
                files::set_limit(&dir.join("cpu.shares"), limits.shares)?;
                if let Some(quota) = limits.quota {
                    files::set(&dir.join("cpu.cfs_period_us"), &CPU_PERIOD.to_string())?;
                    files::set(&dir.join("cpu.cfs_quota_us"), &quota.to_string())?;
                }
            }
            if mount.has("memory") {
                files::set_limit(&dir.join("memory.limit_in_bytes"), limits.memory)?;
            }
            if mount.has("pids") {
                files::set_limit(&dir.join("pids.max"), limits.pids)?;
            }
        }
        Ok(())
    }

    fn kill(&self, path: &Path) {
        self.mounts.iter().for_each(|mount| files::kill(&mount.path(path)));
    }

    fn remove(&self, path: &Path) -> Result<()> {
        let removed: Vec<Result<()>> = self.mounts.iter().map(|mount| files::remove(&mount.path(path))).collect();
        removed.into_iter().collect()
    }

    fn exists(&self, path: &Path) -> bool {
        let mut required = self.mounts.iter().filter(|mount| mount.has("cpu") || mount.has("memory"));
        required.all(|mount| mount.path(path).is_dir())
    }

    fn children(&self, path: &Path) -> Vec<String> {
        let mut names: Vec<String> =
            self.mounts.iter().flat_map(|mount| files::child_names(&mount.path(path))).collect();
        names.sort();
        names.dedup();
        names
    }
}
