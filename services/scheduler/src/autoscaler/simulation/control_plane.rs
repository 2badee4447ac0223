//! Connects the real scheduling algorithm and the real planners to the simulated cluster.

use std::cmp::Reverse;
use std::sync::{Arc, LazyLock};

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::StorageClass;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use serde_json::{from_value, json};
use trireme_client::Change;
use trireme_machinery::labels::Selector;
use trireme_machinery::patch::merge;
use trireme_node_pools::drain::{Drain, Next, taints_for};
use trireme_node_pools::plan::{self, Facts, Step};
use trireme_node_pools::protection::protection;
use trireme_node_pools::{IDLE_ANNOTATION, NodePool, STARTING_LABEL, is_node_bound};

use super::scenario::Surprise;
use super::world::World;
use crate::algorithm::{self, TieBreak};
use crate::autoscaler::planner::Planner;
use crate::autoscaler::view::{View, name};
use crate::cache::Cache;
use crate::framework::SchedulingInput;
use crate::hints::StorageEvent;
use crate::model::PodInfo;
use crate::plugins::Profile;
use crate::preemption;

static CLASS: LazyLock<Arc<StorageClass>> = LazyLock::new(|| {
    let class = json!({"metadata": {"name": "late"}, "provisioner": "p", "volumeBindingMode": "WaitForFirstConsumer"});
    Arc::new(from_value(class).unwrap())
});

struct Seeded<'a>(&'a mut StdRng);

impl TieBreak for Seeded<'_> {
    fn pick(&mut self, count: usize) -> usize {
        self.0.random_range(0..count)
    }
}

impl World {
    fn cache(&self) -> Cache {
        let mut cache = Cache::default();
        self.nodes.values().for_each(|node| cache.set_node(node.clone()));
        self.pods
            .values()
            .filter(|pod| !pod.info.node_name().is_empty())
            .for_each(|pod| cache.set_pod(pod.info.clone()));
        let mut events = vec![StorageEvent::Class(Change::Added(CLASS.clone()))];
        for (claim, volume) in self.claims.values().cloned() {
            events.push(StorageEvent::Claim(Change::Added(claim)));
            events.extend(volume.map(|volume| StorageEvent::Volume(Change::Added(volume))));
        }
        events.iter().for_each(|event| cache.storage_mut().apply(event));
        cache
    }

    fn budgets(&self) -> Vec<Arc<PodDisruptionBudget>> {
        let budget = |at: usize, max_unavailable: usize| {
            let budget = json!({"metadata": {"namespace": "default"},
                "spec": {"selector": {"matchLabels": {"app": self.workloads[at].name}}},
                "status": {"disruptionsAllowed": self.allowed_disruptions(at, max_unavailable)}});
            Arc::new(from_value(budget).unwrap())
        };
        let workloads = self.workloads.iter().enumerate();
        workloads.flat_map(|(at, workload)| workload.budgets.iter().map(move |limit| budget(at, *limit))).collect()
    }

    fn objects_on(&self, node: &str) -> Vec<Pod> {
        self.pods_on(node).map(|pod| Pod::clone(&pod.object)).collect()
    }

    pub(super) fn fits(&self, pod: &PodInfo) -> bool {
        let input = SchedulingInput { pod, snapshot: &self.cache().snapshot(), replicas: &Selector::nothing() };
        algorithm::filter(&Profile::default(), input, &mut 0).is_ok()
    }

    /// A copy with one more running node, which has only its daemons.
    pub(super) fn with_new_node(&self, pool: &NodePool, zone: &str, rng: &mut StdRng) -> Self {
        let mut copy = self.clone();
        let node = copy.create_node(pool, zone);
        copy.start_node(&node);
        copy.run_controllers();
        copy.pods.retain(|_, pod| pod.info.is_node_bound() || !pod.info.node_name().is_empty());
        copy.run_scheduler(rng);
        copy
    }

    /// Pods of one priority arrive in random order.
    pub(super) fn run_scheduler(&mut self, rng: &mut StdRng) {
        let pending = self.pods.values().map(|pod| pod.info.clone());
        let mut pending = Vec::from_iter(pending.filter(|pod| pod.node_name().is_empty() && !pod.is_terminating()));
        if pending.is_empty() || self.scheduled == self.changes {
            return;
        }
        self.scheduled = self.changes;
        pending.shuffle(rng);
        pending.sort_by_key(|pod| Reverse(pod.priority()));
        let profile = Profile::default();
        let mut cache = self.cache();
        for pod in pending.iter().filter(|pod| !pod.nominated_node().is_empty()) {
            cache.nominate(pod.clone(), pod.nominated_node());
        }
        for pod in &pending {
            let result = cache.with_snapshot_for(pod, |snapshot| {
                let input = SchedulingInput { pod, snapshot, replicas: &Selector::nothing() };
                match algorithm::filter(&profile, input, &mut 0) {
                    Ok(feasible) => {
                        Ok(algorithm::score(&profile, input, &feasible.nodes, &mut Seeded(rng)).name().to_owned())
                    }
                    Err(unschedulable) => Err(preemption::find(&profile, input, &unschedulable, &[])),
                }
            });
            match result {
                Ok(node) => {
                    self.bind(pod.name(), &node);
                    cache.set_pod(self.pods[pod.name()].info.clone());
                }
                Err(outcome) => self.preempt(&mut cache, pod, outcome),
            }
        }
    }

