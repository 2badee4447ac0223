//! Which workloads use which others. It is built once, for an object as for a scan.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use trireme_machinery::meta;

use crate::model::graph::{self, Graph};
use crate::model::history::{self, History};
use crate::model::uses::{self, Use};
use crate::model::{Facts, Object, Subject};

/// In a namespace with more workloads, only the subject and what it uses have their configuration and connections read.
const MAX_THOROUGH: usize = 25;
/// The limit of the members of one neighborhood.
const MAX_NEIGHBORS: usize = 25;
/// The kinds that are read of another namespace when a Pod uses a Service there.
const FOREIGN_KINDS: [&str; 7] =
    ["Pod", "ReplicaSet", "Deployment", "StatefulSet", "Service", "EndpointSlice", "Event"];
/// The workloads that take part even without Pods.
const LONG_RUNNING_KINDS: [&str; 3] = ["Deployment", "StatefulSet", "DaemonSet"];

/// The position of a [`Member`] in its [`Topology`].
pub(crate) type Id = usize;

/// Pods that are configured alike and equally ready, or a workload that has none.
pub(crate) struct Member<'a> {
    /// The outermost workload, or the Pod if it has none.
    pub(crate) workload: &'a Object,
    /// One of the Pods, or the workload.
    pub(crate) sample: &'a Object,
    pub(crate) uses: Vec<Use<'a>>,
    /// The members behind the Services that it uses, and the operator that manages it.
    dependencies: BTreeSet<Id>,
    callers: BTreeSet<Id>,
}

pub(crate) struct Topology<'a> {
    facts: &'a Facts,
    members: Vec<Member<'a>>,
    /// The members of each workload and of each sample, by their display names.
    by_name: BTreeMap<String, Vec<Id>>,
    /// The members that name each Service, by its display name.
    clients: BTreeMap<String, Vec<Id>>,
    namespaces: BTreeSet<&'a str>,
}

impl Member<'_> {
    pub(crate) fn has_pod(&self) -> bool {
        self.sample.kind() == "Pod"
    }
}

