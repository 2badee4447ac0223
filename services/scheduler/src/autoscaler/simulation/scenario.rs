//! Random pools and workloads, from a vocabulary so small that their constraints often meet.

use std::sync::Arc;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, from_value, json};
use trireme_node_pools::ZONE_LABEL;

use super::world::{Kind, Volume, Workload, World};
use crate::model::HOSTNAME;
use crate::testing::node;

/// Something that the scheduler cannot foresee.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Surprise {
    /// A webhook rejects all evictions.
    EvictionsFail,
    /// Another scheduler puts replacements back on the draining node.
    PodsComeBack,
    /// Admission gives each replacement of an evicted Pod a selector for the node that it left.
    ReplacementsDiffer,
    /// Admission raises the requests of the daemons.
    LargerDaemons,
    /// An agent taints each new node.
    NodesAreTainted,
}

impl Surprise {
    pub(super) const ALL: [Self; 5] =
        [Self::EvictionsFail, Self::PodsComeBack, Self::ReplacementsDiffer, Self::LargerDaemons, Self::NodesAreTainted];
}

fn pick<T: Clone>(rng: &mut StdRng, choices: &[T]) -> T {
    choices.choose(rng).unwrap().clone()
}

pub(super) fn generate(rng: &mut StdRng, surprise: Option<Surprise>) -> World {
    let mut world = World::new(surprise);
    if rng.random_bool(0.5) {
        world.nodes.insert("host".to_owned(), node("host").allocatable("1", "4Gi").label(ZONE_LABEL, "a").build());
    }
    for number in 0..rng.random_range(1..=2) {
        let name = format!("pool{number}");
        let taints = if rng.random_ratio(1, 5) { json!([{"key": "team", "effect": "NoSchedule"}]) } else { json!([]) };
        let template = json!({"resources": {"cpu": pick(rng, &[1, 2]), "memory": "4Gi"}, "taints": taints});
        let spec = json!({"minSize": pick(rng, &[0, 0, 1]), "maxSize": rng.random_range(2..=5), "replicas": rng.random_range(0..=4),
            "zones": &["a", "b", "c"][..rng.random_range(1..=3)], "idleSeconds": pick(rng, &[10, 60, 600]),
            "unhealthySeconds": 300, "template": template});
        world.pools.push(Arc::new(from_value(json!({"metadata": {"name": name, "uid": name}, "spec": spec})).unwrap()));
    }
    let daemons = if surprise == Some(Surprise::LargerDaemons) { 1 } else { pick(rng, &[0, 0, 1, 2]) };
    for number in 0..daemons {
        world.workloads.push(daemon_set(rng, &format!("daemon{number}")));
    }
    for number in 0..rng.random_range(1..=4) {
        world.workloads.push(workload(rng, number));
    }
    world
}

/// What users do later: they scale workloads and pools.
pub(super) fn change(rng: &mut StdRng, world: &mut World) {
    for workload in &mut world.workloads {
        workload.replicas = pick(rng, &[workload.replicas, workload.replicas / 2, workload.replicas + 2]);
    }
    for pool in &mut world.pools {
        if rng.random_ratio(1, 3) {
            Arc::make_mut(pool).spec.replicas = rng.random_range(0..=pool.spec.max_size);
        }
    }
    world.changes += 1;
}

fn tolerations(rng: &mut StdRng) -> Value {
    pick(rng, &[json!([]), json!([{"key": "team", "operator": "Exists"}]), json!([{"operator": "Exists"}])])
}

fn daemon_set(rng: &mut StdRng, name: &str) -> Workload {
    let resources = json!({pick(rng, &["requests", "limits"]): {"cpu": pick(rng, &["100m", "300m"])}});
    let spec = json!({"containers": [{"name": "c", "resources": resources}], "tolerations": tolerations(rng),
        "priority": pick(rng, &[0, 2_000_001_000]), "nodeSelector": rng.random_ratio(1, 5).then(|| json!({ZONE_LABEL: "a"}))});
    Workload::new(name, Kind::DaemonSet, 0, &json!({"metadata": {}, "spec": spec}))
}

fn workload(rng: &mut StdRng, number: usize) -> Workload {
    let name = format!("app{number}");
    let cpu = pick(rng, &["100m", "100m", "200m", "400m", "800m", "1500m"]);
    let mut spec = json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}], "tolerations": tolerations(rng),
        "priority": pick(rng, &[0, 0, 0, 100, -5, -1000]), "terminationGracePeriodSeconds": pick(rng, &[0, 10, 30, 30, 200])});
    let term = |rng: &mut StdRng, app: usize| json!({"labelSelector": {"matchLabels": {"app": format!("app{app}")}}, "topologyKey": pick(rng, &[HOSTNAME, ZONE_LABEL])});
    if rng.random_ratio(1, 3) {
        let mut spread = term(rng, number);
        spread["maxSkew"] = pick(rng, &[1, 1, 2]).into();
        spread["whenUnsatisfiable"] = pick(rng, &["DoNotSchedule", "DoNotSchedule", "ScheduleAnyway"]).into();
        spread["nodeTaintsPolicy"] = pick(rng, &["Ignore", "Ignore", "Honor"]).into();
        spec["topologySpreadConstraints"] = json!([spread]);
    }
    for (field, one_in) in [("podAntiAffinity", 4), ("podAffinity", 6)] {
        if rng.random_ratio(1, one_in) {
            let app = rng.random_range(0..=number);
            spec["affinity"][field]["requiredDuringSchedulingIgnoredDuringExecution"] = json!([term(rng, app)]);
        }
    }
    if rng.random_ratio(1, 6) {
        spec["nodeSelector"] = json!({ZONE_LABEL: pick(rng, &["a", "b"])});
    }
    if rng.random_ratio(1, 8) {
        spec["containers"][0]["ports"] = json!([{"containerPort": 80, "hostPort": 80}]);
    }
    let annotations = json!({"karpenter.sh/do-not-disrupt": rng.random_ratio(1, 12).to_string()});
    let kind = pick(rng, &[Kind::Deployment, Kind::Deployment, Kind::StatefulSet]);
    let template = json!({"metadata": {"annotations": annotations}, "spec": spec});
    let mut workload = Workload::new(&name, kind, rng.random_range(1..=5), &template);
    workload.budgets = pick(rng, &[vec![], vec![], vec![], vec![1], vec![1], vec![2], vec![0], vec![1, 1]]);
    workload.volume =
        pick(rng, &[None, Some(Volume::Zonal), Some(Volume::Local)]).filter(|_| kind == Kind::StatefulSet);
    workload
}
