//! The user on whose behalf a command runs under sudo.

use std::{env, io, os::unix::fs::lchown, path::Path};

use nix::unistd::{Uid, User};

/// The user who ran sudo, if this process is root.
pub(crate) fn invoking_user() -> Option<User> {
    let uid = env::var("SUDO_UID").ok()?.parse().ok().filter(|_| Uid::effective().is_root())?;
    User::from_uid(Uid::from_raw(uid)).ok()?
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
