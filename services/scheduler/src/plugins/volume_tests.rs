//! The volume plugins together, from filtering to Permit.

use std::sync::Arc;

use serde_json::{Value, json};
use trireme_client::Change;
use trireme_client::storage::{BIND_COMPLETED, SELECTED_NODE};
use trireme_machinery::labels::Selector;
use trireme_machinery::tree;

use super::Profile;
use crate::algorithm::{self, CycleState, First};
use crate::cache::Cache;
use crate::framework::{Permit, Reservation, SchedulingInput};
use crate::hints::StorageEvent;
use crate::model::{HOSTNAME, PodInfo};
use crate::testing::{node, pod};

const DRIVER: &str = "disk.example.com";

/// Nodes `a` and `b`, in zones of those names.
struct Fixture(Cache);

impl Fixture {
    fn new(objects: impl IntoIterator<Item = Value>) -> Self {
        let mut fixture = Self(Cache::default());
        for name in ["a", "b"] {
            fixture.0.set_node(node(name).label("topology.kubernetes.io/zone", name).build());
        }
        objects.into_iter().for_each(|object| fixture.set(object));
        fixture
    }

    fn set(&mut self, object: Value) {
        fn added<K: serde::de::DeserializeOwned>(object: Value) -> Change<K> {
            Change::Added(Arc::new(serde_json::from_value(object).unwrap()))
        }
        let event = match tree::text(&object, &["kind"]) {
            "PersistentVolumeClaim" => StorageEvent::Claim(added(object)),
            "PersistentVolume" => StorageEvent::Volume(added(object)),
            "StorageClass" => StorageEvent::Class(added(object)),
            "CSIDriver" => StorageEvent::Driver(added(object)),
            "CSINode" => StorageEvent::CsiNode(added(object)),
            "VolumeAttachment" => StorageEvent::Attachment(added(object)),
            _ => StorageEvent::Capacity(added(object)),
        };
        self.0.storage_mut().apply(&event);
    }

    /// Schedules and reserves a Pod that uses the claim.
    fn schedule(&mut self, claim: &str) -> Result<(String, Vec<Box<dyn Reservation>>), String> {
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]);
        self.schedule_pod(&pod(claim).set(&["spec", "volumes"], volumes).info())
    }

    fn schedule_pod(&mut self, pod: &Arc<PodInfo>) -> Result<(String, Vec<Box<dyn Reservation>>), String> {
        let (profile, snapshot, replicas) = (Profile::default(), self.0.snapshot(), Selector::nothing());
        let input = SchedulingInput { pod, snapshot: &snapshot, replicas: &replicas };
        let state = CycleState::new(&profile, input).map_err(|diagnosis| diagnosis.refusal.unwrap())?;
        let feasible = state
            .filter(&mut Default::default(), &mut 0)
            .map_err(|diagnosis| diagnosis.rejections["a"].reasons.join(", "))?;
        let node = algorithm::score(&profile, input, &feasible.nodes, &mut First);
        let reservations = state.reservations(node);
        self.0.assume(pod.clone(), node.name());
        reservations.iter().for_each(|reservation| reservation.reserve(&mut self.0));
        Ok((node.name().to_owned(), reservations))
    }

    /// The node, or why node `a` was rejected.
    fn outcome(&mut self, claim: &str) -> String {
        self.schedule(claim).map_or_else(|reason| reason, |(node, _)| node)
    }
}

fn with_field(mut object: Value, path: &[&str], value: Value) -> Value {
    tree::set(&mut object, path, value);
    object
}

fn class(provisioner: &str) -> Value {
    json!({"kind": "StorageClass", "metadata": {"name": "late"}, "provisioner": provisioner,
        "volumeBindingMode": "WaitForFirstConsumer"})
}

fn claim(name: &str) -> Value {
    json!({"kind": "PersistentVolumeClaim", "metadata": {"name": name, "namespace": "default", "uid": name},
        "spec": {"storageClassName": "late", "resources": {"requests": {"storage": "1Gi"}}}})
}

fn bound(claim: Value, volume: &str) -> Value {
    let claim = with_field(claim, &["metadata", "annotations", BIND_COMPLETED], json!("yes"));
    with_field(claim, &["spec", "volumeName"], json!(volume))
}

fn volume(name: &str, node: &str) -> Value {
    let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]});
    json!({"kind": "PersistentVolume", "metadata": {"name": name}, "status": {"phase": "Available"},
        "spec": {"storageClassName": "late", "capacity": {"storage": "1Gi"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}})
}

fn driver(spec: Value) -> Value {
    json!({"kind": "CSIDriver", "metadata": {"name": DRIVER}, "spec": spec})
}

#[test]
fn a_reserved_volume_is_unavailable_to_other_pods() {
    let mut fixture = Fixture::new([class("kubernetes.io/no-provisioner"), volume("v", "b"), claim("x"), claim("y")]);
    let (node, reservations) = fixture.schedule("x").unwrap();
    assert_eq!(node, "b");
    assert_eq!(fixture.outcome("y"), "node(s) didn't find available persistent volumes to bind");
    reservations[0].unreserve(&mut fixture.0);
    assert_eq!(fixture.outcome("y"), "b");
}

