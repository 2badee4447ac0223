//! Refuses directories in which Trireme would replace another program's files.

use std::{fs, io, os::unix::fs::PermissionsExt as _, path::Path};

use anyhow::{Context as _, bail, ensure};

use crate::state::{self, LocalCluster, gitignore};

/// The files of a state directory.
pub(super) const STATE_FILES: [&str; 14] = [
    "pods-resolv.conf",
    "docker-login.json",
    "generation.json",
    "successor.json",
    "kubeconfig",
    "servers.json",
    "changes.json",
    "cluster.json",
    "instance.json",
    "node.json",
    "ports.json",
    "store.json",
    "join-address",
    "options",
];
/// Its subdirectories.
pub(crate) const STATE_DIRECTORIES: [&str; 10] =
    ["data", "nodes", "loaded-images", "logs", "pids", "instances", "postgres", "pki", "rootless", "libexec"];
/// The files of a PKI directory that a user may supply, and that are never replaced.
pub(super) const PKI_INPUTS: [&str; 5] = ["ca.crt", "ca.key", "front-proxy-ca.crt", "front-proxy-ca.key", "sa.key"];
const STICKY: u32 = 0o1000;
pub(crate) const WORLD_WRITABLE: u32 = 0o002;

/// Checks that an existing directory is a state directory, or can become one. Returns whether it serves no other purpose.
pub(crate) fn check_state_dir(root: &Path) -> anyhow::Result<bool> {
    let names = entries(root)?;
    let mode = fs::metadata(root).with_context(|| root.display().to_string())?.permissions().mode();
    let is_reserved = |name: &str| {
        ["lock", gitignore::NAME].contains(&name) || STATE_FILES.contains(&name) || STATE_DIRECTORIES.contains(&name)
    };
    let has_other_files = !names.iter().all(|name| is_reserved(name));
    let conflict = names.iter().find(|name| is_conflict(root, name));
    if !is_state_dir(root) {
        let (root, remedy) = (root.display(), "use a new or empty directory as --state-dir");
        if let Some(name) = conflict {
            bail!("{root} is not a Trireme state directory, and its {name:?} would be overwritten; {remedy}");
        }
        ensure!(!has_other_files || mode & WORLD_WRITABLE == 0, "{root} is shared with other users; {remedy}");
    }
    Ok(!has_other_files && mode & STICKY == 0)
}

/// The name of an entry that keeps a directory from becoming a state directory.
pub fn conflict(root: &Path) -> anyhow::Result<Option<String>> {
    Ok(entries(root)?.into_iter().find(|name| is_conflict(root, name)))
}

/// The names that Trireme reserves in a state directory. A user may have files below them.
pub fn own_entries() -> impl Iterator<Item = &'static str> {
    STATE_DIRECTORIES.into_iter().chain(["servers.version", "lock"]).chain(STATE_FILES)
}

/// Whether Trireme has used a directory. A failed `join` leaves only the links to the services.
pub fn is_state_dir(root: &Path) -> bool {
    root.join("libexec/trireme-kubelet").is_symlink()
        || matches!(state::read_json::<LocalCluster>(&root.join("instance.json")), Ok(Some(_)))
        || super::joined::has_node_settings(root)
}

/// Whether an entry has a reserved name, and is not what a user would prepare for a first start: a mount point, CAs,
/// static Pods, volumes or a store's data.
fn is_conflict(root: &Path, name: &str) -> bool {
    let path = root.join(name);
    let holds_only =
        |is_expected: fn(&str) -> bool| entries(&path).is_ok_and(|names| names.iter().all(|name| is_expected(name)));
    match name {
        "pki" => check_pki_dir(&path).is_err(),
        "nodes" => !holds_only(|name| name.parse::<u8>().is_ok()),
        "data" => !holds_only(|name| name.starts_with("store-") || matches!(name, "recorder" | "cloud-controller")),
        // `delete` has kept it for the entries of other clusters, and `up` keeps them too.
        "kubeconfig" => !gitignore::has_own_patterns(root),
        "loaded-images" => !path.is_dir(),
        _ if STATE_DIRECTORIES.contains(&name) => !holds_only(|_| false),
        _ => STATE_FILES.contains(&name),
    }
}

/// Checks that a directory is absent, is Trireme's, or holds no certificates and keys except for supplied CAs.
pub fn check_pki_dir(dir: &Path) -> anyhow::Result<()> {
    let names = entries(dir)?;
    let has = |name: &str| names.iter().any(|other| other == name);
    let is_conflict = |name: &&String| match name.as_str() {
        "sa.pub" => !has("sa.key"),
        "nats.conf" | "audit-policy.yaml" => true,
        name if PKI_INPUTS.contains(&name) => name.strip_suffix(".crt").is_some_and(|ca| !has(&format!("{ca}.key"))),
        name => [".crt", ".key", ".kubeconfig"].iter().any(|suffix| name.ends_with(suffix)),
    };
    match names.iter().find(is_conflict) {
        // Only Trireme has a CA of this name.
        Some(name) if !has("store-ca.key") => bail!(
            "{} holds {name:?}, which Trireme did not create and might overwrite; use a new or empty directory",
            dir.display()
        ),
        _ => Ok(()),
    }
}

