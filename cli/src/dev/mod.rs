//! The commands for development. `control_plane`, `forking`, `objects` and `rest` are what they share.

pub(crate) mod backlog;
pub(crate) mod completions;
pub(crate) mod control_plane;
pub(crate) mod envtest;
pub(crate) mod fork;
pub(crate) mod forking;
pub(crate) mod objects;
pub(crate) mod rest;
pub(crate) mod test;
