//! Creation, updates, and the subresources of Pods.

use serde_json::{Value, json};

use super::{EARLIER, NOW, context, create, stored};

fn containers(cpu: &str) -> Value {
    json!([{"name": "c", "image": "i", "resources": {"limits": {"cpu": cpu}}}])
}

#[test]
fn a_pods_subresources_change_no_metadata() {
    let pod = create("Pod", json!({"spec": {"containers": containers("1")}})).assert_accepted();
    let change = json!({
        "metadata": {"labels": {"a": "b"}, "annotations": {"a": "b"}, "finalizers": ["a/b"], "ownerReferences": [{}]},
        "spec": {"containers": containers("2"), "ephemeralContainers": [{"name": "e", "image": "i"}]},
    });
    let mut metadata = pod.object["metadata"].clone();
    metadata["generation"] = json!(2);
    for (subresource, unchanged) in [("resize", "ephemeralContainers"), ("ephemeralcontainers", "containers")] {
        let changed = pod.patch(subresource, change.clone()).assert_accepted().object;
        assert_eq!((&changed["metadata"], &changed["spec"][unchanged]), (&metadata, &pod.object["spec"][unchanged]));
    }
}

#[test]
fn create_fills_in_derived_pod_fields() {
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let term =
        json!({"topologyKey": "t", "labelSelector": {}, "matchLabelKeys": ["a", "z"], "mismatchLabelKeys": ["b"]});
    let annotations = json!({"container.apparmor.security.beta.kubernetes.io/c": "runtime/default"});
    let pod = json!({
        "metadata": {"labels": {"a": "1", "b": "2"}, "annotations": annotations},
        "spec": {
            "containers": containers("1"), "resources": {"limits": {"memory": "1Gi"}},
            "affinity": {"podAffinity": {required: [term]}},
        },
    });
    let pod = create("Pod", pod).assert_accepted().spec(json!({"resources": null})).assert_accepted().object;
    let spec = &pod["spec"];
    let merged =
        json!([{"key": "a", "operator": "In", "values": ["1"]}, {"key": "b", "operator": "NotIn", "values": ["2"]}]);
    assert_eq!(spec["affinity"]["podAffinity"][required][0]["labelSelector"]["matchExpressions"], merged);
    assert_eq!(spec["containers"][0]["securityContext"]["appArmorProfile"], json!({"type": "RuntimeDefault"}));
    let resources = json!({"cpu": "1", "memory": "1Gi"});
    assert_eq!(spec["resources"], json!({"requests": resources, "limits": resources}));
    assert_eq!(pod["status"]["qosClass"], "Guaranteed");
}

#[test]
fn a_job_template_changes_only_while_suspended() {
    let template = json!({"spec": {"restartPolicy": "Never", "containers": containers("1")}});
    let job = create("Job", json!({"spec": {"suspend": true, "template": template}})).assert_accepted();
    let queued = json!({"template": {"spec": {"containers": containers("2"), "affinity": {"nodeAffinity": {}}}}});
    job.spec(queued.clone()).assert_accepted();
    job.status(json!({"active": 1})).spec(queued).assert_rejected("spec.template: Invalid value");
    job.spec(json!({"template": {"spec": {"hostname": "h"}}})).assert_rejected("spec.template.spec: Invalid value");
}

#[test]
fn a_claim_gets_its_class_once_and_recovers_from_a_failed_expansion() {
    let size = |size| json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}});
    let claim = create("PersistentVolumeClaim", json!({"spec": size("9Gi")}))
        .spec(json!({"storageClassName": "a"}))
        .assert_accepted();
    claim.spec(json!({"storageClassName": "b"})).assert_rejected("spec is immutable after creation");
    claim.spec(json!({"volumeAttributesClassName": "b"})).assert_rejected("spec is immutable after creation");
    let bound = claim.status(json!({"phase": "Bound", "capacity": {"storage": "1Gi"}}));
    bound
        .spec(size("2Gi"))
        .assert_accepted()
        .spec(size("1Gi"))
        .assert_rejected("field can not be less than status.capacity");
}

