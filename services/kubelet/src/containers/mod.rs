//! Operations on the container runtime: start, kill, resize and remove containers.

pub(crate) mod container_files;
pub(crate) mod gc;
mod hooks;
pub(crate) mod kill;
pub(crate) mod resizer;
pub(crate) mod restart_all;
pub(crate) mod sandbox;
pub(crate) mod start;
