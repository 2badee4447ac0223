//! The objects and API results that the rules work from.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::Timestamp;
use trireme_machinery::status::Status;

use crate::object::{Object, display_name};

/// The object to diagnose.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subject {
    /// The kind, such as "Deployment".
    pub kind: String,
    /// Empty for a cluster-scoped object.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

/// A request that failed.
#[derive(Debug, Clone, PartialEq)]
pub struct Call {
    /// Method and path.
    pub request: String,
    /// Its purpose.
    pub purpose: Purpose,
    /// How it failed.
    pub outcome: Outcome,
}

/// The purpose of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// To read the subject, without which there is no diagnosis.
    Subject,
    /// A dry run of the user's manifest.
    Try,
    /// To read related objects.
    Surroundings,
}

/// How a call can fail.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// The API server rejected it.
    Refused(Box<Status>),
    /// The kubeconfig cannot be used.
    Unusable(String),
    /// The API server's name does not resolve.
    NoSuchHost(String),
    /// The connection was refused or broke.
    NoConnection(String),
    /// The request timed out.
    Silence(String),
    /// One side does not trust the other's certificate.
    Distrust(String),
    /// The API server's certificate is not valid for the name that was used.
    Misnamed(String),
    /// The API server's certificate has expired.
    Outdated(String),
    /// The API server's certificate is not valid yet.
    Premature(String),
    /// The server is not a Kubernetes API server.
    Stranger(String),
}

/// Everything that is known about the subject and related objects.
#[derive(Debug, Clone)]
pub struct Facts {
    /// The time of the observation.
    pub now: Timestamp,
    /// The object to diagnose.
    pub about: Subject,
    /// Calls that failed.
    pub calls: Vec<Call>,
    /// The checks of `/readyz` that fail.
    pub failing: Vec<String>,
    /// The caller's expired credential, and its expiry time.
    pub expired: Option<(String, Timestamp)>,
    /// Pods of all namespaces, which are read only if [`needs_other_pods`](crate::needs_other_pods).
    pub other_pods: Vec<Object>,
    objects: BTreeMap<String, Vec<Object>>,
    /// The kinds that were listed completely.
    fully_listed: BTreeSet<String>,
}

impl fmt::Display for Outcome {
    /// The original error message.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(status) => f.write_str(&status.message),
            Self::Unusable(message)
            | Self::NoSuchHost(message)
            | Self::NoConnection(message)
            | Self::Silence(message)
            | Self::Distrust(message)
            | Self::Misnamed(message)
            | Self::Outdated(message)
            | Self::Premature(message)
            | Self::Stranger(message) => f.write_str(message),
        }
    }
}

// === impl Facts ===

impl Facts {
    /// Facts without any objects or calls yet.
    #[must_use]
    pub fn new(now: Timestamp, subject: Subject) -> Self {
        Self {
            now,
            about: subject,
            calls: Vec::new(),
            failing: Vec::new(),
            expired: None,
            other_pods: Vec::new(),
            objects: BTreeMap::new(),
            fully_listed: BTreeSet::new(),
        }
    }

    /// Adds the complete list of a kind, for the cluster or the subject's namespace. Objects that are not in it are
    /// known not to exist.
    pub fn add(&mut self, kind: &str, objects: impl IntoIterator<Item = Object>) {
        self.add_some(kind, objects);
        self.fully_listed.insert(kind.to_owned());
    }

    /// Adds a partial list of a kind; other objects of that kind may exist.
    pub fn add_some(&mut self, kind: &str, objects: impl IntoIterator<Item = Object>) {
        let stored = self.objects.entry(kind.to_owned()).or_default();
        for mut object in objects {
            // The items of a list have no kind.
            if object.kind().is_empty()
                && let Some(fields) = object.0.as_object_mut()
            {
                fields.insert("kind".to_owned(), kind.into());
            }
            if !stored.iter().any(|other| !other.uid().is_empty() && other.uid() == object.uid()) {
                stored.push(object);
            }
        }
    }

    /// The object to diagnose, if it could be read.
    #[must_use]
    pub fn subject(&self) -> Option<&Object> {
        self.find(&self.about.kind, &self.about.namespace, &self.about.name)
    }

    /// The subject's kind and name, for messages.
    pub(crate) fn subject_name(&self) -> String {
        display_name(&self.about.kind, &self.about.namespace, &self.about.name)
    }

    pub(crate) fn all(&self, kind: &str) -> impl Iterator<Item = &Object> {
        self.objects.get(kind).into_iter().flatten()
    }

    pub(crate) fn find(&self, kind: &str, namespace: &str, name: &str) -> Option<&Object> {
        self.all(kind).find(|object| object.name() == name && object.namespace() == namespace)
    }

    /// Whether the kind was listed completely and no object matches.
    pub(crate) fn lacks(&self, kind: &str, predicate: impl Fn(&Object) -> bool) -> bool {
        self.is_fully_listed(kind) && !self.all(kind).any(predicate)
    }

    /// Whether all objects of the kind could be read.
    pub(crate) fn is_fully_listed(&self, kind: &str) -> bool {
        self.fully_listed.contains(kind)
    }

    /// The events of one of these reasons about the object, in no order.
    pub(crate) fn events(&self, object: &Object, reasons: &[&str]) -> impl Iterator<Item = &Object> {
        self.all("Event").filter(move |event| event.is_about(object) && reasons.contains(&event.text("/reason")))
    }

    /// The newest of [`Self::events`].
    pub(crate) fn latest_event(&self, object: &Object, reasons: &[&str]) -> Option<&Object> {
        self.events(object, reasons).max_by_key(|event| event.event_last_seen())
    }

    /// Seconds since then, or 0 for a future time.
    pub(crate) fn age(&self, at: Timestamp) -> i64 {
        self.now.duration_since(at).as_secs().max(0)
    }
}
