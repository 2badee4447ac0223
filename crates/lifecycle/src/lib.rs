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
//! | [`supervision`], [`ready`], [`admin`] | hand plans to the agent, wait for processes, and call the API server |

pub mod admin;
pub mod backup;
mod cipher;
pub mod converge;
pub mod images;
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
