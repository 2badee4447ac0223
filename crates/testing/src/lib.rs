//! The API for tests, without I/O: its names, and the parts of its objects that several components read.
//!
//! The API server serves the group and carries out its actions. `definitions.yaml` describes every field.

pub mod fault;
pub mod simulation;

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The API group.
pub const GROUP: &str = "testing.trireme.dev";
/// The `apiVersion` of its kinds.
pub const API_VERSION: &str = "testing.trireme.dev/v1";
/// The path of its discovery document. The response has a warning for each way in which tests affect the cluster.
pub const PATH: &str = "/apis/testing.trireme.dev/v1";
/// The kinds, as YAML.
pub const DEFINITIONS: &str = include_str!("../definitions.yaml");
/// The name of the only stored Reset, and of the only stored ClockAdvance.
pub const LAST: &str = "last";
/// The resource of Checkpoints.
pub const CHECKPOINTS: &str = "checkpoints";
/// The resource of Resets.
pub const RESETS: &str = "resets";
/// The resource of Faults.
pub const FAULTS: &str = "faults";
/// The resource of ClockAdvances.
pub const CLOCK_ADVANCES: &str = "clockadvances";
/// Marks a PersistentVolume that a reset has brought back. Its provisioner may give it empty storage again.
pub const REVIVED_ANNOTATION: &str = "testing.trireme.dev/revived";
/// The name of the [`Fork`] in the API server's `--fork-dir`.
pub const FORK_FILE: &str = "fork.json";

/// The status of a ClockAdvance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct ClockStatus {
    pub offset_millis: u64,
    pub target_millis: u64,
    pub settled_millis: u64,
}

impl ClockStatus {
    /// Reads the status of a ClockAdvance.
    #[must_use]
    pub fn of(advance: &Value) -> Self {
        Self::deserialize(&advance["status"]).unwrap_or_default()
    }

    /// How far the clock is ahead of the real time.
    #[must_use]
    pub fn offset(self) -> Duration {
        Duration::from_millis(self.offset_millis)
    }

    /// The cluster's time at a real time.
    #[must_use]
    pub fn time_at(self, real: Timestamp) -> Timestamp {
        real.checked_add(self.offset()).unwrap_or(real)
    }
}

/// An entry of a ClockAdvance's `status.timers`: a controller will act on an object at this time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Timer {
    pub controller: String,
    pub object: String,
    pub due: Timestamp,
}

/// What a fork starts from.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Fork {
    /// Describes the source, such as `the checkpoint base`.
    pub source: String,
    /// The time at which the objects were read, unless the fork runs controllers.
    pub frozen_at: Option<Timestamp>,
    /// Whether it runs controllers, which need the default roles.
    pub is_live: bool,
    /// The objects, each with its `apiVersion` and `kind`.
    pub objects: Vec<Value>,
}
