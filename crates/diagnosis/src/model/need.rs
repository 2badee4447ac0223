//! The evidence that rules request while they run.
//!
//! A rule that lacks a log or a referenced object asks [`Facts`](crate::Facts) for it and carries on without it. The caller
//! fetches what was requested and runs the rules again, so only the evidence that matters is read.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Mutex, MutexGuard, PoisonError},
};

use jiff::Timestamp;

use crate::model::object::display_name;

/// A piece of evidence, and the JSON value that [`Facts::observe`](crate::Facts::observe) expects for it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the fields identify an object")]
pub enum Need {
    /// An object, or null if it does not exist. The kind may have a group, as in `Issuer.cert-manager.io`. The metadata of a
    /// Secret is enough.
    Object { kind: String, namespace: String, name: String },
    /// An array of all objects of a kind.
    List { kind: String, namespace: String },
    /// The end of a container's log, as a string. Each line may start with its time.
    Log { namespace: String, pod: String, container: String, previous: bool },
    /// An array of the sockets on which a Pod listens, from its kubelet.
    Sockets { node: String, namespace: String, pod: String },
    /// An array of a user's latest audit records, oldest first.
    Requests { user: String, namespace: String, since: Timestamp },
    /// A deleted Pod as it last was, from the recorder.
    DeletedPod { namespace: String, name: String },
    /// Whether objects of this kind have the subresource `status`.
    HasStatus { kind: String },
    /// An array of the namespaces that have an object of this kind and name.
    Namesakes { kind: String, name: String },
    /// An array of the caller's resource rules in a namespace.
    Rules { namespace: String },
    /// An array of the keys of a Secret whose value is one line and a newline.
    KeysWithNewline { namespace: String, name: String },
    /// Whether the caller may use a Pod's subresource.
    Permission { namespace: String, pod: String, verb: String, subresource: String },
    /// An array of the destinations of a Pod's connections, from its kubelet.
    Connections { node: String, namespace: String, pod: String },
    /// An array of the objects that users have changed since then, the latest first. Each has `kind`, `namespace`,
    /// `name`, the `time` of its last change and the `count` of its changes. An empty namespace stands for all.
    Changed { namespace: String, since: Timestamp },
    /// The recorder's history of an object, without the changes of its status.
    History { kind: String, namespace: String, name: String },
    /// An object as it was at that time, or null if it did not exist.
    Version { kind: String, namespace: String, name: String, at: Timestamp },
    /// An array of the spans of a trace that are calls of admission webhooks.
    WebhookCalls { trace: String },
    /// An array of the labels of the Secrets in which Helm stores the revisions of a release, each with the Secret's
    /// `creationTimestamp`.
    HelmRelease { namespace: String, name: String },
    /// An array of the values of a Secret that are URLs, each reduced to `SCHEME://HOST:PORT`.
    SecretUrls { namespace: String, name: String },
    /// The recorder's history of an object, with the changes of its status.
    StatusHistory { kind: String, namespace: String, name: String },
    /// About a hundred lines of a container's log from this time on, in the form of [`Need::Log`].
    LogSince { namespace: String, pod: String, container: String, since: Timestamp },
    /// An array of what a Pod has waited for before it was deleted, from the spans of a trace. Each wait has its `start`
    /// in microseconds and its `message`.
    Waits { trace: String, pod: String },
    /// The response of one of the API server's `/readyz` checks, as a string.
    HealthCheck { name: String },
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object { kind, namespace, name } => f.write_str(&display_name(kind, namespace, name)),
            Self::List { kind, .. } => write!(f, "the list of {kind} objects"),
            Self::Log { pod, container, previous: true, .. } => write!(f, "the previous log of {pod}/{container}"),
            Self::Log { pod, container, .. } => write!(f, "the log of {pod}/{container}"),
            Self::Sockets { pod, .. } => write!(f, "the sockets of {pod}"),
            Self::Requests { user, .. } => write!(f, "the requests of {user}"),
            Self::DeletedPod { name, .. } => write!(f, "the deleted Pod {name}"),
            Self::Namesakes { kind, name } => write!(f, "{kind} {name} in other namespaces"),
            Self::Rules { .. } => f.write_str("your permissions"),
            Self::KeysWithNewline { name, .. } => write!(f, "the line endings in Secret {name}"),
            Self::Permission { subresource, .. } => write!(f, "your access to pods/{subresource}"),
            Self::HasStatus { kind } => write!(f, "the definition of {kind}"),
            Self::Connections { pod, .. } => write!(f, "the connections of {pod}"),
            Self::Changed { .. } => f.write_str("the recent changes"),
            Self::History { kind, name, .. } => write!(f, "the history of {kind} {name}"),
            Self::Version { kind, name, at, .. } => write!(f, "{kind} {name} at {at}"),
            Self::WebhookCalls { trace } => write!(f, "the webhook calls in trace {trace}"),
            Self::StatusHistory { kind, name, .. } => write!(f, "the earlier status of {kind} {name}"),
            Self::LogSince { pod, container, since, .. } => write!(f, "the log of {pod}/{container} since {since}"),
            Self::HelmRelease { name, .. } => write!(f, "the Helm release {name}"),
            Self::Waits { pod, .. } => write!(f, "the trace of Pod {pod}"),
            Self::HealthCheck { name } => write!(f, "the API server's check {name}"),
            Self::SecretUrls { name, .. } => write!(f, "the hosts in Secret {name}"),
        }
    }
}

/// The needs that are not met yet. Rules record them through a shared reference.
#[derive(Debug, Default)]
pub(crate) struct Pending(Mutex<BTreeSet<Need>>);

impl Pending {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeSet<Need>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clone for Pending {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.lock().clone()))
    }
}
