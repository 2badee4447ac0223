//! The objects around a subject: its owners and dependents of any kind, its Pods, and what they name or are selected by.

use std::collections::BTreeSet;

use trireme_machinery::labels::Selector;
use trireme_machinery::meta;

use crate::facts::{Facts, Lookup};
use crate::object::{Object, is_custom_group};
use crate::references::{self, Reference};
use crate::service;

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
    /// The other Services that select one of the samples.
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
        let selects_sample = |service: &&Object| {
            let selector = service::selector(service).filter(|_| !std::ptr::eq(*service, subject));
            selector.is_some_and(|selector| samples.iter().any(|pod| selector.matches(&pod.labels())))
        };
        let services =
            facts.in_namespace("Service", subject.namespace()).filter(selects_sample).take(MAX_SAMPLES).collect();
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
        "Service" => service::selected_pods(facts, subject),
        "NetworkPolicy" => match Selector::from_label_selector(subject.at("/spec/podSelector")) {
            Ok(selector) => matching(&|pod| selector.matches(&pod.labels())),
            Err(_) => Vec::new(),
        },
        "ServiceAccount" => matching(&|pod| pod.text("/spec/serviceAccountName") == subject.name()),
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
