//! Operations on the container runtime: start, kill, resize and remove containers.

pub(crate) mod container_files;
pub(crate) mod gc;
mod hooks;
pub(super) mod kill;
pub(super) mod resizer;
pub(super) mod restart_all;
pub(super) mod sandbox;
pub(super) mod start;
