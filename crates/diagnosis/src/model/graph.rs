//! The objects around a subject: its owners and dependents of any kind, its Pods, and what they name or are selected by.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_machinery::{labels::Selector, meta};

use crate::model::object::{Object, is_custom_group};
use crate::model::references::{self, Reference};
use crate::model::{Facts, Lookup};

/// Owner references can form a cycle.
pub(crate) const MAX_DEPTH: usize = 6;
/// The limit of the Pods and Services whose evidence is read.
const MAX_SAMPLES: usize = 10;

pub(crate) struct Graph<'a> {
    pub(crate) subject: &'a Object,
    /// Its controller, that one's controller, and so on.
    pub(crate) owners: Vec<&'a Object>,
    /// The active Pods that it is, owns, selects or is used by.
    pub(crate) pods: Vec<&'a Object>,
    /// One of those Pods for each controller, since replicas are configured alike.
    pub(crate) samples: Vec<&'a Object>,
    /// The other Services that select one of the samples, or that an Ingress routes to.
    pub(crate) services: Vec<&'a Object>,
}

impl<'a> Graph<'a> {
    pub(crate) fn of(facts: &'a Facts, subject: &'a Object) -> Self {
        let mut pods = related_pods(facts, subject);
        pods.retain(|pod| pod.is_active());
        let mut controllers = BTreeSet::new();
        let is_first =
            |pod: &&Object| meta::controller(&pod.0).is_none_or(|owner| controllers.insert(owner.uid.to_owned()));
        let samples: Vec<_> = pods.iter().copied().filter(is_first).take(MAX_SAMPLES).collect();
        if !samples.is_empty() {
            facts.has_all("Service", subject.namespace());
        }
        let backends = backends(subject)
            .filter_map(|backend| facts.find("Service", subject.namespace(), backend["name"].as_str()?));
        let selecting = samples.iter().flat_map(|pod| facts.services_selecting(pod));
        let mut names = BTreeSet::from([subject.to_string()]);
        let services = backends.chain(selecting).filter(|it| names.insert(it.to_string())).take(MAX_SAMPLES).collect();
        Self { subject, owners: owners(facts, subject), pods, samples, services }
    }

    /// The subject, the samples, and their owners.
    pub(crate) fn members(&self, facts: &'a Facts) -> Vec<&'a Object> {
        let of_samples = self.samples.iter().flat_map(|pod| [vec![*pod], owners(facts, pod)].concat());
        let mut seen = BTreeSet::new();
        let members = [self.subject].into_iter().chain(self.owners.iter().copied()).chain(of_samples);
        members.filter(|object| seen.insert(object.to_string())).collect()
    }

    /// What the members name.
    pub(crate) fn references(&self, facts: &'a Facts) -> Vec<(&'a Object, Reference)> {
        let of = |object: &'a Object| references::of(object).into_iter().map(move |reference| (object, reference));
        self.members(facts).into_iter().flat_map(of).collect()
    }
}

/// The Service's selector, if it has one.
pub(crate) fn selector(service: &Object) -> Option<Selector> {
    let labels = service.at("/spec/selector").as_object().filter(|selector| !selector.is_empty())?;
    Selector::from_label_selector(&serde_json::json!({ "matchLabels": labels })).ok()
}

/// Whether the Service selects a Pod, or a workload's Pods.
pub(crate) fn selects(service: &Object, pod: &Object) -> bool {
    let labels = service.at("/spec/selector").as_object().filter(|labels| !labels.is_empty());
    service.namespace() == pod.namespace()
        && labels.is_some_and(|labels| labels.iter().all(|(key, value)| pod.pod_labels()[key] == *value))
}

/// The selected Pods, except for finished and terminating ones, which never become endpoints.
pub(crate) fn selected_pods<'a>(facts: &'a Facts, service: &Object) -> Vec<&'a Object> {
    let labels = service.at("/spec/selector").as_object().into_iter().flatten();
    let with_label = |(key, value): (&String, &Value)| {
        facts.with_label("Pod", service.namespace(), (key, value.as_str().unwrap_or_default()))
    };
    let candidates = labels.map(with_label).min_by_key(ExactSizeIterator::len);
    candidates.into_iter().flatten().filter(|pod| selects(service, pod) && pod.is_active()).collect()
}

/// The Service backends of the Ingress's rules and its default backend.
pub(crate) fn backends(ingress: &Object) -> impl Iterator<Item = &Value> {
    let paths =
        ingress.list("/spec/rules").iter().flat_map(|rule| rule["http"]["paths"].as_array().into_iter().flatten());
    let backends = paths.map(|path| &path["backend"]).chain([ingress.at("/spec/defaultBackend")]);
    backends.map(|backend| &backend["service"]).filter(|service| service.is_object())
}

pub(crate) fn owners<'a>(facts: &'a Facts, object: &'a Object) -> Vec<&'a Object> {
    let controller = |object: &&'a Object| {
        let owner = meta::controller(&object.0)?;
        // A custom kind may have the name of a built-in one.
        let qualified = owner.api_version.split_once('/').filter(|(group, _)| is_custom_group(group));
        let qualified = qualified.map(|(group, _)| format!("{}.{group}", owner.kind));
        let known = facts.find(owner.kind, object.namespace(), owner.name).filter(|found| found.uid() == owner.uid);
        known.or_else(|| {
            match facts.look_up(qualified.as_deref().unwrap_or(owner.kind), object.namespace(), owner.name) {
                Lookup::Found(found) => Some(found).filter(|found| found.uid() == owner.uid),
                Lookup::Missing | Lookup::Unknown => None,
            }
        })
    };
    std::iter::successors(controller(&object), controller).take(MAX_DEPTH).collect()
}

fn related_pods<'a>(facts: &'a Facts, subject: &'a Object) -> Vec<&'a Object> {
    let matching = |is_match: &dyn Fn(&Object) -> bool| {
        facts.has_all("Pod", subject.namespace());
        facts.in_namespace("Pod", subject.namespace()).filter(|pod| is_match(pod)).collect()
    };
    match subject.kind() {
        "Pod" => vec![subject],
        "Service" => selected_pods(facts, subject),
        "NetworkPolicy" => match Selector::from_label_selector(subject.at("/spec/podSelector")) {
            Ok(selector) => matching(&|pod| selector.matches(&pod.labels())),
            Err(_) => Vec::new(),
        },
        "ServiceAccount" => matching(&|pod| pod.text("/spec/serviceAccountName") == subject.name()),
        "RoleBinding" => {
            let is_subject = |pod: &Object, it: &Value| it["name"] == *pod.at("/spec/serviceAccountName");
            matching(&|pod| subject.list("/subjects").iter().any(|it| is_subject(pod, it)))
        }
        kind @ ("ConfigMap" | "Secret") => {
            matching(&|pod| references::of(pod).iter().any(|r| r.kind == kind && r.name == subject.name()))
        }
        _ => {
            let (mut level, mut pods) = (vec![subject], Vec::new());
            for _ in 0..MAX_DEPTH {
                level = level.into_iter().flat_map(|owner| facts.dependents(owner)).collect();
                pods.extend(level.iter().filter(|object| object.kind() == "Pod"));
            }
            pods
        }
    }
}
