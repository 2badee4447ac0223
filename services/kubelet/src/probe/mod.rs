//! Startup, liveness and readiness probes.
//!
//! Each probe of a running container is one task (`Watcher`), which reports a result once it has reached its threshold.
//! The Pod's worker starts and stops the tasks after every sync, and owns the [`Results`].

mod check;
mod exchange;
pub(crate) mod http;
mod request;
mod tls;
mod watcher;

pub(crate) use check::resolve_port;
pub(crate) use check::{Check, Failure};
pub(crate) use watcher::{OutcomeCallback, Watchers};

use k8s_openapi::api::core::v1::Pod;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The kind of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// Holds back the other probes until it succeeds.
    Startup,
    /// Decides whether the container gets traffic.
    Readiness,
    /// Decides whether the container is restarted.
    Liveness,
}

impl Kind {
    /// The name in events.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Readiness => "Readiness",
            Self::Liveness => "Liveness",
        }
    }
}

/// A probe result that has reached its threshold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// The runtime's id of the container.
    pub(crate) container_id: String,
    /// The kind of the probe.
    pub(crate) kind: Kind,
    /// Success, by the probe's thresholds.
    pub(crate) success: bool,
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
pub(crate) struct Results {
    entries: HashMap<(String, Kind), bool>,
}

impl Results {
    /// Stores a result, and returns whether it changed.
    pub(crate) fn set(&mut self, outcome: Outcome) -> bool {
        self.entries.insert((outcome.container_id, outcome.kind), outcome.success) != Some(outcome.success)
    }

    fn get(&self, id: &str, kind: Kind) -> Option<bool> {
        self.entries.get(&(id.to_owned(), kind)).copied()
    }

    /// The result of the startup probe.
    pub(crate) fn startup(&self, id: &str) -> Option<bool> {
        self.get(id, Kind::Startup)
    }

    /// The result of the readiness probe.
    pub(crate) fn readiness(&self, id: &str) -> Option<bool> {
        self.get(id, Kind::Readiness)
    }

    /// The result of the liveness probe.
    pub(crate) fn liveness(&self, id: &str) -> Option<bool> {
        self.get(id, Kind::Liveness)
    }
}
