//! The answer: who holds it up, why, since when, and what shows it.

use std::fmt;

use jiff::Timestamp;
use serde::{Serialize, Serializer};
use trireme_machinery::time;

use crate::facts::Call;
use crate::object::{Condition, Object};

/// The reason of an answer that found no fault, but could not check everything.
pub(crate) const NOT_CHECKED: &str = "NotChecked";

/// Who can hold an object up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the names say it")]
pub enum Component {
    /// What the user gave or asked for.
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
    /// The program in the container.
    Workload,
    /// Nobody: nothing is wrong.
    None,
    Recorder,
}

/// What holds an object up.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Answer {
    /// Who.
    pub component: Component,
    /// One word, Kubernetes' own where it has one.
    pub reason: String,
    /// For people.
    pub sentence: String,
    /// Since when, if that is known.
    #[serde(serialize_with = "seconds")]
    pub since: Option<Timestamp>,
    /// What shows it, the most telling first.
    pub evidence: Vec<Evidence>,
    /// What the reader can do, or look at.
    pub next: Vec<String>,
}

/// One thing that was seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Evidence {
    /// Where it comes from.
    pub kind: Source,
    /// Which one.
    #[serde(rename = "ref")]
    pub reference: String,
    /// What it says.
    pub text: String,
}

/// Where evidence comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[allow(missing_docs, reason = "the names say it")]
pub enum Source {
    Event,
    Condition,
    /// A response of the API server to the caller, or a change that the recorder has stored.
    Audit,
    Span,
    Field,
}

fn seconds<S: Serializer>(at: &Option<Timestamp>, serializer: S) -> Result<S::Ok, S::Error> {
    at.map(time::format).serialize(serializer)
}

// === impl Answer ===

impl Answer {
    /// Whether no fault was found only because the object could not be checked fully.
    #[must_use]
    pub fn is_inconclusive(&self) -> bool {
        self.component == Component::None && self.reason == NOT_CHECKED
    }

    pub(crate) fn new(component: Component, reason: impl Into<String>, sentence: impl Into<String>) -> Self {
        let (reason, sentence) = (reason.into(), sentence.into());
        Self { component, reason, sentence, since: None, evidence: Vec::new(), next: Vec::new() }
    }

    pub(crate) fn since(mut self, at: Option<Timestamp>) -> Self {
        self.since = self.since.or(at);
        self
    }

    pub(crate) fn next(mut self, step: impl Into<String>) -> Self {
        self.next.push(step.into());
        self
    }

    pub(crate) fn evidence(mut self, kind: Source, reference: String, text: impl Into<String>) -> Self {
        let one = Evidence { kind, reference, text: text.into() };
        if !self.evidence.contains(&one) {
            self.evidence.push(one);
        }
        self
    }

    /// An event shows it, and says since when.
    pub(crate) fn event(self, event: &Object) -> Self {
        let since = event.event_began();
        let reference = format!("{} {}", event.regarding(), event.text("/reason"));
        self.since(since).evidence(Source::Event, reference, event.note())
    }

    /// A condition shows it, and says since when.
    pub(crate) fn condition(self, object: &Object, condition: &Condition<'_>) -> Self {
        let text = match condition.message {
            "" => format!("{} {}", condition.status, condition.reason),
            message => format!("{} {}: {message}", condition.status, condition.reason),
        };
        self.since(condition.since).evidence(Source::Condition, format!("{object} {}", condition.kind), text)
    }

    /// A field of an object shows it.
    pub(crate) fn field(self, object: &Object, path: &str, text: impl Into<String>) -> Self {
        self.evidence(Source::Field, format!("{object} {path}"), text)
    }

    /// A check of the API server shows it, which that says is failing.
    pub(crate) fn check(self, check: &str) -> Self {
        self.evidence(Source::Audit, "GET /readyz".to_owned(), format!("the check {check} fails"))
    }

    /// An answer of the API server shows it.
    pub(crate) fn call(self, call: &Call, text: impl Into<String>) -> Self {
        self.evidence(Source::Audit, call.request.clone(), text)
    }
}

impl fmt::Display for Component {
    /// As in JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
