//! Updates of the status.

use serde_json::json;
use trireme_kinds::Registry;

use super::{EARLIER, NOW, stored, true_conditions};

#[test]
fn an_invalid_status_is_rejected() {
    let address = json!({"type": "Hostname", "address": "a"});
    let duplicates = || json!({"conditions": true_conditions(&["A", "A"])});
    for (kind, status, expected) in [
        ("Node", json!({"addresses": [address, address]}), r#"Duplicate value: {"Type":"Hostname","Address":"a"}"#),
        ("Node", json!({"capacity": {"cpu": "-1"}}), "status.capacity.cpu: Invalid value"),
        ("Node", json!({"declaredFeatures": ["B", "A"]}), "list must be sorted alphabetically"),
        ("Service", json!({"loadBalancer": {"ingress": [{}]}}), "may only be used when `spec.type` is 'LoadBalancer'"),
        ("Ingress", json!({"loadBalancer": {"ingress": [{"ip": "a"}]}}), "must be a valid IP address"),
        ("Namespace", json!({"phase": "Terminating"}), "may only be 'Active' if `deletionTimestamp` is empty"),
        ("PersistentVolumeClaim", json!({"capacity": {"storage": "-1"}}), "-1: must be a valid resource quantity"),
        ("PersistentVolumeClaim", json!({"allocatedResources": {"cpu": "1"}}), r#"Unsupported value: "cpu""#),
        ("ResourceQuota", json!({"used": {"pods": "-1"}}), "status.used[pods]: Invalid value"),
        ("APIService", json!({"conditions": [{"type": "A"}]}), "status.conditions[0].status: Unsupported value"),
        ("FlowSchema", duplicates(), "status.conditions[1].type: Duplicate value"),
        ("PriorityLevelConfiguration", duplicates(), "status.conditions[1].type: Duplicate value"),
        ("ValidatingAdmissionPolicy", duplicates(), "status.conditions[1]: Duplicate value"),
        ("PodDisruptionBudget", duplicates(), "status.conditions[0].reason: Required value"),
        ("DeviceTaintRule", duplicates(), "status.conditions[0].lastTransitionTime: Required value"),
        ("VolumeAttachment", json!({"attachError": {"errorCode": -1}}), "must be between 0 and 2147483647"),
        ("StorageVersionMigration", json!({"resourceVersion": "01"}), "resource version is not well formed: 01"),
        ("ResourceClaim", json!({"reservedFor": [{}]}), "may not be specified when `allocated` is not set"),
    ] {
        stored(kind, json!({})).status(json!({})).assert_accepted().status(status).assert_rejected(expected);
    }
    stored("Node", json!({})).status(json!({"capacity": {"attachable-volumes-aws-ebs": "25"}})).assert_accepted();
}

#[test]
fn status_updates_reset_metadata_for_some_kinds() {
    let resetting_kinds = [
        "APIService",
        "CSINode",
        "DeviceTaintRule",
        "FlowSchema",
        "PodCertificateRequest",
        "PriorityLevelConfiguration",
        "ResourceClaim",
        "ServiceCIDR",
        "StorageVersionMigration",
        "ValidatingAdmissionPolicy",
        "VolumeAttachment",
    ];
    for kind in Registry::builtin().iter().filter(|kind| kind.subresource("status").is_some()) {
        let (name, change) = (kind.kind.as_str(), json!({"metadata": {"labels": {"a": "b"}, "finalizers": ["a/b"]}}));
        let metadata = &stored(name, json!({})).patch("status", change).object["metadata"];
        let resets = resetting_kinds.contains(&name);
        assert_eq!(metadata["finalizers"].is_null(), resets, "{name}");
        assert_eq!(metadata["labels"]["a"].is_null(), resets || name == "Deployment", "{name}");
        let mut fields: Vec<String> = kind.reset_fields("status").iter().map(|path| path.join(".")).collect();
        fields.sort();
        let expected = match name {
            "CertificateSigningRequest" => "spec status.conditions",
            "Deployment" => "metadata.labels spec",
            "Pod" => "metadata.deletionTimestamp metadata.ownerReferences spec",
            _ if resets => "metadata spec",
            _ => "spec",
        };
        assert_eq!(fields.join(" "), expected, "{name}");
    }
}

#[test]
fn job_completion_is_ordered_and_final() {
    let job =
        stored("Job", json!({"spec": {"completionMode": "Indexed", "completions": 9, "backoffLimitPerIndex": 1}}));
    let running = job
        .status(json!({"startTime": EARLIER, "active": 1, "failed": 1, "completedIndexes": "0,3-5"}))
        .assert_accepted();
    let complete = true_conditions(&["SuccessCriteriaMet", "Complete"]);
    for (status, expected) in [
        (json!({"ready": 2}), "cannot set more ready pods than active"),
        (json!({"failed": 0}), "status.failed: Invalid value: 0: cannot decrease the failed counter"),
        (json!({"startTime": NOW}), "field is immutable for unsuspended job once set"),
        (json!({"failedIndexes": "1,4-6"}), "failedIndexes and completedIndexes overlap at index: 4"),
        (json!({"completedIndexes": "9"}), r#"error parsing completedIndexes: too large index: "9""#),
        (json!({"conditions": true_conditions(&["Failed"])}), "without the FailureTarget=true condition"),
        (json!({"conditions": complete}), "completionTime is required for Complete jobs"),
        (json!({"conditions": complete}), "active>0 is invalid for finished job"),
    ] {
        running.status(status).assert_rejected(expected);
    }
    let done = running.status(json!({"conditions": complete, "active": 0, "completionTime": NOW})).assert_accepted();
    done.status(json!({"conditions": []})).assert_rejected("cannot disable the terminal Complete=True condition");
}

#[test]
fn an_allocation_is_immutable_and_drops_its_device_statuses() {
    let claim = stored("ResourceClaim", json!({"spec": {"devices": {"requests": [{"name": "r"}]}}}));
    let device = |name| json!([{"request": "r", "driver": "d", "pool": "p", "device": name}]);
    let allocation = |name| json!({"allocation": {"devices": {"results": device(name)}}});
    let allocated =
        claim.status(allocation("a")).assert_accepted().status(json!({"devices": device("a")})).assert_accepted();
    allocated.status(allocation("b")).assert_rejected("field cannot be modified once set");
    allocated.status(json!({"devices": device("b")})).assert_rejected("must be an allocated device in the claim");
    assert_eq!(allocated.status(json!({"allocation": null})).assert_accepted().object["status"], json!({}));
}
