//! The objects and API results that the rules work from.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use jiff::Timestamp;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use trireme_machinery::status::Status;

use crate::model::graph;
use crate::model::index::{Index, Key};
use crate::model::need::{Need, Pending};
use crate::model::object::{Object, display_name};
use crate::model::text::{namespace_arg, quoted};

/// The object to diagnose.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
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
    DryRun,
    /// To read related objects.
    Related,
}

/// How a call can fail.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// The API server rejected it.
    Refused(Box<Status>),
    /// The kubeconfig cannot be used.
    InvalidKubeconfig(String),
    /// The API server's name does not resolve.
    NoSuchHost(String),
    /// The connection was refused or broke.
    NoConnection(String),
    /// The request timed out.
    Timeout(String),
    /// One side does not trust the other's certificate.
    UntrustedCertificate(String),
    /// The API server's certificate is not valid for the name that was used.
    WrongServerName(String),
    /// The API server's certificate has expired.
    CertificateExpired(String),
    /// The API server's certificate is not valid yet.
    CertificateNotYetValid(String),
    /// The server is not a Kubernetes API server.
    NotAnApiServer(String),
}

/// Everything that is known about the subject and related objects.
#[derive(Debug, Clone)]
pub struct Facts {
    /// The time of the observation.
    pub now: Timestamp,
    /// The object to diagnose. For a scan it has no kind and no name.
    pub about: Subject,
    /// Calls that failed.
    pub calls: Vec<Call>,
    /// The checks of `/readyz` that fail.
    pub failing: Vec<String>,
    /// The caller's expired credential, and its expiry time.
    pub expired: Option<(String, Timestamp)>,
    /// Pods of all namespaces, which are read only if [`needs_other_pods`](crate::needs_other_pods).
    pub other_pods: Vec<Object>,
    objects: Index,
    /// The kinds that were listed completely.
    fully_listed: BTreeSet<String>,
    /// The evidence that rules have requested, or why it is unavailable.
    observations: BTreeMap<Need, Result<Object, String>>,
    pending: Pending,
}

/// What is known about a named object.
#[derive(Clone, Copy)]
pub(crate) enum Lookup<'a> {
    Found(&'a Object),
    Missing,
    Unknown,
}

impl<'a> Lookup<'a> {
    pub(crate) fn found(self) -> Option<&'a Object> {
        if let Self::Found(object) = self { Some(object) } else { None }
    }
}

impl Subject {
    pub(crate) fn new(kind: &str, namespace: &str, name: &str) -> Self {
        Self { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// As in `deployment/web -n shop`, for suggested commands.
    pub(crate) fn arguments(&self) -> String {
        quoted(&format!("{}/{}", self.kind.to_lowercase(), self.name)) + &namespace_arg(&self.namespace)
    }
}

impl fmt::Display for Subject {
    /// As in `Pod default/web-1`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&display_name(&self.kind, &self.namespace, &self.name))
    }
}

impl fmt::Display for Outcome {
    /// The original error message.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(status) => f.write_str(&status.message),
            Self::InvalidKubeconfig(message)
            | Self::NoSuchHost(message)
            | Self::NoConnection(message)
            | Self::Timeout(message)
            | Self::UntrustedCertificate(message)
            | Self::WrongServerName(message)
            | Self::CertificateExpired(message)
            | Self::CertificateNotYetValid(message)
            | Self::NotAnApiServer(message) => f.write_str(message),
        }
    }
}

