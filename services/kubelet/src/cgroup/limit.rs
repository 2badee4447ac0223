//! The limits that a node inherits when it runs in a container or below a limited cgroup. /proc shows the host's.

use super::files;
use std::path::{Path, PathBuf};

/// cgroup v1 shows a missing limit as a number above this one.
pub(super) const UNLIMITED: u64 = 1 << 62;

/// The lowest memory limit of the cgroup `root` and its visible ancestors. The kubelet's own cgroup does not count.
pub(crate) fn memory_limit(root: &str) -> Option<i64> {
    let mount = Path::new(files::MOUNT);
    let (_, limit) = match files::is_unified() {
        true => lowest_limit(mount, Path::new(root), "memory.max"),
        false => lowest_limit(&mount.join("memory"), Path::new(root), "memory.limit_in_bytes"),
    }?;
    i64::try_from(limit).ok()
}

/// The cgroup among `path` and its ancestors that has the lowest limit in `file`, and that limit.
pub(super) fn lowest_limit(tree: &Path, path: &Path, file: &str) -> Option<(PathBuf, u64)> {
    let limits = path.strip_prefix("/").unwrap_or(path).ancestors().filter_map(|cgroup| {
        let limit = files::read(&tree.join(cgroup).join(file)).parse().ok().filter(|limit| *limit < UNLIMITED)?;
        Some((Path::new("/").join(cgroup), limit))
    });
    limits.min_by_key(|(_, limit)| *limit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn lowest_ancestor_limit_applies() {
        let directory = tempfile::tempdir().unwrap();
        let tree = directory.path().join("tree");
        fs::create_dir_all(tree.join("trireme/kubepods")).unwrap();
        let set = |cgroup: &str, limit: &str| fs::write(tree.join(cgroup).join("memory.max"), limit).unwrap();
        let limit = |root: &str| lowest_limit(&tree, Path::new(root), "memory.max");
        assert_eq!(limit("/trireme"), None, "a machine's root cgroup has no such file");
        set("", "4294967296\n");
        set("trireme", "max\n");
        set("trireme/kubepods", "1048576\n");
        fs::write(directory.path().join("memory.max"), "1\n").unwrap();
        assert_eq!(limit("/trireme"), Some(("/".into(), 4 << 30)));
        assert_eq!(limit("/not/created/yet"), Some(("/".into(), 4 << 30)));
        set("trireme", "2147483648\n");
        assert_eq!(limit("/trireme"), Some(("/trireme".into(), 2 << 30)));
        assert_eq!(limit("/"), Some(("/".into(), 4 << 30)));
    }
}
