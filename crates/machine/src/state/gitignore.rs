//! Keeps a state directory's keys and data out of a Git repository around it.

use std::{
    fs::{self, File, Permissions},
    io::{self, Read as _, Write as _},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::Path,
};

use super::foreign::{STATE_DIRECTORIES, STATE_FILES};

pub(super) const NAME: &str = ".gitignore";
const HEADING: &str = "# The keys and data of a Trireme cluster";

fn names() -> impl Iterator<Item = &'static str> {
    STATE_FILES.into_iter().chain(STATE_DIRECTORIES).chain(["lock", "servers.version"])
}

/// Whether Trireme has created the file, and the user has not added to it. Only such a file ignores itself.
pub(crate) fn is_own(root: &Path) -> bool {
    let Ok(text) = fs::read_to_string(root.join(NAME)) else { return false };
    let mut lines = Vec::from_iter(text.lines().filter(|line| !line.is_empty() && *line != HEADING));
    lines.retain(|line| !names().any(|name| line.strip_prefix('/') == Some(name)));
    lines == ["/.gitignore"]
}

/// Whether a cluster has added its patterns to the file.
pub(super) fn has_own_patterns(root: &Path) -> bool {
    fs::read_to_string(root.join(NAME)).is_ok_and(|text| text.lines().any(|line| line == HEADING))
}

/// Adds the patterns that the directory's `.gitignore` lacks. They name only Trireme's own entries, because the
/// directory may have other uses.
pub(super) fn update(root: &Path) -> io::Result<()> {
    let mut options = File::options();
    options.read(true).append(true).create(true).custom_flags(nix::libc::O_NOFOLLOW);
    let mut file = options.open(root.join(NAME))?;
    let mut existing = Vec::new();
    file.read_to_end(&mut existing)?;
    let existing = String::from_utf8_lossy(&existing);
    if existing.is_empty() {
        // Git runs as the user who ran sudo.
        file.set_permissions(Permissions::from_mode(0o644))?;
    }
    let patterns = names().chain(existing.is_empty().then_some(NAME)).map(|name| format!("/{name}"));
    let missing = Vec::from_iter(patterns.filter(|pattern| !existing.lines().any(|line| line == pattern)));
    if missing.is_empty() {
        return Ok(());
    }
    let separator = if existing.is_empty() { "" } else { "\n" };
    file.write_all(format!("{separator}{HEADING}\n{}\n", missing.join("\n")).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_patterns_stay_and_ours_are_added_once() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(NAME);
        fs::write(&file, "/pki\r\nbuild").unwrap();
        update(directory.path()).unwrap();
        update(directory.path()).unwrap();
        let text = fs::read_to_string(file).unwrap();
        let count = |pattern| text.lines().filter(|line| *line == pattern).count();
        assert_eq!(["build", "/pki", "/kubeconfig", "/data", "/.gitignore"].map(count), [1, 1, 1, 1, 0], "{text}");
    }

    #[test]
    fn a_file_that_the_user_has_added_to_is_the_users() {
        let directory = tempfile::tempdir().unwrap();
        update(directory.path()).unwrap();
        assert!(is_own(directory.path()));

        let file = directory.path().join(NAME);
        fs::write(&file, format!("/build\n{}", fs::read_to_string(&file).unwrap())).unwrap();
        assert!(!is_own(directory.path()) && has_own_patterns(directory.path()));
    }

    #[test]
    fn a_link_is_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("target");
        std::os::unix::fs::symlink(&target, directory.path().join(NAME)).unwrap();
        update(directory.path()).unwrap_err();
        assert!(!target.exists());
    }
}
