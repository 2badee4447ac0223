//! The edges of a subject's graph, for drawing it.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::model::graph::{self, Graph};
use crate::model::{Facts, Object};
use crate::rules::{claim, pod};

/// More replicas add nothing to the picture.
const MAX_PODS: usize = 8;
const MAX_DEPENDENTS: usize = 20;

/// An object in a graph.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
struct Vertex {
    kind: String,
    namespace: String,
    name: String,
    /// `missing`, `unready` or empty.
    state: &'static str,
}

/// One object owns, selects or uses another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Relation {
    from: Vertex,
    verb: &'static str,
    to: Vertex,
}

fn vertex(object: &Object) -> Vertex {
    let is_healthy = object.kind() != "Pod" || object.is_ready() || object.text("/status/phase") == "Succeeded";
    let state = if is_healthy { "" } else { "unready" };
    Vertex { state, ..named(object.kind(), object.namespace(), object.name()) }
}

fn named(kind: &str, namespace: &str, name: &str) -> Vertex {
    Vertex { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned(), state: "" }
}

/// The relations between the subject and the objects around it.
#[must_use]
pub fn relations(facts: &Facts) -> Vec<Relation> {
    let Some(subject) = facts.subject() else { return Vec::new() };
    let mut graph = Graph::of(facts, subject);
    graph.pods.sort_by_key(|pod| pod.is_ready());
    graph.pods.truncate(MAX_PODS);
    let mut found = BTreeSet::new();
    let mut add = |from: &Object, verb, to| found.extend([Relation { from: vertex(from), verb, to }]);
    let used = |kind: &str, namespace: &str, name: &str| {
        let state = if facts.is_missing(kind, namespace, name) { "missing" } else { "" };
        Vertex { state, ..named(kind, namespace, name) }
    };
    let is_current = |object: &&Object| object.kind() != "Pod" && object.number("/spec/replicas") != Some(0);
    facts.dependents(subject).filter(is_current).take(MAX_DEPENDENTS).for_each(|it| add(subject, "owns", vertex(it)));
    for object in graph.pods.iter().copied().chain([subject]) {
        let chain = [vec![object], graph::owners(facts, object)].concat();
        chain.iter().zip(&chain[1..]).for_each(|(dependent, owner)| add(owner, "owns", vertex(dependent)));
        for reference in crate::model::references::of(object) {
            add(object, "uses", used(&reference.kind, &reference.namespace, &reference.name));
        }
        claim::claim_names(object)
            .for_each(|name| add(object, "uses", used("PersistentVolumeClaim", object.namespace(), &name)));
        pod::devices::claim_names(object)
            .for_each(|name| add(object, "uses", used("ResourceClaim", object.namespace(), name)));
        for (field, verb, kind) in
            [("/spec/nodeName", "runs on", "Node"), ("/spec/volumeName", "uses", "PersistentVolume")]
        {
            object.at(field).as_str().into_iter().for_each(|name| add(object, verb, named(kind, "", name)));
        }
    }
    for selector in graph.services.iter().copied().chain([subject]).filter(|object| object.kind() == "Service") {
        let matches = |pod: &&&Object| graph::selects(selector, pod);
        graph.pods.iter().filter(matches).for_each(|pod| add(selector, "selects", vertex(pod)));
    }
    for name in graph::backends(subject).filter_map(|backend| backend["name"].as_str()) {
        add(subject, "routes to", used("Service", subject.namespace(), name));
    }
    if let Some(kind) = subject.at("/spec/scaleTargetRef/kind").as_str() {
        add(subject, "scales", used(kind, subject.namespace(), subject.text("/spec/scaleTargetRef/name")));
    }
    found.into_iter().collect()
}