fn list_need(kind: &str, namespace: &str) -> Need {
    Need::List { kind: kind.to_owned(), namespace: namespace.to_owned() }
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
            objects: Index::default(),
            fully_listed: BTreeSet::new(),
            observations: BTreeMap::new(),
            pending: Pending::default(),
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
        for mut object in objects {
            // The items of a list have no kind.
            if object.kind().is_empty()
                && let Some(fields) = object.0.as_object_mut()
            {
                fields.insert("kind".to_owned(), kind.into());
            }
            self.objects.insert(kind, object);
        }
    }

    /// Takes the evidence that the rules have requested since the last call.
    #[must_use]
    pub fn take_needs(&self) -> BTreeSet<Need> {
        std::mem::take(&mut self.pending.lock())
    }

    /// Adds requested evidence, or the reason why it is unavailable.
    pub fn observe(&mut self, need: Need, mut result: Result<Value, String>) {
        if let (Need::List { kind, .. }, Ok(Value::Array(items))) = (&need, &mut result) {
            self.add_some(kind, items.drain(..).map(Object));
        }
        self.observations.insert(need, result.map(Object));
    }

    /// Requests the evidence unless that was done before.
    pub(crate) fn evidence(&self, need: Need) -> Option<&Object> {
        let observed = self.observations.get(&need);
        if observed.is_none() {
            self.pending.lock().insert(need);
        }
        observed?.as_ref().ok()
    }

    /// [`Self::evidence`] in the form that its need describes.
    pub(crate) fn typed_evidence<T: DeserializeOwned>(&self, need: Need) -> Option<T> {
        T::deserialize(&self.evidence(need)?.0).ok()
    }

    pub(crate) fn observations(&self) -> impl Iterator<Item = (&Need, &Result<Object, String>)> {
        self.observations.iter()
    }

    /// Whether all objects of a kind in a namespace are known. Requests them if they are not.
    pub(crate) fn has_all(&self, kind: &str, namespace: &str) -> bool {
        self.is_listed_in(kind, namespace) || self.evidence(list_need(kind, namespace)).is_some()
    }

    fn is_listed_in(&self, kind: &str, namespace: &str) -> bool {
        let is_in_scope = namespace.is_empty()
            || namespace == self.about.namespace
            || self.about.kind.is_empty() && self.about.namespace.is_empty();
        is_in_scope && self.fully_listed.contains(kind)
            || self.observations.get(&list_need(kind, namespace)).is_some_and(Result::is_ok)
    }

    /// Finds an object, and requests it if it is unknown.
    pub(crate) fn look_up(&self, kind: &str, namespace: &str, name: &str) -> Lookup<'_> {
        if let Some(object) = self.find(kind, namespace, name) {
            return Lookup::Found(object);
        }
        if self.is_listed_in(kind, namespace) {
            return self.find(kind, "", name).map_or(Lookup::Missing, Lookup::Found);
        }
        match self.evidence(Need::Object {
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }) {
            Some(Object(Value::Null)) => Lookup::Missing,
            found => found.map_or(Lookup::Unknown, Lookup::Found),
        }
    }

    pub(crate) fn is_missing(&self, kind: &str, namespace: &str, name: &str) -> bool {
        matches!(self.look_up(kind, namespace, name), Lookup::Missing)
    }

    /// The object to diagnose, if it could be read.
    #[must_use]
    pub fn subject(&self) -> Option<&Object> {
        self.get(&self.about)
    }

    pub(crate) fn get(&self, object: &Subject) -> Option<&Object> {
        self.find(&object.kind, &object.namespace, &object.name)
    }

    pub(crate) fn everything(&self) -> &[Object] {
        self.objects.all()
    }

    pub(crate) fn all<'a>(&'a self, kind: &str) -> impl Iterator<Item = &'a Object> + use<'a> {
        self.objects.get(Key::Kind(kind))
    }

    pub(crate) fn in_namespace<'a>(
        &'a self,
        kind: &str,
        namespace: &str,
    ) -> impl Iterator<Item = &'a Object> + use<'a> {
        self.objects.get(Key::Namespace(kind, namespace))
    }

    pub(crate) fn with_label<'a>(
        &'a self,
        kind: &str,
        namespace: &str,
        (key, value): (&str, &str),
    ) -> impl ExactSizeIterator<Item = &'a Object> + use<'a> {
        self.objects.get(Key::Label(kind, namespace, key, value))
    }

    pub(crate) fn find(&self, kind: &str, namespace: &str, name: &str) -> Option<&Object> {
        self.objects.get(Key::Name(kind, namespace, name)).next()
    }

    /// Without permission to list them, any name may be that of a namespace.
    pub(crate) fn namespace_exists(&self, name: &str) -> bool {
        let is_listed = self.has_all("Namespace", "");
        self.find("Namespace", "", name).is_some()
            || !is_listed && self.observations.contains_key(&list_need("Namespace", ""))
    }

    pub(crate) fn service_at(&self, address: &str) -> Option<&Object> {
        self.objects.get(Key::Address("Service", address)).next()
    }

    pub(crate) fn pod_at(&self, address: &str) -> Option<&Object> {
        self.objects.get(Key::Address("Pod", address)).find(|pod| pod.is_active())
    }

    /// The Services that select a Pod, or a workload's Pods.
    pub(crate) fn services_selecting(&self, pod: &Object) -> Vec<&Object> {
        let labels = pod.pod_labels().as_object().into_iter().flatten();
        let keys = labels.filter_map(|(key, value)| Some(Key::Selects(pod.namespace(), key, value.as_str()?)));
        let selecting = keys.flat_map(|key| self.objects.get(key)).filter(|service| graph::selects(service, pod));
        BTreeMap::from_iter(selecting.map(|service| (service.name(), service))).into_values().collect()
    }

    pub(crate) fn events_in(&self, namespace: &str, reason: &str) -> impl Iterator<Item = &Object> + use<'_> {
        self.objects.get(Key::Reason(namespace, reason))
    }

    pub(crate) fn find_by_uid(&self, kind: &str, uid: &str) -> Option<&Object> {
        self.objects.get(Key::Uid(kind, uid)).next()
    }

    /// The objects of any kind that name this one as an owner.
    pub(crate) fn dependents<'a>(&'a self, owner: &Object) -> impl Iterator<Item = &'a Object> + use<'a> {
        self.objects.get(Key::Owner(owner.uid()))
    }

    /// The objects of a kind whose controller this is.
    pub(crate) fn controlled<'a>(&'a self, kind: &str, owner: &Object) -> Vec<&'a Object> {
        self.dependents(owner).filter(|object| object.kind() == kind && object.is_controlled_by(owner)).collect()
    }

    /// Whether the kind was listed completely and no object matches.
    pub(crate) fn lacks(&self, kind: &str, predicate: impl Fn(&Object) -> bool) -> bool {
        self.is_fully_listed(kind) && !self.all(kind).any(predicate)
    }

    /// Whether all objects of the kind could be read.
    pub(crate) fn is_fully_listed(&self, kind: &str) -> bool {
        self.is_listed_in(kind, &self.about.namespace)
    }

    /// The events of one of these reasons about the object, in no order.
    pub(crate) fn events(&self, object: &Object, reasons: &[&str]) -> impl Iterator<Item = &Object> {
        self.all_events(object).filter(move |event| reasons.contains(&event.text("/reason")))
    }

    pub(crate) fn all_events(&self, object: &Object) -> impl Iterator<Item = &Object> {
        let ids = BTreeSet::from([object.uid(), object.name()]).into_iter();
        ids.flat_map(|id| self.objects.get(Key::Regarding(id))).filter(move |event| event.is_about(object))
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
