//! What a Pod needs and what it reports: its [`images`], the CRI configs of its [`spec`], the [`plan`] of what to start and
//! to kill, and its [`status`]. Each imports only those before it.

#[cfg(test)]
mod field_tests;
pub(crate) mod images;
pub(crate) mod plan;
pub(crate) mod spec;
pub(crate) mod status;