#[test]
fn set_once_fields_are_immutable() {
    let node = stored("Node", json!({"spec": {"providerID": "a"}}));
    node.spec(json!({"providerID": ""}))
        .assert_rejected("spec.providerID: Invalid value: null: field cannot be cleared once set");
    node.spec(json!({"externalID": "a"})).assert_rejected("spec.externalID: Forbidden: may not be updated");
    let volume = stored("PersistentVolume", json!({"spec": {"volumeAttributesClassName": "a"}}));
    volume
        .spec(json!({"volumeAttributesClassName": null}))
        .assert_rejected("update from non-nil value to nil is forbidden");
}

#[test]
fn migration_resource_is_required_and_immutable() {
    create("StorageVersionMigration", json!({})).assert_rejected("Required value: resource is required to be set");
    let migration =
        create("StorageVersionMigration", json!({"spec": {"resource": {"resource": "pods"}}})).assert_accepted();
    migration.spec(json!({"resource": {"resource": "nodes"}})).assert_rejected("field is immutable");
}

#[test]
fn changing_a_taint_effect_resets_time_added() {
    create("DeviceTaintRule", json!({})).assert_rejected("spec.taint.effect: Required value");
    let rule =
        create("DeviceTaintRule", json!({"spec": {"taint": {"key": "k", "effect": "None", "timeAdded": EARLIER}}}));
    let evicting = rule.assert_accepted().spec(json!({"taint": {"effect": "NoExecute"}})).assert_accepted();
    assert_eq!(evicting.object["spec"]["taint"]["timeAdded"], NOW);
}

#[test]
fn a_driver_generation_starts_at_zero() {
    let driver = create("CSIDriver", json!({})).spec(json!({"podInfoOnMount": true}));
    assert_eq!(driver.object["metadata"]["generation"], 1);
}

#[test]
fn create_returns_warnings() {
    let annotated = |key: &str| json!({"metadata": {"annotations": {key: "a"}}});
    let labels = json!({"beta.kubernetes.io/os": "linux"});
    let fraction = json!({"spec": {"resources": {"requests": {"storage": "200m"}}}});
    for (kind, object, prefix) in [
        (
            "Ingress",
            annotated("kubernetes.io/ingress.class"),
            r#"annotation "kubernetes.io/ingress.class" is deprecated"#,
        ),
        ("ServiceAccount", annotated("kubernetes.io/enforce-mountable-secrets"), "metadata.annotations["),
        ("PersistentVolume", json!({"spec": {"rbd": {}}}), "spec.rbd: deprecated in v1.28, non-functional in v1.31+"),
        (
            "StatefulSet",
            json!({"spec": {"volumeClaimTemplates": [fraction]}}),
            "spec.volumeClaimTemplates[0].resources",
        ),
        ("PersistentVolumeClaim", fraction, r#"spec.resources.requests[storage]: fractional byte value "200m""#),
        (
            "ResourceQuota",
            json!({"spec": {"hard": {"cpu": "2", "limits.cpu": "1"}}}),
            "ResourceQuota cpu (2) should be less",
        ),
        (
            "RuntimeClass",
            json!({"scheduling": {"nodeSelector": labels}}),
            "scheduling.nodeSelector: deprecated since v1.14",
        ),
        ("CSIStorageCapacity", json!({"nodeTopology": {"matchLabels": labels}}), "nodeTopology.matchLabels.beta"),
        ("EndpointSlice", json!({"addressType": "FQDN"}), "spec.addressType: FQDN endpoints are deprecated"),
        ("ResourceSlice", json!({"spec": {"driver": "A"}}), "spec.driver: driver names should be lowercase"),
    ] {
        let new = stored(kind, object);
        let warnings = new.kind.warnings(&new.object, None, &context());
        assert!(matches!(&warnings[..], [only] if only.starts_with(prefix)), "{kind}: {warnings:?}");
    }
}

#[test]
fn message_expressions_cannot_use_the_authorizer() {
    let validation = json!({"expression": "false", "messageExpression": "authorizer.path('/a').check('get').reason()"});
    create("ValidatingAdmissionPolicy", json!({"spec": {"validations": [validation]}}))
        .assert_rejected("undeclared reference to 'authorizer'");
}
