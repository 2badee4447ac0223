//! Startup, liveness and readiness probes.
//!
//! Each probe of a running container is one task (`Watcher`), which reports a result once it has reached its threshold.
//! The Pod's worker starts and stops the tasks after every sync, and owns the [`Results`].

mod check;
mod exchange;
pub mod http;
mod request;
mod tls;
mod watcher;

pub use crate::compat::probe::*;
pub(crate) use check::resolve_port;
pub use check::{Check, Failure};
pub use watcher::{OutcomeCallback, Watchers};

use k8s_openapi::api::core::v1::Pod;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The kind of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// Holds back the other probes until it succeeds.
    Startup,
    /// Decides whether the container gets traffic.
    Readiness,
    /// Decides whether the container is restarted.
    Liveness,
}

impl Kind {
    /// The name in events.
    pub fn title(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Readiness => "Readiness",
            Self::Liveness => "Liveness",
        }
    }
}

/// A probe result that has reached its threshold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The runtime's id of the container.
    pub container_id: String,
    /// The kind of the probe.
    pub kind: Kind,
    /// Success, by the probe's thresholds.
    pub success: bool,
}

/// One run of a probe, before thresholds are applied.
#[derive(Debug, Clone)]
pub(crate) struct Observation {
    pub(crate) pod: Arc<Pod>,
    pub(crate) container: String,
    pub(crate) kind: Kind,
    /// `None` if the probe could not be run.
    pub(crate) success: Option<bool>,
    pub(crate) duration: Duration,
}

/// Called after every run of a probe.
pub(crate) type Observer = Arc<dyn Fn(Observation) + Send + Sync>;

/// The latest results of a Pod's probes. A probe without a result has no entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Results {
    entries: HashMap<(String, Kind), bool>,
}

impl Results {
    /// Stores a result, and returns whether it changed.
    pub fn set(&mut self, outcome: Outcome) -> bool {
        self.entries.insert((outcome.container_id, outcome.kind), outcome.success) != Some(outcome.success)
    }

    /// Drops the results of containers that no longer exist.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.entries.retain(|(id, _), _| exists(id));
    }

    fn get(&self, id: &str, kind: Kind) -> Option<bool> {
        self.entries.get(&(id.to_owned(), kind)).copied()
    }

    /// The result of the startup probe.
    pub fn startup(&self, id: &str) -> Option<bool> {
        self.get(id, Kind::Startup)
    }

    /// The result of the readiness probe.
    pub fn readiness(&self, id: &str) -> Option<bool> {
        self.get(id, Kind::Readiness)
    }

    /// The result of the liveness probe.
    pub fn liveness(&self, id: &str) -> Option<bool> {
        self.get(id, Kind::Liveness)
    }
}
