//! The operations that start a machine, change it, and make it part of a cluster.
//!
//! The agent carries out the operations on a running machine, for the callers of its API and for the cluster's
//! specification. A command calls this crate itself only where there may be no agent, as in `up`, `join` and `recover`,
//! or to coordinate the agents of several machines.
//!
//! | module | concern |
//! |---|---|
//! | [`converge`] | turns a specification into a plan for the agent, and waits for the machine |
//! | [`specification`] | changes single fields, and spreads the changes over the control plane |
//! | [`worker`] | the plan of a joined node |
//! | [`nodes`] | adds and removes single nodes of a host |
//! | [`membership`] | the machines of the control plane |
//! | [`rotation`] | replaces the cluster's keys |
//! | [`backup`] | saves and restores a cluster, also on a schedule |
//! | [`images`] | loads an image archive onto every machine |
//! | [`kubeconfig`] | changes a cluster's entries in a kubeconfig, and keeps the user's |
//! | [`supervision`], [`ready`], [`admin`] | hand plans to the agent, wait for processes, and call the API server |
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test removes its own files"))]

pub mod admin;
pub mod backup;
mod cipher;
pub mod converge;
pub mod images;
pub mod kubeconfig;
pub mod membership;
pub mod nodes;
mod progress;
pub mod ready;
mod remote;
pub mod rotation;
pub mod specification;
pub mod supervision;
pub mod worker;

pub use self::progress::{Output, Progress};
