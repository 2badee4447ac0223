//! What is known about a cluster: its objects, the evidence about them, and how they relate. Nothing here finds a fault.

pub(crate) mod addresses;
pub(crate) mod diagnosis;
pub(crate) mod difference;
pub(crate) mod facts;
pub(crate) mod finding;
pub(crate) mod graph;
pub(crate) mod history;
mod index;
pub(crate) mod log;
pub(crate) mod need;
pub(crate) mod object;
pub(crate) mod readiness;
mod reason;
pub(crate) mod references;
pub(crate) mod text;
pub(crate) mod topology;
pub(crate) mod uses;

pub(crate) use diagnosis::Component;
pub(crate) use facts::{Facts, Lookup, Subject};
pub(crate) use finding::{Finding, Place};
pub(crate) use need::Need;
pub(crate) use object::{Condition, Object};
pub(crate) use reason::Reason;
