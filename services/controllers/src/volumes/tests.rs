use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use trireme_client::Object;
use trireme_client::storage::{self, BIND_COMPLETED, BOUND_BY_CONTROLLER, SELECTED_NODE};

use super::{binding, claim_ref, ephemeral, phase};
use crate::slim::Pod;

fn merge(base: &mut Value, changes: Value) {
    match changes {
        Value::Object(fields) => fields.into_iter().for_each(|(name, value)| merge(&mut base[name], value)),
        other => *base = other,
    }
}

fn object<K: DeserializeOwned>(mut base: Value, changes: Value) -> K {
    merge(&mut base, changes);
    serde_json::from_value(base).unwrap()
}

fn claim(changes: Value) -> PersistentVolumeClaim {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}});
    object(json!({"metadata": {"name": "data", "namespace": "ns", "uid": "u"}, "spec": spec}), changes)
}

fn volume(name: &str, size: &str, changes: Value) -> Arc<PersistentVolume> {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": size}});
    object(json!({"metadata": {"name": name}, "spec": spec, "status": {"phase": "Available"}}), changes)
}

fn class(name: &str, changes: Value) -> Arc<StorageClass> {
    object(json!({"metadata": {"name": name}, "provisioner": "example.com/disk"}), changes)
}

fn claimed_by(uid: Option<&str>) -> Value {
    json!({"spec": {"claimRef": {"namespace": "ns", "name": "data", "uid": uid}}})
}

fn step(claim: &PersistentVolumeClaim, volumes: &[Arc<PersistentVolume>], classes: &[Arc<StorageClass>]) -> String {
    match binding::plan(claim, volumes, classes) {
        binding::Step::Bind(volume) => format!("Bind({})", volume.key().name),
        binding::Step::Pending(Some(event)) => format!("Pending({})", event.reason),
        binding::Step::Lost(event) => format!("Lost({})", event.reason),
        other => format!("{other:?}"),
    }
}

#[test]
fn a_reserved_volume_wins_then_the_fewest_access_modes_then_the_smallest() {
    let mut volumes = vec![
        volume("small", "1Gi", json!({})),
        volume("taken", "2Gi", claimed_by(Some("earlier"))),
        volume("block", "2Gi", json!({"spec": {"volumeMode": "Block"}})),
        volume("fast", "2Gi", json!({"spec": {"storageClassName": "fast"}})),
        volume("shared", "2Gi", json!({"spec": {"accessModes": ["ReadWriteOnce", "ReadWriteMany"]}})),
        volume("large", "10Gi", json!({})),
        volume("fitting", "3000Mi", json!({})),
        volume("reserved", "1Ti", claimed_by(None)),
    ];
    for expected in ["Bind(reserved)", "Bind(fitting)", "Bind(large)", "Bind(shared)", "Pending(FailedBinding)"] {
        assert_eq!(step(&claim(json!({})), &volumes, &[]), expected);
        volumes.pop();
    }
}

