//! The commands for a developer's tools.

pub(crate) mod completions;
pub(crate) mod envtest;
