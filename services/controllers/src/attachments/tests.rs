use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use serde_json::{Value, from_value, json};
use tokio::time::Instant;
use trireme_client::{Object, Store};

use super::plan::{Observed, Step, Volume, plan};

const UNIQUE_NAME: &str = "kubernetes.io/csi/disk^handle";

fn node(name: &str, status: Value) -> Value {
    let annotations = json!({"volumes.kubernetes.io/controller-managed-attach-detach": "true"});
    json!({"metadata": {"name": name, "annotations": annotations}, "status": status})
}

fn status(is_attached: bool, is_in_use: bool, ready: &str) -> Value {
    json!({
        "volumesAttached": is_attached.then(|| json!([{"name": UNIQUE_NAME, "devicePath": ""}])),
        "volumesInUse": is_in_use.then_some([UNIQUE_NAME]),
        "conditions": [{"type": "Ready", "status": ready}],
    })
}

/// A test case with two nodes: `a`, as specified here, and an idle `b`.
struct Case {
    access_mode: &'static str,
    pods_on: &'static [&'static str],
    /// Merged into the VolumeAttachment of node `a`.
    attachment: Option<Value>,
    node: Value,
    unwanted_for: Duration,
}

impl Default for Case {
    fn default() -> Self {
        Self {
            access_mode: "ReadWriteOnce",
            pods_on: &[],
            attachment: Some(json!({"status": {"attached": true}})),
            node: node("a", status(true, true, "True")),
            unwanted_for: Duration::ZERO,
        }
    }
}

impl Case {
    fn steps(self) -> Vec<String> {
        let spec = json!({"accessModes": [self.access_mode], "csi": {"driver": "disk", "volumeHandle": "handle"}});
        let stored: PersistentVolume = from_value(json!({"metadata": {"name": "pv"}, "spec": spec})).unwrap();
        let volume = Volume::of(&stored).unwrap();
        let attachment = self.attachment.map(|extra| {
            let mut attachment = volume.attachment("a");
            attachment.status = from_value(extra["status"].clone()).unwrap();
            attachment.metadata.deletion_timestamp = from_value(extra["deleted"].clone()).unwrap();
            Arc::new(attachment)
        });
        let pod = |node| json!({"metadata": {"name": format!("on-{node}")}, "spec": {"nodeName": node}});
        let nodes = [self.node, node("b", json!({}))].map(|node| from_value::<Node>(node).unwrap());
        let observed = Observed {
            consumers: self.pods_on.iter().map(|node| from_value(pod(node)).unwrap()).collect(),
            attachments: attachment.into_iter().collect(),
            nodes: &Store::of(Vec::new(), nodes),
        };
        let since = Instant::now();
        let plan = plan(&volume, &observed, &BTreeMap::from([("a".to_owned(), since)]), since + self.unwanted_for);
        let describe = |step| match step {
            Step::Attach { node } => format!("attach {node}"),
            Step::Detach { attachment } => format!("detach {}", attachment.spec.node_name),
            Step::SetAttached { node, is_attached } => format!("list {} {is_attached}", node.key().name),
            Step::Event { pod, event } => format!("{} {}", event.reason, pod.key().name),
        };
        plan.steps.into_iter().map(describe).chain(plan.recheck.map(|after| format!("recheck {after:?}"))).collect()
    }
}

#[test]
fn a_node_may_mount_once_the_attacher_has_succeeded() {
    let steps_for =
        |attachment| Case { pods_on: &["a"], attachment, node: node("a", json!({})), ..Case::default() }.steps();
    assert_eq!(steps_for(None), ["attach a"]);
    assert!(steps_for(Some(json!({}))).is_empty());
    let failed = json!({"status": {"attached": false, "attachError": {"message": "quota"}}});
    assert_eq!(steps_for(Some(failed)), ["FailedAttachVolume on-a"]);
    assert_eq!(steps_for(Some(json!({"status": {"attached": true}}))), ["list a true", "SuccessfulAttachVolume on-a"]);
    assert!(Case { pods_on: &["a"], ..Case::default() }.steps().is_empty());
}

#[test]
fn a_single_node_volume_is_never_attached_twice() {
    let idle = || node("a", json!({}));
    let both = Case { pods_on: &["a", "b"], attachment: None, node: idle(), ..Case::default() };
    assert_eq!(both.steps(), ["attach a", "FailedAttachVolume on-b"]);
    let detaching = json!({"status": {"attached": true}, "deleted": "2026-01-01T00:00:00Z"});
    let moving = Case { pods_on: &["b"], attachment: Some(detaching), node: idle(), ..Case::default() };
    assert_eq!(moving.steps(), ["FailedAttachVolume on-b"]);
    assert_eq!(Case { access_mode: "ReadWriteMany", pods_on: &["a", "b"], ..Case::default() }.steps(), ["attach b"]);
}

#[test]
fn a_volume_in_use_is_detached_only_from_a_failed_node() {
    let after =
        |minutes: u64, node| Case { node, unwanted_for: Duration::from_secs(60 * minutes), ..Case::default() }.steps();
    let detached = ["list a false", "detach a"];
    assert_eq!(after(0, node("a", status(true, false, "True"))), detached);
    assert_eq!(after(5, node("a", status(true, true, "Unknown"))), ["recheck 60s"]);
    assert_eq!(after(6, node("a", status(true, true, "Unknown"))), detached);
    assert!(after(60, node("a", status(true, true, "True"))).is_empty());

    let mut out_of_service = node("a", status(true, true, "Unknown"));
    out_of_service["spec"] = json!({"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]});
    assert_eq!(after(0, out_of_service), detached);
    assert_eq!(after(0, node("another", json!({}))), ["detach a"]);
}

#[test]
fn deleted_attachment_is_removed_from_node_status_and_recreated() {
    assert_eq!(Case { pods_on: &["a"], attachment: None, ..Case::default() }.steps(), ["list a false", "attach a"]);
}