#[test]
fn a_delayed_claim_is_provisioned_only_once_a_node_is_selected() {
    let classes = [class("local", json!({"volumeBindingMode": "WaitForFirstConsumer"}))];
    let local_class = json!({"spec": {"storageClassName": "local"}});
    let free = [volume("free", "2Gi", local_class.clone())];
    let mut claim = claim(local_class);
    assert_eq!(step(&claim, &free, &classes), "AwaitConsumer");
    storage::annotate(&mut claim.metadata, SELECTED_NODE, "n1");
    assert_eq!(step(&claim, &free, &classes), r#"Provision("example.com/disk")"#);
    assert_eq!(step(&claim, &[volume("new", "2Gi", claimed_by(Some("u")))], &classes), "Bind(new)");
}

#[test]
fn the_newest_default_class_applies_unless_the_claim_opted_out() {
    let default = |name, year| {
        let annotations = json!({"storageclass.kubernetes.io/is-default-class": "true"});
        let created = format!("{year}-01-01T00:00:00Z");
        class(name, json!({"metadata": {"annotations": annotations, "creationTimestamp": created}}))
    };
    let classes = [default("a", 2020), default("b", 2021), class("c", json!({}))];
    assert_eq!(step(&claim(json!({})), &[], &classes), r#"SetClass("b")"#);
    assert_eq!(step(&claim(json!({"spec": {"storageClassName": ""}})), &[], &classes), "Pending(FailedBinding)");
}

#[test]
fn a_named_volume_must_fit_and_a_bound_claim_without_it_is_lost() {
    let mut claim = claim(json!({"spec": {"volumeName": "v"}}));
    let bound_elsewhere = [volume("v", "2Gi", claimed_by(Some("other")))];
    assert_eq!(step(&claim, &[], &[]), "Pending(None)");
    assert_eq!(step(&claim, &[volume("v", "1Gi", json!({}))], &[]), "Pending(VolumeMismatch)");
    assert_eq!(step(&claim, &bound_elsewhere, &[]), "Pending(FailedBinding)");
    storage::annotate(&mut claim.metadata, BIND_COMPLETED, "yes");
    assert_eq!(step(&claim, &[], &[]), "Lost(ClaimLost)");
    assert_eq!(step(&claim, &bound_elsewhere, &[]), "Lost(ClaimMisbound)");
    assert_eq!(step(&claim, &[volume("v", "2Gi", json!({}))], &[]), "Bind(v)");
}

#[test]
fn unbinding_preserves_a_user_set_claim_ref() {
    let claim = claim(json!({"spec": {"volumeName": "elsewhere"}}));
    for (original, bound_by_controller) in
        [(volume("v", "2Gi", json!({})), true), (volume("v", "2Gi", claimed_by(None)), false)]
    {
        let bound = storage::with_claim_ref(&original, &claim).unwrap();
        assert_eq!(storage::annotation(&bound.metadata, BOUND_BY_CONTROLLER).is_some(), bound_by_controller);
        assert_eq!(storage::with_claim_ref(&bound, &claim), None);
        assert_eq!(phase::plan(&bound, Some(&claim)), phase::Step::Unbind);
        let unbound = phase::unbound(&bound);
        assert_eq!(claim_ref(&unbound).is_none(), bound_by_controller);
        assert_eq!(phase::plan(&unbound, None), phase::Step::SetPhase("Available"));
    }
}

#[test]
fn a_released_volume_fails_unless_it_is_retained_or_has_an_external_deleter() {
    let failure = |policy: &str, mut changes: Value| {
        merge(&mut changes, claimed_by(Some("gone")));
        merge(
            &mut changes,
            json!({"spec": {"persistentVolumeReclaimPolicy": policy}, "status": {"phase": "Released"}}),
        );
        match phase::plan(&volume("v", "1Gi", changes), None) {
            phase::Step::Fail { message, .. } => Some(message),
            _ => None,
        }
    };
    let local = json!({"spec": {"local": {"path": "/disk"}}});
    let provisioned = json!({"metadata": {"annotations": {"pv.kubernetes.io/provisioned-by": "example.com/disk"}}});
    assert_eq!(failure("Retain", local.clone()), None);
    assert_eq!(failure("Delete", provisioned), None);
    assert_eq!(failure("Delete", json!({"spec": {"csi": {"driver": "d", "volumeHandle": "h"}}})), None);
    assert_eq!(failure("Recycle", local.clone()).unwrap(), "No recycler plugin found for the volume!");
    assert_eq!(
        failure("Delete", local).unwrap(),
        r#"error getting deleter volume plugin for volume "v": no deletable volume plugin matched"#
    );
}

#[test]
fn an_ephemeral_claim_is_named_after_its_pod_and_owned_by_it() {
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"storageClassName": "fast"}});
    let volumes = json!([{"name": "tmp"}, {"name": "scratch", "ephemeral": {"volumeClaimTemplate": template}}]);
    let pod: Pod = object(
        json!({"metadata": {"name": "web", "namespace": "ns", "uid": "p"}}),
        json!({"spec": {"volumes": volumes}}),
    );
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let claims: Vec<_> = volumes.filter_map(|volume| ephemeral::claim_for(&pod, volume)).collect();
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "web", "uid": "p", "controller": true, "blockOwnerDeletion": true});
    let metadata = json!({"name": "web-scratch", "namespace": "ns", "labels": {"a": "b"}, "ownerReferences": [owner]});
    assert_eq!(claims, [object(json!({"metadata": metadata}), json!({"spec": template["spec"]}))]);
}