    fn preempt(&mut self, cache: &mut Cache, pod: &Arc<PodInfo>, outcome: preemption::Outcome) {
        let is_waiting = outcome.message.contains("terminating pod on the nominated node");
        let nominated = match &outcome.victims {
            Some(victims) => victims.node.as_str(),
            None if is_waiting => pod.nominated_node(),
            None => "",
        };
        for victim in outcome.victims.iter().flat_map(|victims| &victims.pods) {
            let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"});
            self.edit_pod(victim.name(), |pod| pod.status = from_value(json!({"conditions": [condition]})).unwrap());
            self.delete_pod(victim.name(), "preempted");
            cache.set_pod(self.pods[victim.name()].info.clone());
        }
        if pod.pod.status.is_none() || nominated != pod.nominated_node() {
            let condition = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable"});
            let status = json!({"conditions": [condition], "nominatedNodeName": nominated});
            self.edit_pod(pod.name(), |pod| pod.status = from_value(status).unwrap());
            self.record(format_args!("{} is unschedulable, and nominated for {nominated:?}", pod.name()));
        }
        if nominated.is_empty() { cache.unnominate(pod.uid()) } else { cache.nominate(pod.clone(), nominated) }
    }

    pub(super) fn run_autoscaler(&mut self, planner: &mut Planner) {
        let view = View {
            pools: self.pools.clone(),
            nodes: self.nodes.values().cloned().collect(),
            pods: self.pods.values().map(|pod| pod.info.clone()).collect(),
            daemon_sets: self.workloads.iter().filter_map(|workload| workload.daemon_set.clone()).collect(),
            budgets: self.budgets(),
            volumes: self.claims.values().filter_map(|(_, volume)| volume.clone()).collect(),
            now: self.now,
            copy: &|| self.cache(),
        };
        let pods = planner.observe(&view).into_iter().map(|node| (node.clone(), self.objects_on(&node))).collect();
        let plan = planner.plan(&view, &pods);
        for (at, sizing) in plan.sizings.iter().enumerate() {
            if let Some(patch) = sizing.patch() {
                self.pools[at] = Arc::new(from_value(merge::apply(&json!(*sizing.pool), &patch).unwrap()).unwrap());
                self.record(format_args!("patched {} with {patch}", sizing.pool.name()));
            }
        }
    }

    pub(super) fn run_cloud_controller(&mut self) {
        let pools = self.pools.clone();
        let nodes = Vec::from_iter(self.nodes.values().cloned());
        let pinned = self.pinned();
        let facts = Facts::new(&pools, &nodes, &pinned, self.now);
        for pool in &pools {
            for step in plan::plan(pool, &facts, true).0 {
                match step {
                    Step::Create(zone) => drop(self.create_node(pool, zone)),
                    Step::FinishStartup(node) => {
                        self.edit_node(name(node), |node| {
                            drop(node.metadata.labels.as_mut().unwrap().remove(STARTING_LABEL))
                        });
                        self.record(format_args!("node {} runs", name(node)));
                    }
                    Step::StartDrain(node, _) => self.set_drain(name(node), Some(Drain::new(self.now))),
                    Step::CancelDrain(node) => self.set_drain(name(node), None),
                    Step::Drain(node, drain) => {
                        self.drain(name(node), drain, pool.annotation(IDLE_ANNOTATION) == name(node))
                    }
                    // The node was not Ready when the plan was made.
                    Step::Remove(node) => self.remove_node(name(node)),
                }
            }
        }
    }

    fn set_drain(&mut self, node: &str, drain: Option<Drain>) {
        self.edit_node(node, |node| node.spec.as_mut().unwrap().taints = Some(taints_for(node, drain)));
        self.record(format_args!("the drain of {node} is {drain:?}"));
    }

    fn drain(&mut self, node: &str, drain: Drain, is_idle: bool) {
        match drain.next(&self.objects_on(node), is_idle, self.now) {
            Next::Evict(pods) => {
                for pod in pods {
                    let name = pod.metadata.name.as_deref().unwrap();
                    assert!(!is_idle || protection(pod, self.now).is_none(), "{name} must stay");
                    self.evict(name);
                }
            }
            Next::Begin(stage) => self.set_drain(node, Some(stage)),
            Next::Remove => self.remove_node(node),
            // Time has jumped, and the kubelets have not run yet.
            Next::Stuck(_) => {}
        }
    }

    /// A workload that is still on the node would stop without the consent of its budget.
    fn remove_node(&mut self, node: &str) {
        assert!(!self.pinned().contains(node), "the volume on {node} is lost");
        let killed = self.pods_on(node).find(|pod| !is_node_bound(&pod.object.metadata)).map(|pod| pod.info.name());
        assert!(killed.is_none() || self.surprise == Some(Surprise::PodsComeBack), "{killed:?} is killed");
        self.pods.retain(|_, pod| pod.info.node_name() != node);
        self.nodes.remove(node);
        self.record(format_args!("removed node {node}"));
    }
}
