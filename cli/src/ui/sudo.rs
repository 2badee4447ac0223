//! The user on whose behalf a command runs under sudo.

use std::{
    env, io,
    os::unix::fs::{MetadataExt as _, lchown},
    path::Path,
};

use anyhow::Context as _;
use nix::unistd::{Uid, User};
use trireme_machine::{binaries, shell};

/// The directories that are in sudo's `secure_path` and in a user's PATH.
const SYSTEM_DIRECTORIES: [&str; 3] = ["/usr/local/bin", "/usr/bin", "/bin"];

/// The word that runs this binary in a shell, both with and without sudo.
pub(crate) fn binary_name() -> anyhow::Result<String> {
    let binary = env::current_exe().context("failed to locate the trireme binary")?;
    let is_installed = binaries::find("trireme").is_some_and(|found| {
        SYSTEM_DIRECTORIES.iter().any(|directory| found.starts_with(directory))
            && found.canonicalize().is_ok_and(|found| found == binary)
    });
    Ok(if is_installed { "trireme".to_owned() } else { shell::quoted(&binary) })
}

/// The ordinary user who ran sudo, if this process is root.
pub(crate) fn invoking_user() -> Option<User> {
    let uid = env::var("SUDO_UID").ok()?.parse().ok().filter(|uid| *uid != 0 && Uid::effective().is_root())?;
    User::from_uid(Uid::from_raw(uid)).ok()?
}

/// What that user has to type before a command that needs the privileges of this process.
pub(crate) fn prefix() -> &'static str {
    if invoking_user().is_some() { "sudo " } else { "" }
}

/// Whether that user owns `path`.
pub(crate) fn is_owner(path: &Path) -> bool {
    invoking_user().is_some_and(|user| path.metadata().is_ok_and(|metadata| metadata.uid() == user.uid.as_raw()))
}

/// Gives a new file or directory to that user.
pub(crate) fn hand_over(path: &Path) -> io::Result<()> {
    invoking_user().map_or(Ok(()), |user| lchown(path, Some(user.uid.as_raw()), Some(user.gid.as_raw())))
}

/// Like [`std::fs::create_dir_all`]; the new directories belong to that user.
pub(crate) fn create_dir_all(directory: &Path) -> io::Result<()> {
    let missing = Vec::from_iter(directory.ancestors().take_while(|it| !it.exists() && !it.as_os_str().is_empty()));
    std::fs::create_dir_all(directory)?;
    missing.into_iter().try_for_each(hand_over)
}