#[test]
fn a_pod_waits_until_its_volume_is_provisioned_on_the_selected_node() {
    let mut fixture = Fixture::new([class(DRIVER), claim("x")]);
    let (node, reservations) = fixture.schedule("x").unwrap();
    let permit = |fixture: &Fixture| reservations[0].permit(&fixture.0, fixture.0.node(&node).unwrap());
    assert_eq!(permit(&fixture), Permit::Wait);

    let newer = with_field(claim("x"), &["metadata", "resourceVersion"], json!("2"));
    fixture.set(bound(with_field(newer.clone(), &["metadata", "annotations", SELECTED_NODE], json!(node)), "v"));
    assert_eq!(permit(&fixture), Permit::Wait, "the volume has not been seen yet");
    fixture.set(volume("v", &node));
    assert_eq!(permit(&fixture), Permit::Allow);
    fixture.set(newer);
    assert_eq!(permit(&fixture), Permit::Deny(r#"binding volumes: provisioning failed for PVC "x""#.to_owned()));
}

#[test]
fn provisioning_follows_the_selected_node_the_allowed_topologies_and_the_capacity() {
    let selected = with_field(claim("x"), &["metadata", "annotations", SELECTED_NODE], json!("b"));
    assert_eq!(Fixture::new([class(DRIVER), selected]).outcome("x"), "b");

    let topologies = json!([{"matchLabelExpressions": [{"key": HOSTNAME, "values": ["b"]}]}]);
    assert_eq!(
        Fixture::new([with_field(class(DRIVER), &["allowedTopologies"], topologies), claim("x")]).outcome("x"),
        "b"
    );

    let capacity = |node: &str, size: &str| {
        json!({"metadata": {"name": node}, "storageClassName": "late", "capacity": size,
            "nodeTopology": {"matchLabels": {HOSTNAME: node}}})
    };
    let mut fixture =
        Fixture::new([class(DRIVER), driver(json!({"storageCapacity": true})), claim("x"), capacity("a", "1Mi")]);
    assert_eq!(fixture.outcome("x"), "node(s) did not have enough free storage");
    fixture.set(capacity("a", "2Gi"));
    fixture.set(capacity("b", "20Gi"));
    assert_eq!(fixture.outcome("x"), "b");
}

#[test]
fn a_bound_volume_restricts_by_node_affinity_and_zone() {
    let outcome = |volume| Fixture::new([bound(claim("x"), "v"), volume]).outcome("x");
    let zoned =
        |zones| with_field(volume("v", "a"), &["metadata", "labels", "failure-domain.beta.kubernetes.io/zone"], zones);
    assert_eq!(outcome(volume("v", "b")), "b");
    assert_eq!(outcome(volume("v", "c")), "node(s) didn't match PersistentVolume's node affinity");
    assert_eq!(outcome(zoned(json!("c__a"))), "a");
    assert_eq!(outcome(zoned(json!("b"))), "node(s) had no available volume zone");
}

#[test]
fn volume_limits_and_required_drivers_filter_nodes() {
    let drivers = json!([{"name": DRIVER, "nodeID": "a", "allocatable": {"count": 1}}]);
    let csi_node = json!({"kind": "CSINode", "metadata": {"name": "a"}, "spec": {"drivers": drivers}});
    let mut fixture = Fixture::new([class(DRIVER), csi_node, claim("x"), claim("y")]);
    fixture.set(driver(json!({"preventPodSchedulingIfMissing": true})));
    assert_eq!(fixture.outcome("x"), "a");
    assert_eq!(fixture.outcome("y"), "node(s) exceed max volume count");
    fixture.set(driver(json!({})));
    assert_eq!(fixture.outcome("y"), "b");
}

#[test]
fn an_attached_volume_counts_against_the_limit_of_its_own_node() {
    let drivers = json!([{"name": DRIVER, "nodeID": "a", "allocatable": {"count": 1}}]);
    let csi_node = json!({"kind": "CSINode", "metadata": {"name": "a"}, "spec": {"drivers": drivers}});
    let attached = with_field(volume("v", "a"), &["spec", "csi"], json!({"driver": DRIVER, "volumeHandle": "v"}));
    let attached = with_field(attached, &["spec", "storageClassName"], "other".into());
    for (node, outcome) in [("a", "b"), ("b", "a")] {
        let attachment = json!({"kind": "VolumeAttachment", "metadata": {"name": "v"},
            "spec": {"attacher": DRIVER, "nodeName": node, "source": {"persistentVolumeName": "v"}}});
        let mut fixture = Fixture::new([class(DRIVER), csi_node.clone(), attached.clone(), attachment, claim("x")]);
        assert_eq!(fixture.outcome("x"), outcome);
    }
}

#[test]
fn an_ephemeral_volume_needs_a_claim_that_its_pod_owns() {
    let volumes = json!([{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}}]);
    let pod = pod("p").set(&["spec", "volumes"], volumes).info();
    let mut fixture = Fixture::new([class(DRIVER)]);
    let waiting = r#"waiting for ephemeral volume controller to create the persistentvolumeclaim "p-v""#;
    assert_eq!(fixture.schedule_pod(&pod).err().unwrap(), waiting);
    fixture.set(claim("p-v"));
    let foreign = "PVC default/p-v was not created for pod default/p (pod is not owner)";
    assert_eq!(fixture.schedule_pod(&pod).err().unwrap(), foreign);
    let owners = json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "p", "controller": true}]);
    fixture.set(with_field(claim("p-v"), &["metadata", "ownerReferences"], owners));
    assert!(fixture.schedule_pod(&pod).is_ok());
}
