//! Replays scenarios recorded from Kubernetes (nodes, Pods and changes to them) and compares the outcomes.
//!
//! The recordings are in `tests/golden/situations`. The cache, queue and algorithm are real, and the cluster is
//! simulated. Scenarios that need volumes or other controllers are left to the end-to-end tests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::algorithm::{self, First};
use crate::cache::Cache;
use crate::framework::SchedulingInput;
use crate::hints::ClusterEvent;
use crate::model::PodInfo;
use crate::plugins::Profile;
use crate::preemption::{self, Budget};
use crate::queue::Queue;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};
use tokio::time::Instant;
use trireme_client::Triggers;
use trireme_machinery::labels::Selector;
use trireme_machinery::{meta, patch, tree};

const NAMESPACE: &str = "sit";

/// Scenarios that are not about Pod placement.
const SKIPPED: [&str; 3] = ["scheduler-default-priority", "scheduler-unknown-scheduler", "scheduler-create-on-tainted"];

/// The minimum number of scenarios that must be replayed. Never lower it.
const MIN_REPLAYED: usize = 41;

const SCENARIOS: &[u8] = include_bytes!("../../../tests/golden/situations/scheduler.jsonl.gz");

#[test]
fn pods_are_placed_as_kubernetes_places_them() {
    let scenarios = std::io::read_to_string(flate2::read::GzDecoder::new(SCENARIOS)).unwrap();
    let (mut replayed, mut failures) = (0, Vec::new());
    for line in scenarios.lines() {
        let case: Value = serde_json::from_str(&line.replace("${ns}", NAMESPACE)).unwrap();
        if SKIPPED.contains(&tree::text(&case, &["id"])) {
            continue;
        }
        let Some(sim) = Simulation::replay(&case) else { continue };
        replayed += 1;
        failures.extend(sim.differences(&case));
    }
    println!("{replayed} scenarios");
    assert!(failures.is_empty(), "mismatches in {replayed} scenarios:\n{}", failures.join("\n"));
    assert!(replayed >= MIN_REPLAYED, "only {replayed} scenarios could be replayed");
}

struct Simulation {
    cache: Cache,
    queue: Queue,
    profile: Profile,
    pods: BTreeMap<String, Value>,
    nodes: BTreeMap<String, Value>,
    classes: BTreeMap<String, Value>,
    budgets: Vec<Value>,
    events: BTreeSet<String>,
    now: Instant,
}

impl Simulation {
    /// `None` if the scenario has an unsupported step.
    fn replay(case: &Value) -> Option<Self> {
        let mut sim = Self {
            cache: Cache::default(),
            queue: Queue::default(),
            profile: Profile::default(),
            pods: BTreeMap::new(),
            nodes: BTreeMap::new(),
            classes: BTreeMap::new(),
            budgets: Vec::new(),
            events: BTreeSet::new(),
            now: Instant::now(),
        };
        let labels = BTreeMap::from([("kubernetes.io/metadata.name".to_owned(), NAMESPACE.to_owned())]);
        sim.cache.set_namespace(NAMESPACE, Some(&labels));
        tree::list(case, &["nodes"]).iter().for_each(|node| sim.register_node(node));
        for step in tree::list(case, &["steps"]) {
            sim.step(step)?;
            sim.schedule();
        }
        Some(sim)
    }

