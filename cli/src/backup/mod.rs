//! The commands that save and restore a cluster, and the format that they share.

pub(crate) mod create;
mod directory;
mod files;
mod format;
mod passphrase;
pub(crate) mod restore;
mod snapshot;
pub(crate) mod source;
