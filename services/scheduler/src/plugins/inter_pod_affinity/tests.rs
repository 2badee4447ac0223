use serde_json::{Value, json};
use trireme_machinery::labels::Selector;

use super::*;
use crate::framework::Rejection;
use crate::plugins::testing::{cluster, run_filter, run_score};
use crate::testing::{NodeBuilder, PodBuilder, node, pod};

fn term(app: &str, key: &str) -> Value {
    json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key})
}

fn required(pod: PodBuilder, kind: &str, term: Value) -> PodBuilder {
    pod.set(&["spec", "affinity", kind, "requiredDuringSchedulingIgnoredDuringExecution"], json!([term]))
}

fn nodes() -> Vec<NodeBuilder> {
    vec![node("a").label("zone", "x"), node("b").label("zone", "x"), node("c").label("zone", "y"), node("d")]
}

fn app(name: &str, app: &str) -> PodBuilder {
    pod(name).label("app", app)
}

fn fits(pod: PodBuilder, pods: Vec<PodBuilder>) -> Vec<bool> {
    run_filter(&InterPodAffinity, &pod.info(), &cluster(nodes(), pods)).iter().map(Result::is_ok).collect()
}

#[test]
fn required_affinity_selects_matching_domains() {
    let near_db = || required(app("p", "web"), "podAffinity", term("db", "zone"));
    assert_eq!(fits(near_db(), vec![app("1", "db").on_node("a")]), [true, true, false, false]);
    assert_eq!(fits(near_db(), vec![]), [false, false, false, false]);
    let other_namespace = app("1", "db").on_node("a").set(&["metadata", "namespace"], "other".into());
    assert_eq!(fits(near_db(), vec![other_namespace]), [false; 4]);
    // The first Pod of a group with affinity to itself may run on any node with the label.
    let self_affine = required(app("p", "web"), "podAffinity", term("web", "zone"));
    assert_eq!(fits(self_affine, vec![]), [true, true, true, false]);
}

#[test]
fn anti_affinity_is_symmetric() {
    let away_from_db = required(app("p", "web"), "podAntiAffinity", term("db", "zone"));
    assert_eq!(fits(away_from_db, vec![app("1", "db").on_node("a")]), [false, false, true, true]);
    let exclusive = required(app("1", "db"), "podAntiAffinity", term("web", "kubernetes.io/hostname")).on_node("a");
    let results = run_filter(&InterPodAffinity, &app("p", "web").info(), &cluster(nodes(), vec![exclusive]));
    assert_eq!(results[0], Err(Rejection::preemptible("node(s) didn't satisfy existing pods anti-affinity rules")));
    assert!(results[1..].iter().all(Result::is_ok));
}

#[test]
fn a_pod_in_a_selected_namespace_requeues() {
    let bound = |name| app("1", name).on_node("a").set(&["metadata", "namespace"], "other".into()).info();
    let requeues = |term, name| {
        let pending = required(app("p", "web"), "podAffinity", term).info();
        InterPodAffinity.helps(&pending, &ClusterEvent::PodBound(bound(name)))
    };
    let mut selecting = term("db", "zone");
    selecting["namespaceSelector"] = json!({"matchLabels": {"team": "a"}});
    assert!(requeues(selecting.clone(), "db"));
    assert!(!requeues(selecting, "cache"));
    assert!(!requeues(term("db", "zone"), "db"), "without a selector, only the Pod's own namespace counts");
}

#[test]
fn namespaces_are_named_or_selected() {
    let mut cache = crate::cache::Cache::default();
    nodes().into_iter().for_each(|node| cache.set_node(node.build()));
    cache.set_namespace("other", Some(&[("team".to_owned(), "a".to_owned())].into()));
    cache.set_pod(app("1", "db").on_node("a").set(&["metadata", "namespace"], "other".into()).info());
    let snapshot = cache.snapshot();
    let satisfied = |extra: Value| {
        let mut term = term("db", "zone");
        if let (Value::Object(term), Value::Object(extra)) = (&mut term, extra) {
            term.extend(extra);
        }
        run_filter(&InterPodAffinity, &required(app("p", "web"), "podAffinity", term).info(), &snapshot)[0].is_ok()
    };
    assert!(!satisfied(json!({})));
    assert!(satisfied(json!({"namespaces": ["other"]})));
    assert!(satisfied(json!({"namespaceSelector": {}})));
    assert!(satisfied(json!({"namespaceSelector": {"matchLabels": {"team": "a"}}})));
    assert!(!satisfied(json!({"namespaceSelector": {"matchLabels": {"team": "b"}}})));
}

#[test]
fn preferred_terms_raise_and_lower_scores() {
    let preferring = |kind: &str| {
        app("p", "web").set(
            &["spec", "affinity", kind, "preferredDuringSchedulingIgnoredDuringExecution"],
            json!([{"weight": 10, "podAffinityTerm": term("db", "zone")}]),
        )
    };
    let snapshot = cluster(nodes(), vec![app("1", "db").on_node("a")]);
    let scores = |pod: PodBuilder| run_score(&InterPodAffinity, &pod.info(), &snapshot, &Selector::everything());
    assert_eq!(scores(preferring("podAffinity")), Some(vec![100, 100, 0, 0]));
    assert_eq!(scores(preferring("podAntiAffinity")), Some(vec![0, 0, 100, 100]));
    assert_eq!(scores(app("p", "web")), None);
}
