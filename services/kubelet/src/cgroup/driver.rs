//! The cgroup drivers, and how each names cgroups.

use crate::error::{Error, Result};
use std::path::{Path, PathBuf};

/// How cgroups are created. The kubelet and the container runtime must agree on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Driver {
    /// As directories in /sys/fs/cgroup.
    Cgroupfs,
    /// As systemd units.
    Systemd,
}

/// Parses the name of a driver.
pub(crate) fn driver(name: &str) -> Result<Driver> {
    match name {
        "cgroupfs" => Ok(Driver::Cgroupfs),
        "systemd" => Ok(Driver::Systemd),
        other => Err(Error::Config(format!("--cgroup-driver={other}: must be \"cgroupfs\" or \"systemd\""))),
    }
}

impl Driver {
    /// Where the cgroup with this cgroupfs path is in the hierarchy. systemd turns `/a/b` into `/a.slice/a-b.slice`.
    pub(crate) fn actual_path(self, path: &Path) -> PathBuf {
        if self == Self::Cgroupfs {
            return path.to_owned();
        }
        let (mut actual, mut names) = (PathBuf::from("/"), Vec::new());
        for name in path.strip_prefix("/").unwrap_or(path) {
            names.push(name.to_string_lossy().replace('-', "_"));
            actual.push(format!("{}.slice", names.join("-")));
        }
        actual
    }

    /// Like [`Self::actual_path`], for a path that may already name a systemd unit, such as `/system.slice`.
    pub(super) fn configured_path(self, path: &Path) -> PathBuf {
        if path.extension().is_some() { path.to_owned() } else { self.actual_path(path) }
    }

    /// The UID of the Pod whose cgroup directory has this name.
    pub(super) fn pod_uid(self, directory: &str) -> Option<String> {
        let name = match self {
            Self::Cgroupfs => directory.to_owned(),
            Self::Systemd => directory.strip_suffix(".slice")?.rsplit('-').next()?.replace('_', "-"),
        };
        name.strip_prefix("pod").map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_a_slice_below_its_class() {
        let slice = "kubepods-burstable-poda_b.slice";
        let path = Driver::Systemd.actual_path(Path::new("/kubepods/burstable/poda-b"));
        assert_eq!(path, Path::new("/kubepods.slice/kubepods-burstable.slice").join(slice));
        assert_eq!(Driver::Systemd.pod_uid(slice).as_deref(), Some("a-b"));
        assert_eq!(Driver::Cgroupfs.pod_uid("poda-b").as_deref(), Some("a-b"));
        assert_eq!(
            [Driver::Systemd.pod_uid("kubepods-burstable.slice"), Driver::Cgroupfs.pod_uid("burstable")],
            [None, None]
        );
    }
}
