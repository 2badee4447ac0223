//! Resource usage of the node, its Pods and their containers.
//!
//! The [`StatsProvider`] actor takes a [`Snapshot`](model::Snapshot). Pure functions render it as `/stats/summary`,
//! `/metrics/resource`, `/metrics/cadvisor` and the volume series of `/metrics`.

pub(crate) mod cadvisor;
mod collect;
mod disk;
mod exposition;
pub(crate) mod model;
mod probes;
mod procfs;
mod provider;
mod rates;
pub(crate) mod resource;
pub(crate) mod summary;
pub(crate) mod volume_metrics;

pub(crate) use collect::{Detail, Sources, pids};
pub(crate) use exposition::CONTENT_TYPE;
pub(crate) use provider::StatsProvider;

#[cfg(test)]
mod tests;
