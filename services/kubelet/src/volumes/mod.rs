//! Volumes of Pods.
//!
//! A Pod worker passes its Pod to the node's [`VolumeManager`], which sets up each volume through its plugin, refreshes
//! those that are projected from API objects, and retries failures per volume. [`VolumeRoot`] is the layout on disk:
//! all files of a Pod are below `<root-dir>/pods/<uid>`, as in upstream.

mod atomic;
mod certificates;
mod claim;
mod credentials;
mod devices;
mod empty_dir;
mod host_path;
pub(crate) mod image_volumes;
mod manager;
mod mountinfo;
mod mounts;
mod needs;
mod nested;
mod operation;
mod ownership;
mod payload;
mod plugin;
mod plugins;
mod removal;
mod root;
mod state;
mod subpath;
mod tmpfs;
mod token;
mod trust;
mod volume;

pub(crate) use credentials::Credentials;
pub(crate) use devices::devices;
pub(crate) use manager::{Dependencies, VolumeManager};
pub(crate) use root::VolumeRoot;
pub(crate) use volume::{ClaimRef, Kind, Mounted, Volumes};

#[cfg(test)]
mod identity_tests;
#[cfg(test)]
mod manager_tests;
#[cfg(test)]
mod mount_tests;
#[cfg(test)]
mod tests;
