//! Computes the desired CSINode and Node metadata for the registered drivers. No I/O.

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSINode, CSINodeDriver, VolumeNodeResources};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use trireme_proto::csi::v1::NodeGetInfoResponse;

const NODE_ID_ANNOTATION: &str = "csi.volume.kubernetes.io/nodeid";

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The CSINode's `spec.drivers`.
    pub(super) drivers: Vec<CSINodeDriver>,
    /// A merge patch of the Node's labels and annotations, unless they are up to date.
    pub(super) node_patch: Option<Value>,
    /// Why drivers were left out.
    pub(super) collisions: Vec<String>,
}

pub(super) fn plan<'a>(node: &Node, drivers: impl IntoIterator<Item = (&'a str, &'a NodeGetInfoResponse)>) -> Plan {
    let old_labels = node.metadata.labels.clone().unwrap_or_default();
    let (mut plan, mut labels) = (Plan::default(), old_labels.clone());
    for (name, info) in drivers {
        let segments = info.accessible_topology.iter().flat_map(|topology| topology.segments.clone());
        let segments: BTreeMap<String, String> = segments.collect();
        let collision = segments.iter().find(|(key, value)| labels.get(*key).is_some_and(|label| label != *value));
        if let Some((key, value)) = collision {
            let label = &labels[key];
            plan.collisions.push(format!(
                "CSI driver {name}: detected topology value collision: driver reported {key:?}:{value:?} \
                 but existing label is {key:?}:{label:?}"
            ));
            continue;
        }
        let limit = (info.max_volumes_per_node > 0).then(|| info.max_volumes_per_node.try_into().unwrap_or(i32::MAX));
        plan.drivers.push(CSINodeDriver {
            name: name.to_owned(),
            node_id: info.node_id.clone(),
            topology_keys: (!segments.is_empty()).then(|| segments.keys().cloned().collect()),
            allocatable: limit.map(|count| VolumeNodeResources { count: Some(count) }),
        });
        labels.extend(segments);
    }

    labels.retain(|key, _| !old_labels.contains_key(key));
    let ids: BTreeMap<_, _> = plan.drivers.iter().map(|driver| (&driver.name, &driver.node_id)).collect();
    let ids = (!ids.is_empty()).then(|| json!(ids).to_string());
    let old_ids = node.metadata.annotations.as_ref().and_then(|annotations| annotations.get(NODE_ID_ANNOTATION));
    if !labels.is_empty() || ids.as_ref() != old_ids {
        plan.node_patch = Some(json!({"metadata": {"labels": labels, "annotations": {NODE_ID_ANNOTATION: ids}}}));
    }
    plan
}

/// The CSINode to write next, or `None` if `old` is up to date.
///
/// A driver's entry is immutable except for its limit, so one that differs otherwise is removed by this write and added by the next.
pub(super) fn next_csi_node(node: &Node, old: Option<&CSINode>, drivers: &[CSINodeDriver]) -> Option<CSINode> {
    let mut new = old.cloned().unwrap_or_default();
    new.metadata.name.clone_from(&node.metadata.name);
    new.metadata.owner_references = Some(vec![OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: node.metadata.name.clone().unwrap_or_default(),
        uid: node.metadata.uid.clone().unwrap_or_default(),
        ..OwnerReference::default()
    }]);
    let existing = std::mem::take(&mut new.spec.drivers);
    let differs =
        |old: &CSINodeDriver, new: &CSINodeDriver| old.node_id != new.node_id || old.topology_keys != new.topology_keys;
    let is_changed =
        |driver: &CSINodeDriver| existing.iter().any(|old| old.name == driver.name && differs(old, driver));
    new.spec.drivers = drivers.iter().filter(|driver| !is_changed(driver)).cloned().collect();
    (old != Some(&new)).then_some(new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_proto::csi::v1::Topology;

    fn node(metadata: Value) -> Node {
        serde_json::from_value(json!({"metadata": metadata})).unwrap()
    }

    fn info(id: &str, zone: &str) -> NodeGetInfoResponse {
        let topology = Topology { segments: [("zone".to_owned(), zone.to_owned())].into() };
        NodeGetInfoResponse { node_id: id.to_owned(), max_volumes_per_node: 25, accessible_topology: Some(topology) }
    }

    #[test]
    fn a_driver_labels_the_node_unless_it_contradicts_a_label() {
        let plan = plan(&node(json!({})), [("a", &info("i-1", "east")), ("b", &info("vm", "west"))]);
        let entry = json!({"name": "a", "nodeID": "i-1", "topologyKeys": ["zone"], "allocatable": {"count": 25}});
        assert_eq!(json!(plan.drivers), json!([entry]));
        let metadata = json!({"labels": {"zone": "east"}, "annotations": {NODE_ID_ANNOTATION: r#"{"a":"i-1"}"#}});
        assert_eq!(plan.node_patch, Some(json!({"metadata": metadata})));
        assert_eq!(plan.collisions.len(), 1);

        assert_eq!(super::plan(&node(metadata.clone()), [("a", &info("i-1", "east"))]).node_patch, None);
        let removal = json!({"metadata": {"labels": {}, "annotations": {NODE_ID_ANNOTATION: null}}});
        assert_eq!(super::plan(&node(metadata), []).node_patch, Some(removal));
    }

    #[test]
    fn a_changed_entry_is_removed_before_it_is_added() {
        let node = node(json!({"name": "n", "uid": "u"}));
        let entries = |id| plan(&node, [("a", &info(id, "east"))]).drivers;
        let created = next_csi_node(&node, None, &entries("old")).unwrap();
        assert_eq!(next_csi_node(&node, Some(&created), &entries("old")), None);
        let emptied = next_csi_node(&node, Some(&created), &entries("new")).unwrap();
        assert_eq!(emptied.spec.drivers, []);
        assert_eq!(next_csi_node(&node, Some(&emptied), &entries("new")).unwrap().spec.drivers, entries("new"));
    }
}