    fn step(&mut self, step: &Value) -> Option<()> {
        if let Some(created) = step.get("create") {
            let objects = created.as_array().cloned().unwrap_or_else(|| vec![created.clone()]);
            objects.iter().try_for_each(|object| self.create(object))
        } else if let Some(reference) = step.get("patch").and_then(Value::as_str) {
            self.patch(reference, step.get("with")?)
        } else if let Some(reference) = step.get("delete").and_then(Value::as_str) {
            let name = reference.strip_prefix("Pod/")?;
            self.delete_pod(name);
            Some(())
        } else if let Some(node) = step.get("node") {
            // A new node starts with the node controller's not-ready taint.
            let mut unready = node.clone();
            let mut taints = tree::list(node, &["taints"]).to_vec();
            taints.push(json!({"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}));
            tree::set(&mut unready, &["taints"], taints);
            self.register_node(&unready);
            self.schedule();
            self.register_node(node);
            Some(())
        } else {
            (step.get("wait").is_some() || step.get("settle").is_some()).then_some(())
        }
    }

    fn register_node(&mut self, node: &Value) {
        let name = format!("{NAMESPACE}-{}", tree::text(node, &["name"]));
        let field_or = |key: &str, default: &str| node.get(key).and_then(Value::as_str).unwrap_or(default).to_owned();
        let mut labels = json!({"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "situation": NAMESPACE});
        if let (Value::Object(labels), Some(extra)) = (&mut labels, tree::map(node, &["labels"])) {
            labels.extend(extra.clone());
        }
        let mut taints = vec![json!({"key": "situation", "value": NAMESPACE, "effect": "NoSchedule"})];
        taints.extend(tree::list(node, &["taints"]).iter().cloned());
        let object = json!({
            "metadata": {"name": name, "labels": labels},
            "spec": {"taints": taints, "unschedulable": node.get("unschedulable").cloned().unwrap_or(false.into())},
            "status": {"allocatable": {"cpu": field_or("cpu", "4"), "memory": field_or("memory", "8Gi"), "pods": field_or("pods", "110"),
                                       "ephemeral-storage": "100Gi"},
                       "images": node.get("images").cloned().unwrap_or(json!([]))}});
        self.set_node(object);
    }

    fn set_node(&mut self, object: Value) {
        let node: Arc<Node> = Arc::new(serde_json::from_value(object.clone()).unwrap());
        let name = meta::name(&object).to_owned();
        let event = ClusterEvent::node(self.cache.node(&name), &node);
        self.cache.set_node(node);
        self.nodes.insert(name, object);
        if let Some(event) = event {
            self.requeue_on(&event);
        }
    }

    fn create(&mut self, object: &Value) -> Option<()> {
        let name = meta::name(object).to_owned();
        match meta::kind(object) {
            "PriorityClass" => {
                self.classes.insert(name, object.clone());
            }
            "PodDisruptionBudget" => self.budgets.push(object.clone()),
            "Pod" => {
                let mut pod = object.clone();
                tree::set(&mut pod, &["metadata", "namespace"], NAMESPACE);
                tree::set(&mut pod, &["metadata", "uid"], name.clone());
                tree::set(&mut pod, &["spec", "nodeSelector", "situation"], NAMESPACE);
                let mut tolerations = tree::list(&pod, &["spec", "tolerations"]).to_vec();
                tolerations.push(json!({"key": "situation", "value": NAMESPACE, "effect": "NoSchedule"}));
                tree::set(&mut pod, &["spec", "tolerations"], tolerations);
                for container in
                    tree::get_mut(&mut pod, &["spec", "containers"]).and_then(Value::as_array_mut).into_iter().flatten()
                {
                    for (name, amount) in tree::map(&container.clone(), &["resources", "limits"]).into_iter().flatten()
                    {
                        tree::set_default(container, &["resources", "requests", name], amount.clone());
                    }
                }
                if !tree::text(&pod, &["spec", "nodeName"]).is_empty() {
                    tree::set(&mut pod, &["status", "conditions"], json!([{"type": "PodScheduled", "status": "True"}]));
                }
                if let Some(class) = self.classes.get(tree::text(&pod, &["spec", "priorityClassName"])) {
                    tree::set(&mut pod, &["spec", "priority"], class["value"].clone());
                    if let Some(policy) = class.get("preemptionPolicy") {
                        tree::set(&mut pod, &["spec", "preemptionPolicy"], policy.clone());
                    }
                }
                self.set_pod(name, pod);
            }
            _ => return None,
        }
        Some(())
    }

    fn patch(&mut self, reference: &str, body: &Value) -> Option<()> {
        match reference.split_once('/')? {
            ("Pod", name) => {
                let pod = patch::merge::apply(self.pods.get(name)?, body).unwrap();
                self.set_pod(name.to_owned(), pod);
            }
            ("Node", name) => {
                let node = patch::merge::apply(self.nodes.get(name)?, body).unwrap();
                self.set_node(node);
            }
            _ => return None,
        }
        Some(())
    }

    /// Simulates a watch event for a Pod.
    fn set_pod(&mut self, name: String, object: Value) {
        let pod: Pod = serde_json::from_value(object.clone()).unwrap();
        self.pods.insert(name, object);
        let pod = Arc::new(PodInfo::new(Arc::new(pod)));
        if pod.node_name().is_empty() {
            match pod.nominated_node() {
                "" => self.cache.unnominate(pod.uid()),
                node => self.cache.nominate(pod.clone(), node),
            }
            let profile = &self.profile;
            self.queue.set(pod, Triggers::default(), self.now, |plugins, old, new| {
                profile.queueing_hint(plugins, new, &ClusterEvent::PodItself { old: old.clone(), new: new.clone() })
            });
            return;
        }
        self.queue.remove(pod.uid());
        self.cache.unnominate(pod.uid());
        let existing = self.cache.pod(pod.uid()).cloned();
        self.cache.set_pod(pod.clone());
        match existing {
            None => self.requeue_on(&ClusterEvent::PodBound(pod)),
            Some(old) if pod.is_terminating() && !old.is_terminating() => {
                let node = pod.node_name().to_owned();
                self.queue.retry_after_backoff(self.now, |queued| queued.nominated_node() == node);
            }
            Some(old) => self.requeue_on(&ClusterEvent::PodChanged { old, new: pod }),
        }
    }

    fn delete_pod(&mut self, name: &str) {
        self.pods.remove(name);
        self.queue.remove(name);
        self.cache.unnominate(name);
        if let Some(pod) = self.cache.remove_pod(name) {
            let node = self.cache.node(pod.node_name()).cloned();
            self.requeue_on(&ClusterEvent::PodGone { pod, node });
        }
    }

    fn requeue_on(&mut self, event: &ClusterEvent) {
        let profile = &self.profile;
        self.queue.requeue_on_event(&Triggers::default(), self.now, |plugins, pod| {
            profile.queueing_hint(plugins, pod, event)
        });
    }

    /// Schedules until nothing becomes due within five simulated seconds.
    fn schedule(&mut self) {
        let end = self.now + Duration::from_secs(5);
        loop {
            while let Some(queued) = self.queue.pop(self.now) {
                let pod = queued.pod.clone();
                match self.attempt(&pod) {
                    Ok(node) => {
                        self.queue.done(pod.uid());
                        let mut object = self.pods[pod.name()].clone();
                        tree::set(&mut object, &["spec", "nodeName"], node.clone());
                        tree::set(
                            &mut object,
                            &["status", "conditions"],
                            json!([{"type": "PodScheduled", "status": "True"}]),
                        );
                        tree::remove(&mut object, &["status", "nominatedNodeName"]);
                        let text = format!("Successfully assigned {NAMESPACE}/{} to {node}", pod.name());
                        self.events.insert(format!("Normal Scheduled, Pod/{}, default-scheduler: {text}", pod.name()));
                        self.set_pod(pod.name().to_owned(), object);
                    }
                    Err((message, plugins, victims)) => {
                        self.queue.add_unschedulable(queued, plugins, self.now);
                        self.events.insert(format!(
                            "Warning FailedScheduling, Pod/{}, default-scheduler: {message}",
                            pod.name()
                        ));
                        let mut object = self.pods[pod.name()].clone();
                        let condition = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message});
                        tree::set(&mut object, &["status", "conditions"], vec![condition]);
                        if let Some((node, _)) = &victims {
                            tree::set(&mut object, &["status", "nominatedNodeName"], node.clone());
                        }
                        self.set_pod(pod.name().to_owned(), object);
                        for victim in victims.into_iter().flat_map(|(_, victims)| victims) {
                            self.evict(&victim, pod.uid());
                        }
                    }
                }
            }
            match self.queue.next_due() {
                Some(due) if due <= end => self.now = due.max(self.now),
                _ => break,
            }
        }
        self.now = end;
    }

    #[allow(clippy::type_complexity, reason = "the caller destructures the failure at once")]
    fn attempt(
        &mut self,
        pod: &PodInfo,
    ) -> Result<String, (String, BTreeSet<&'static str>, Option<(String, Vec<String>)>)> {
        let snapshot = self.cache.with_snapshot_for(pod, Clone::clone);
        let replicas = Selector::everything();
        let input = SchedulingInput { pod, snapshot: &snapshot, replicas: &replicas };
        match algorithm::filter(&self.profile, input, &mut 0) {
            Ok(feasible) => Ok(algorithm::score(&self.profile, input, &feasible.nodes, &mut First).name().to_owned()),
            Err(mut unschedulable) => {
                let outcome = preemption::find(&self.profile, input, &unschedulable, &self.budgets());
                unschedulable.preemption = outcome.message;
                let victims = outcome
                    .victims
                    .map(|victims| (victims.node, victims.pods.iter().map(|pod| pod.name().to_owned()).collect()));
                Err((unschedulable.to_string(), unschedulable.plugins.clone(), victims))
            }
        }
    }

    /// The budgets, with the status that the disruption controller would compute.
    fn budgets(&self) -> Vec<Budget> {
        let budget = |object: &Value| {
            let selector = Selector::from_label_selector(&object["spec"]["selector"]).unwrap();
            let healthy = self.pods.values().filter(|pod| selector.matches(&meta::labels(pod))).count() as i64;
            let allowed = healthy - tree::integer(object, &["spec", "minAvailable"]).unwrap_or_default();
            Budget { namespace: NAMESPACE.to_owned(), selector, allowed }
        };
        self.budgets.iter().map(budget).collect()
    }

    fn evict(&mut self, name: &str, preemptor: &str) {
        let mut object = self.pods[name].clone();
        let node = tree::text(&object, &["spec", "nodeName"]).to_owned();
        self.events.insert(format!(
            "Normal Preempted, Pod/{name}, default-scheduler: Preempted by pod {preemptor} on node {node}"
        ));
        if meta::annotation(&object, "situation/linger").is_none() {
            self.delete_pod(name);
            return;
        }
        tree::set(&mut object, &["metadata", "deletionTimestamp"], "2026-01-01T00:00:00Z");
        let conditions = json!([{"type": "PodScheduled", "status": "True"},
            {"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler",
             "message": "default-scheduler: preempting to accommodate a higher priority pod"}]);
        tree::set(&mut object, &["status", "conditions"], conditions);
        self.set_pod(name.to_owned(), object);
    }

    /// The Pod fields and Events that differ from the recording.
    fn differences(&self, case: &Value) -> Vec<String> {
        let mut differences = Vec::new();
        for (reference, expected) in tree::map(case, &["expected", "objects"]).into_iter().flatten() {
            for expected in expected.as_array().into_iter().flatten() {
                let name = reference.strip_prefix("Pod/").unwrap_or_else(|| tree::text(expected, &["metadata.name"]));
                let Some(pod) = self.pods.get(name) else {
                    differences.push(format!("{}: {name} was deleted", case["id"]));
                    continue;
                };
                for (path, expected_value) in expected.as_object().into_iter().flatten() {
                    if let Some(actual) = field_at(pod, path)
                        && actual != *expected_value
                    {
                        differences.push(format!(
                            "{}: {name} {path}\n  found    {actual}\n  expected {expected_value}",
                            case["id"]
                        ));
                    }
                }
            }
        }
        if let Some(expected) = case["expected"].get("events").and_then(Value::as_array) {
            let expected: BTreeSet<String> = expected.iter().filter_map(Value::as_str).map(without_uid).collect();
            let actual: BTreeSet<String> = self.events.iter().map(|event| without_uid(event)).collect();
            for event in expected.symmetric_difference(&actual) {
                let label = if expected.contains(event) { "missing" } else { "unexpected" };
                differences.push(format!("{}: {label} {event}", case["id"]));
            }
        }
        differences
    }
}

/// The Pod field at a path; `None` for fields that are not simulated.
fn field_at(pod: &Value, path: &str) -> Option<Value> {
    let condition = |name: &str| {
        let list = tree::list(pod, &["status", "conditions"]);
        list.iter().find(|condition| condition["type"] == name).cloned().unwrap_or_default()
    };
    match path {
        "spec.nodeName" => Some(tree::text(pod, &["spec", "nodeName"]).into()),
        "spec.priority" => Some(tree::integer(pod, &["spec", "priority"]).into()),
        "status.nominatedNodeName" => Some(tree::text(pod, &["status", "nominatedNodeName"]).into()),
        "metadata.deletionTimestamp" => Some(if meta::is_deleting(pod) { "<time>".into() } else { Value::Null }),
        "status.conditions[PodScheduled]" => Some(condition("PodScheduled")),
        "status.conditions[DisruptionTarget]" => Some(condition("DisruptionTarget")),
        _ => None,
    }
}

fn without_uid(event: &str) -> String {
    match event.split_once("Preempted by pod ") {
        Some((start, rest)) => {
            let end = rest.split_once(' ').map_or("", |(_, end)| end);
            format!("{start}Preempted by pod {end}")
        }
        None => event.to_owned(),
    }
}
