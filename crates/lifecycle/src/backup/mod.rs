//! Saves a cluster in one file, and prepares a new cluster from it.
//!
//! | module | concern |
//! |---|---|
//! | [`create`], [`restore`] | write and read a whole backup |
//! | `format`, `passphrase` | the file, and its encryption |
//! | [`source`], `snapshot`, `files`, `volumes` | its parts: the store's snapshot, and the volumes and history |
//! | [`directory`] | the names and the retention of `trireme backup DIR` |
//! | [`schedule`], `s3` | the backups that the specification schedules, and their upload |

pub mod create;
pub mod directory;
mod files;
mod format;
mod passphrase;
pub mod restore;
mod s3;
pub mod schedule;
mod snapshot;
pub mod source;
mod volumes;

pub use self::{files::Included, passphrase::Passphrase};
