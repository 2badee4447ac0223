//! Detects the host features that a container runtime needs.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::removal::{self, Record};

/// Where Debian, Fedora and the upstream release install the CNI plugins.
pub(crate) const CNI_DIRECTORIES: [&str; 3] = ["/usr/lib/cni", "/usr/libexec/cni", "/opt/cni/bin"];
/// The plugins that the Pod network uses.
pub(crate) const CNI_PLUGINS: [&str; 4] = ["bridge", "host-local", "loopback", "portmap"];

/// The first directory of `CNI_PATH` or [`CNI_DIRECTORIES`] that has every plugin.
pub(crate) fn cni_directory() -> Option<PathBuf> {
    let path = env::var_os("CNI_PATH").unwrap_or_default();
    let mut candidates = env::split_paths(&path).filter(|d| d.is_absolute()).chain(CNI_DIRECTORIES.map(PathBuf::from));
    candidates.find(|directory| CNI_PLUGINS.iter().all(|plugin| directory.join(plugin).is_file()))
}

/// Whether processes may lower their OOM score, which takes `CAP_SYS_RESOURCE` in the initial user namespace.
pub(crate) fn can_lower_oom_score() -> bool {
    let is_remapped = |map: String| map.split_whitespace().ne(["0", "0", "4294967295"]);
    super::capabilities::has_sys_resource() && !fs::read_to_string("/proc/self/uid_map").is_ok_and(is_remapped)
}

/// Whether overlayfs can keep its layers in `directory`. It cannot on overlayfs, NFS, eCryptfs or older ZFS.
pub(crate) fn supports_overlay(directory: &Path) -> anyhow::Result<bool> {
    // containerd does not escape the separators of mount options.
    if directory.to_string_lossy().contains([',', ':', '\\', '"']) {
        return Ok(false);
    }
    let probe = directory.join("overlay-probe");
    for name in ["lower", "upper", "work", "merged"] {
        fs::create_dir_all(probe.join(name))?;
    }
    let (base, merged) = (probe.display(), probe.join("merged"));
    let options = format!("lowerdir={base}/lower,upperdir={base}/upper,workdir={base}/work");
    let mounted = mount(Some("overlay"), &merged, Some("overlay"), MsFlags::empty(), Some(options.as_str())).is_ok();
    if mounted {
        umount2(&merged, MntFlags::MNT_DETACH)?;
    }
    removal::remove_or_warn(&Record::overlay_probe(directory))?;
    Ok(mounted)
}
