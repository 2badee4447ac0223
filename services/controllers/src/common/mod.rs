//! Helpers that several controllers share.

pub(crate) mod adopt;
pub(crate) mod amounts;
pub(crate) mod conditions;
pub(crate) mod discovery;
pub(crate) mod disruption;
pub(crate) mod effects;
pub(crate) mod hash;
pub(crate) mod history;
pub(crate) mod label_index;
pub(crate) mod names;
pub(crate) mod nodes;
pub(crate) mod owner;
pub(crate) mod placement;
pub(crate) mod pod_control;
pub(crate) mod pods;
pub(crate) mod rank;
pub(crate) mod requests;
pub(crate) mod revisions;
pub(crate) mod scalable;
pub(crate) mod selector;
pub(crate) mod taint;
pub(crate) mod waits;
