//! The commands that run a cluster on this machine.

pub(crate) mod agent;
pub(crate) mod config;
pub(crate) mod container;
pub(crate) mod delete;
pub(crate) mod down;
pub(crate) mod images;
pub(crate) mod kubeconfig;
pub(crate) mod list;
pub(crate) mod node;
mod node_pool;
pub(crate) mod pki;
pub(crate) mod relay;
pub(crate) mod report;
pub(crate) mod status;
pub(crate) mod up;