/// Checks the directory of a `trireme node`, which always has a lock file once it has been used.
pub fn check_node_dir(dir: &Path) -> anyhow::Result<()> {
    let conflict = ["resolv.conf", "containerd/config.toml"].into_iter().find(|file| dir.join(file).exists());
    match conflict {
        Some(file) if !dir.join("lock").exists() => {
            bail!(
                "{} is not a node's directory, and its {file:?} would be overwritten; use another --dir",
                dir.display()
            )
        }
        _ => Ok(()),
    }
}

/// Checks that a kubelet's root directory is not that of a node of kubeadm, whose certificates would be replaced.
pub fn check_kubelet_dir(dir: &Path) -> anyhow::Result<()> {
    ensure!(
        !dir.join("kubeadm-flags.env").exists(),
        "{} belongs to a node of another cluster; run `kubeadm reset`, or use another --kubelet-dir",
        dir.display()
    );
    Ok(())
}

/// The sorted names in a directory, which may be absent or the root of a filesystem.
fn entries(dir: &Path) -> anyhow::Result<Vec<String>> {
    let name = |entry: io::Result<fs::DirEntry>| entry.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut names = match fs::read_dir(dir).and_then(|entries| entries.map(name).collect::<io::Result<Vec<_>>>()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.with_context(|| dir.display().to_string())?,
    };
    names.retain(|name| name != "lost+found");
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::StateDir;

    fn directory(mode: u32, files: &[&str]) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for path in files.iter().map(|file| directory.path().join(file)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "{}").unwrap();
        }
        fs::set_permissions(&directory, fs::Permissions::from_mode(mode)).unwrap();
        directory
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn a_directory_with_conflicting_files_is_refused_and_left_alone() {
        for file in ["kubeconfig", "instance.json", "node.json", "postgres/base", "pki/apiserver.crt", "data/a.csv"] {
            let directory = directory(0o755, &[file]);
            let error = StateDir::open(directory.path()).unwrap_err().to_string();
            assert!(error.contains("would be overwritten"), "{file}: {error}");
            assert_eq!(mode(directory.path()), 0o755);
        }
        let shared = directory(0o1777, &["notes.txt"]);
        assert!(StateDir::open(shared.path()).unwrap_err().to_string().contains("shared with other users"));
    }

    #[test]
    fn only_a_dedicated_directory_changes_its_mode() {
        let prepared = ["lost+found/1", "lock", "pki/ca.crt", "pki/ca.key", "nodes/1/manifests/a.yaml"];
        for (before, files, after) in
            [(0o755, &prepared[..], 0o700), (0o755, &["up.log"], 0o755), (0o1777, &[], 0o1777)]
        {
            let directory = directory(before, files);
            StateDir::open(directory.path()).unwrap().protect_contents().unwrap();
            assert_eq!(mode(directory.path()), after, "{files:?}");
            assert!(after == 0o700 || mode(&directory.path().join("nodes")) == 0o700);
            StateDir::open(directory.path()).unwrap();
        }
    }

    #[test]
    fn a_used_state_directory_is_recognized() {
        let directory = directory(0o700, &["kubeconfig", "pki/ca.crt", "notes.txt"]);
        crate::multicall::link(directory.path()).unwrap();
        StateDir::open(directory.path()).unwrap();
    }

    #[test]
    fn a_pki_directory_may_hold_supplied_cas_but_no_foreign_certificates() {
        let check = |files: &[&str]| check_pki_dir(directory(0o755, files).path()).is_ok();
        assert!(check(&[]) && check(&["ca.crt", "ca.key", "notes.txt"]) && check(&["store-ca.key", "apiserver.crt"]));
        assert!(!check(&["ca.crt", "ca.key", "apiserver.crt"]) && !check(&["admin.kubeconfig"]) && !check(&["ca.crt"]));
    }

    #[test]
    fn foreign_node_directories_are_refused() {
        let check = |files: &[&str]| check_node_dir(directory(0o755, files).path()).is_ok();
        assert!(check(&["local-path/v/file"]) && check(&["lock", "resolv.conf"]) && !check(&["resolv.conf"]));
        check_kubelet_dir(directory(0o755, &["kubeadm-flags.env"]).path()).unwrap_err();
    }
}
