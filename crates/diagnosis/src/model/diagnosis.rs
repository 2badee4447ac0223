//! A diagnosis: the component at fault, the reason, its start time and the evidence.

use std::fmt;

use jiff::Timestamp;
use serde::{Serialize, Serializer};
use trireme_machinery::time;

use crate::model::Reason;

/// A component that can block an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the names are self-explanatory")]
pub enum Component {
    /// The user's request or spec.
    Client,
    Authentication,
    Authorization,
    Admission,
    Validation,
    Apiserver,
    Store,
    Scheduler,
    Controllers,
    CloudController,
    Kubelet,
    Runtime,
    Image,
    Volume,
    Network,
    Proxy,
    Dns,
    Node,
    /// The application in the container.
    Workload,
    /// No fault was found.
    None,
    Recorder,
}

/// How well the cause of a finding is known, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Certainty {
    /// The cluster's objects, Events or logs show everything that the finding says.
    Observed,
    /// The fault is real, but its cause is inferred, as from a status code or from the order of events.
    Guessed,
    /// The evidence that would decide could not be read.
    Unread,
}

/// The diagnosis of an object.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Diagnosis {
    /// The component at fault.
    pub component: Component,
    /// A CamelCase reason: Kubernetes' own where it has one.
    pub reason: String,
    /// The human-readable explanation.
    pub sentence: String,
    /// When the fault began, if known.
    #[serde(serialize_with = "serialize_seconds")]
    pub since: Option<Timestamp>,
    /// The evidence, most relevant first.
    pub evidence: Vec<Evidence>,
    /// Suggested next steps.
    pub next: Vec<String>,
}

/// One observation that supports a diagnosis.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Evidence {
    /// Where it comes from.
    pub kind: Source,
    /// The object or request that it refers to.
    #[serde(rename = "ref")]
    pub reference: String,
    /// The observed text.
    pub text: String,
}

/// Where evidence comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[allow(missing_docs, reason = "the names are self-explanatory")]
pub enum Source {
    Event,
    Condition,
    /// A response of the API server to the caller, or a change that the recorder has stored.
    Audit,
    Span,
    Field,
}

fn serialize_seconds<S: Serializer>(at: &Option<Timestamp>, serializer: S) -> Result<S::Ok, S::Error> {
    at.map(time::format).serialize(serializer)
}

// === impl Diagnosis ===

impl Diagnosis {
    /// Whether no fault was found only because the object could not be checked fully.
    #[must_use]
    pub fn is_inconclusive(&self) -> bool {
        self.component == Component::None && self.reason == Reason::NotChecked.name()
    }

    /// Whether the object is only waiting, and is not overdue.
    #[must_use]
    pub fn is_in_progress(&self) -> bool {
        self.component == Component::None && self.reason == Reason::InProgress.name()
    }
}

impl fmt::Display for Component {
    /// As in JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
