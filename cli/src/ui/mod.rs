//! The user's terminal, command line and kubeconfig.

pub(crate) mod arguments;
pub(crate) mod disk;
pub(crate) mod help;
pub(crate) mod kubeconfig;
pub(crate) mod names;
pub(crate) mod operation;
pub(crate) mod output;
pub(crate) mod screen;
pub(crate) mod state_dir;
pub(crate) mod sudo;
pub(crate) mod terminal;
