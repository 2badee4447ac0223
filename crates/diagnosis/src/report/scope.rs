//! The objects whose changes can affect a neighborhood.

use std::collections::BTreeSet;

use trireme_machinery::labels::Selector;
use trireme_machinery::tree::items;

use crate::model::{Facts, Finding, Object, Subject, addresses, graph, topology, uses};
use crate::report::changes::{self, Edit};
use crate::report::examination::Examination;

/// A new object of these kinds can break what was there before.
const RESTRICTING_KINDS: [&str; 6] = [
    "LimitRange",
    "MutatingWebhookConfiguration",
    "NetworkPolicy",
    "ResourceQuota",
    "ValidatingAdmissionPolicyBinding",
    "ValidatingWebhookConfiguration",
];

/// How close a changed object is to a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Closeness {
    /// It is part of the neighborhood, or was before the change.
    Connected = 0,
    /// It restricts a Pod that the evidence is about, or gives permissions to it.
    Governing = 2,
    /// The evidence is about it, or about a Pod that it configures.
    Cited = 3,
    /// The same holds for the first piece of evidence, which is about the cause.
    Origin = 4,
}

pub(crate) struct Scope<'a> {
    facts: &'a Facts,
    pub(super) origin: Vec<Subject>,
    cited: Vec<Subject>,
    connected: BTreeSet<Subject>,
    /// Pods, and workloads without Pods.
    samples: Vec<&'a Object>,
    /// The Pods that the evidence is about.
    cited_samples: Vec<&'a Object>,
    /// The names of the service accounts of the samples and of their operators.
    accounts: BTreeSet<String>,
    /// The words and hosts of the current errors.
    reported: BTreeSet<String>,
}