impl<'a> Topology<'a> {
    /// Covers the namespace of the facts, or all of them, and what their Pods use elsewhere. The `subjects` and their
    /// dependencies are always read thoroughly; without any, everything is.
    pub(crate) fn new(facts: &'a Facts, subjects: &[&'a Object]) -> Self {
        let (members, by_name, clients, namespaces) = Default::default();
        let mut topology = Self { facts, members, by_name, clients, namespaces };
        let of_subjects = subjects.iter().map(|subject| subject.namespace());
        match (subjects, facts.about.namespace.as_str()) {
            ([], "") => facts.everything().iter().for_each(|object| topology.add_namespace(object.namespace())),
            (_, namespace) => of_subjects.chain([namespace]).for_each(|it| topology.add_namespace(it)),
        }
        let home = 0..topology.members.len();
        let mut visited = BTreeSet::new();
        let own = subjects.iter().flat_map(|subject| topology.members_of(&Graph::of(facts, subject))).collect();
        topology.connect(own, &mut visited, true);
        let is_thorough = subjects.is_empty() || home.len() <= MAX_THOROUGH;
        topology.connect(home.collect(), &mut visited, is_thorough);
        topology
    }

    pub(crate) fn member(&self, id: Id) -> &Member<'a> {
        &self.members[id]
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    /// The members that the graph's subject is, owns or selects.
    pub(crate) fn members_of(&self, graph: &Graph<'a>) -> Vec<Id> {
        let subject = graph.subject;
        let mut ids = match subject.kind() {
            "Pod" => self.by_name.get(&subject.to_string()).cloned().unwrap_or_default(),
            "Service" => self.backends(subject),
            "Ingress" => graph.services.iter().flat_map(|service| self.backends(service)).collect(),
            _ => self.facts.dependents(subject).chain([subject]).flat_map(|it| self.named(it)).collect(),
        };
        if ids.is_empty() {
            ids.extend(graph.samples.iter().flat_map(|pod| self.like(pod)));
        }
        ids
    }

    /// The members whose Pods the Service selects, or is probably meant to.
    pub(crate) fn backends(&self, service: &Object) -> Vec<Id> {
        let selected = graph::selected_pods(self.facts, service);
        let workloads = selected.iter().map(|pod| self.workload_of(pod));
        let ids = BTreeSet::from_iter(workloads.flat_map(|workload| self.named(workload)));
        if ids.is_empty() { self.intended_backends(service.namespace(), service.name()) } else { Vec::from_iter(ids) }
    }

    /// The members behind a host that a Pod uses, or that are probably meant to be.
    pub(crate) fn targets(&self, client: &Object, service: Option<&Object>, host: &str) -> Vec<Id> {
        match service {
            Some(service) => self.backends(service),
            None => uses::service_name(self.facts, client, host)
                .map(|(namespace, name)| self.intended_backends(namespace, name))
                .unwrap_or_default(),
        }
    }

    /// The members that name the Service, other than its own Pods.
    pub(crate) fn clients(&self, service: &Object) -> Vec<Id> {
        self.clients.get(&service.to_string()).cloned().unwrap_or_default()
    }

    /// Whether the member's workload has a Pod that is ready.
    pub(crate) fn is_available(&self, id: Id) -> bool {
        self.named(self.members[id].workload).into_iter().any(|id| self.members[id].sample.is_ready())
    }

    /// These members and all that they depend on, nearest first.
    pub(crate) fn dependencies(&self, ids: &[Id]) -> Vec<Id> {
        self.reach(ids, |member| Vec::from_iter(member.dependencies.iter().copied()))
    }

    /// These members and all that depend on them, nearest first.
    pub(crate) fn callers(&self, ids: &[Id]) -> Vec<Id> {
        self.reach(ids, |member| Vec::from_iter(member.callers.iter().copied()))
    }

    /// These members and all that are connected to them in either direction, nearest first.
    pub(crate) fn neighborhood(&self, ids: &[Id]) -> Vec<Id> {
        self.reach(ids, |member| {
            let same_workload = self.named(member.workload);
            same_workload.into_iter().chain(member.dependencies.iter().chain(&member.callers).copied()).collect()
        })
    }

    /// The members that run as the service accounts which write a custom resource's dependents.
    fn operators(&mut self, object: &'a Object) -> Vec<Id> {
        let accounts = operator_accounts(self.facts, object);
        let mut ids = Vec::new();
        for (namespace, account) in &accounts {
            let Some(known) = self.load(namespace) else { continue };
            let runs_as = |id: &Id| {
                let sample = self.members[*id].sample;
                sample.namespace() == known && sample.pod_spec()["serviceAccountName"] == account.as_str()
            };
            ids.extend((0..self.members.len()).filter(runs_as));
        }
        ids
    }

    fn reach(&self, ids: &[Id], next: impl Fn(&Member<'a>) -> Vec<Id>) -> Vec<Id> {
        let mut found = Vec::from_iter(ids.iter().copied().take(MAX_NEIGHBORS));
        let mut at = 0;
        while let Some(id) = found.get(at).filter(|_| found.len() < MAX_NEIGHBORS) {
            for neighbor in next(&self.members[*id]) {
                if found.len() < MAX_NEIGHBORS && !found.contains(&neighbor) {
                    found.push(neighbor);
                }
            }
            at += 1;
        }
        found
    }

    fn named(&self, object: &Object) -> Vec<Id> {
        self.by_name.get(&object.to_string()).cloned().unwrap_or_default()
    }

    /// The member that stands for a Pod.
    fn like(&self, pod: &'a Object) -> Option<Id> {
        let is_like = |id: &Id| group(self.members[*id].sample) == group(pod);
        self.named(self.workload_of(pod)).into_iter().find(is_like)
    }

    fn workload_of(&self, pod: &'a Object) -> &'a Object {
        graph::owners(self.facts, pod).into_iter().rfind(|owner| owner.is_workload()).unwrap_or(pod)
    }

    /// For a Service that is missing or selects nothing: the workloads that have its name, or one of the labels that it
    /// selects now or did before its last change.
    fn intended_backends(&self, namespace: &str, name: &str) -> Vec<Id> {
        let workloads = || LONG_RUNNING_KINDS.iter().flat_map(|kind| self.facts.in_namespace(kind, namespace));
        let mut intended =
            Vec::from_iter(LONG_RUNNING_KINDS.iter().filter_map(|it| self.facts.find(it, namespace, name)));
        if intended.is_empty() {
            let is_changed = history::was_changed(self.facts, "Service", namespace, name, 1);
            let previous = is_changed
                .then(|| History::of(self.facts, Subject::new("Service", namespace, name))?.previous_version())
                .flatten();
            let versions = self.facts.find("Service", namespace, name).into_iter().chain(previous);
            let labels = Vec::from_iter(versions.filter_map(|it| it.at("/spec/selector").as_object()).flatten());
            let shared =
                |it: &Object| labels.iter().filter(|(key, value)| it.pod_labels().get(*key) == Some(value)).count();
            let most = workloads().take_while(|_| !labels.is_empty()).map(shared).max().unwrap_or_default();
            intended.extend(workloads().filter(|workload| most > 0 && shared(workload) == most));
        }
        intended.into_iter().flat_map(|workload| self.named(workload)).collect()
    }

    /// Reads another namespace, and returns its name once it has members.
    fn load(&mut self, namespace: &str) -> Option<&'a str> {
        if !self.namespaces.contains(namespace) {
            let missing = FOREIGN_KINDS.iter().filter(|kind| !self.facts.has_all(kind, namespace)).count();
            let pod = self.facts.in_namespace("Pod", namespace).next().filter(|_| missing < FOREIGN_KINDS.len())?;
            self.add_namespace(pod.namespace());
        }
        self.namespaces.get(namespace).copied()
    }

    fn add_namespace(&mut self, namespace: &'a str) {
        if namespace.is_empty() || !self.namespaces.insert(namespace) {
            return;
        }
        let facts = self.facts;
        let mut groups = BTreeSet::new();
        // The Pods of a Job that is still trying have failed, and those of other workloads are replaced.
        let is_current = |pod: &&Object| {
            let is_failed_run = pod.text("/status/phase") == "Failed" && pod.text("/spec/restartPolicy") == "Never";
            pod.is_active()
                || is_failed_run
                    && graph::owners(facts, pod).first().is_none_or(|job| job.condition("Complete").is_none())
        };
        for pod in facts.in_namespace("Pod", namespace).filter(is_current) {
            let is_subject = self.facts.about.kind == "Pod" && self.facts.about.name == pod.name();
            if groups.insert(group(pod)) || is_subject {
                self.add_member(self.workload_of(pod), pod);
            }
        }
        for workload in LONG_RUNNING_KINDS.into_iter().flat_map(|kind| facts.in_namespace(kind, namespace)) {
            if self.named(workload).is_empty() {
                self.add_member(workload, workload);
            }
        }
    }

    fn add_member(&mut self, workload: &'a Object, sample: &'a Object) {
        for name in BTreeSet::from([workload.to_string(), sample.to_string()]) {
            self.by_name.entry(name).or_default().push(self.members.len());
        }
        let (uses, dependencies, callers) = Default::default();
        self.members.push(Member { workload, sample, uses, dependencies, callers });
    }

    /// Finds the uses of these members, and of those that they lead to.
    fn connect(&mut self, mut queue: VecDeque<Id>, visited: &mut BTreeSet<Id>, is_thorough: bool) {
        while let Some(id) = queue.pop_front() {
            if !visited.insert(id) {
                continue;
            }
            let workload = self.members[id].workload;
            let sample = self.members[id].sample;
            let uses = uses::of(self.facts, sample, is_thorough);
            let mut dependencies = BTreeSet::new();
            for used in &uses {
                if let Some(service) = used.service.filter(|it| is_thorough && it.at("/spec/selector").is_object()) {
                    self.load(service.namespace());
                }
                dependencies.extend(self.targets(sample, used.service, &used.address.host));
                let service = used.service.filter(|service| !graph::selects(service, sample));
                service.into_iter().for_each(|it| self.clients.entry(it.to_string()).or_default().push(id));
            }
            if is_thorough && graph::owners(self.facts, workload).iter().any(|owner| owner.is_custom()) {
                dependencies.extend(self.operators(workload));
            }
            dependencies.remove(&id);
            for dependency in &dependencies {
                self.members[*dependency].callers.insert(id);
            }
            queue.extend(&dependencies);
            self.members[id].uses = uses;
            self.members[id].dependencies = dependencies;
        }
    }
}

/// Pods with the same value are one member.
fn group(pod: &Object) -> (&str, &str, bool) {
    let controller = meta::controller(&pod.0).map_or(pod.name(), |owner| owner.uid);
    (controller, pod.label("controller-revision-hash"), pod.is_ready())
}

/// The namespaces and names of the service accounts that have written an object, other than the control plane's.
pub(crate) fn operator_accounts(facts: &Facts, object: &Object) -> BTreeSet<(String, String)> {
    let history = History::of(facts, object.subject());
    let changes = history.iter().flat_map(|history| &history.changes).filter(|change| change.is_by_user());
    let accounts = changes.filter_map(|change| change.user.strip_prefix("system:serviceaccount:")?.split_once(':'));
    accounts.map(|(namespace, name)| (namespace.to_owned(), name.to_owned())).collect()
}
