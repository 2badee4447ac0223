//! The commands that add machines to a cluster, take them out, and repair the control plane.

pub(crate) mod join;
pub(crate) mod leave;
pub(crate) mod recover;
pub(crate) mod remove;
pub(crate) mod rotate;
mod token;
pub(crate) mod tokens;