impl<'a> Scope<'a> {
    pub(crate) fn new(
        facts: &'a Facts,
        subject: &'a Object,
        members: &[&Examination<'a>],
        fault: Option<&Finding>,
    ) -> Self {
        let origin = changes::implicated(facts, fault.and_then(Finding::object));
        let cited = changes::implicated(facts, fault.into_iter().flat_map(Finding::objects));
        let errors = members.iter().flat_map(|member| member.error_lines());
        let errors = Vec::from_iter(errors);
        let words = errors.iter().flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '-'));
        let hosts = errors.iter().flat_map(|line| addresses::find("", line)).map(|address| address.host);
        let reported = words.map(str::to_owned).chain(hosts).collect();
        let mut connected = BTreeSet::from([subject.subject()]);
        let mut accounts = BTreeSet::new();
        for member in members {
            connected.extend(changes::configuration_of(facts, member.sample));
            connected.extend(facts.services_selecting(member.sample).into_iter().map(Object::subject));
            let names = member.uses.iter().filter_map(|used| match used.service {
                Some(service) => Some((service.namespace(), service.name())),
                None => uses::service_name(facts, member.sample, &used.address.host),
            });
            connected.extend(names.map(|(namespace, name)| Subject::new("Service", namespace, name)));
            accounts.extend(member.sample.pod_spec()["serviceAccountName"].as_str().map(str::to_owned));
            if graph::owners(facts, member.workload).iter().any(|owner| owner.is_custom()) {
                accounts.extend(topology::operator_accounts(facts, member.workload).into_iter().map(|(_, name)| name));
            }
        }
        accounts.remove("default");
        let samples = Vec::from_iter(members.iter().map(|member| member.sample));
        let is_cited = |member: &&&Examination<'a>| cited.contains(&member.workload.subject());
        let cited_samples = members.iter().filter(is_cited).map(|member| member.sample).collect();
        Self { facts, origin, cited, connected, samples, cited_samples, accounts, reported }
    }

    pub(crate) fn cited(&self) -> impl Iterator<Item = &Subject> {
        self.cited.iter()
    }

    pub(crate) fn contains(&self, object: &Subject) -> bool {
        self.cited.contains(object) || self.connected.contains(object)
    }

    /// Whether an object's versions are worth comparing with the neighborhood.
    pub(crate) fn may_contain(&self, object: &Subject) -> bool {
        self.connected.iter().any(|known| known.namespace == object.namespace)
    }

    /// `None` if the change is about something else.
    pub(crate) fn closeness(&self, edit: &Edit<'_>) -> Option<Closeness> {
        let object = &edit.object;
        let versions = || edit.before.into_iter().chain(edit.after);
        let is_backend = |it: &Object| {
            it.is_workload()
                && self.facts.services_selecting(it).iter().any(|service| self.origin.contains(&service.subject()))
        };
        let is_missed = || {
            let service = Subject::new("Service", &object.namespace, &object.name);
            edit.after.is_none() && (self.reported.contains(&object.name) || self.connected.contains(&service))
        };
        let is_still_called = edit.after.is_none()
            && edit
                .before
                .and_then(|it| it.at("/spec/clusterIP").as_str())
                .is_some_and(|it| self.reported.contains(it) && it != "None");
        let closeness = if self.origin.contains(object) || is_still_called || versions().any(is_backend) {
            Closeness::Origin
        } else if self.cited.contains(object) {
            Closeness::Cited
        } else if versions().any(|version| self.governs(version, &self.cited_samples)) {
            Closeness::Governing
        } else {
            let is_connected = versions().any(|it| self.governs(it, &self.samples) || self.joins(it));
            (self.connected.contains(object) || is_connected || is_missed()).then_some(Closeness::Connected)?
        };
        // To create what a Pod needs breaks nothing.
        let restricts = closeness > Closeness::Connected && RESTRICTING_KINDS.contains(&object.kind.as_str());
        (edit.before.is_some() || restricts).then_some(closeness)
    }

    /// Whether the object selects or restricts one of the Pods, or gives permissions to it.
    fn governs(&self, object: &Object, pods: &[&Object]) -> bool {
        let pods = || pods.iter().filter(|pod| pod.namespace() == object.namespace());
        let is_bound = |binding: &Object| {
            let names = Vec::from_iter(binding.list("/subjects").iter().map(|subject| &subject["name"]));
            pods().any(|pod| names.contains(&&pod.pod_spec()["serviceAccountName"]))
        };
        match object.kind() {
            "NetworkPolicy" => Selector::from_label_selector(object.at("/spec/podSelector")).is_ok_and(|selector| {
                pods().any(|pod| selector.matches(&pod.pod_labels().as_object().cloned().unwrap_or_default()))
            }),
            "RoleBinding" => is_bound(object),
            "Role" => {
                self.facts.has_all("RoleBinding", object.namespace());
                let mut bindings = self.facts.in_namespace("RoleBinding", object.namespace());
                bindings.any(|binding| binding.text("/roleRef/name") == object.name() && is_bound(binding))
            }
            "LimitRange" | "ResourceQuota" => pods().next().is_some(),
            _ => false,
        }
    }

    /// Whether the object selects, is selected by or names a part of the neighborhood.
    fn joins(&self, object: &Object) -> bool {
        let is_known = |name: &str| self.connected.contains(&Subject::new("Service", object.namespace(), name));
        match object.kind() {
            "Service" => self.samples.iter().any(|pod| graph::selects(object, pod)),
            "ConfigMap" => {
                let data = object.at("/data").as_object().into_iter().flatten();
                let mut found = data.flat_map(|(key, text)| addresses::find(key, text.as_str().unwrap_or_default()));
                found.any(|address| address.is_explicit && address.host.split('.').next().is_some_and(is_known))
            }
            "RoleBinding" => {
                items(object.at("/subjects")).filter_map(|it| it["name"].as_str()).any(|it| self.accounts.contains(it))
            }
            _ if object.is_workload() => {
                self.facts.services_selecting(object).iter().any(|service| is_known(service.name()))
                    || uses::of(self.facts, object, true)
                        .iter()
                        .filter_map(|used| used.service)
                        .any(|it| is_known(it.name()))
                    || object.pod_spec()["serviceAccountName"].as_str().is_some_and(|name| self.accounts.contains(name))
            }
            _ => false,
        }
    }
}
