//! The discovery documents. The aggregator derives aggregated discovery and OpenAPI from them.

use serde_json::{Value, json};

use super::request::Resource;
use crate::{GROUP, VERSIONS};

pub(super) fn groups() -> Value {
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": [group()]})
}

pub(super) fn group() -> Value {
    let versions = VERSIONS.map(|version| json!({"groupVersion": format!("{GROUP}/{version}"), "version": version}));
    json!({"kind": "APIGroup", "apiVersion": "v1", "name": GROUP, "versions": versions, "preferredVersion": versions[0]})
}

pub(super) fn resources(version: &str) -> Value {
    let resources = [Resource::Nodes, Resource::Pods].map(|resource| {
        json!({
            "name": resource.plural(),
            "singularName": "",
            "namespaced": resource == Resource::Pods,
            "kind": resource.kind(),
            "verbs": ["get", "list"],
        })
    });
    let group_version = format!("{GROUP}/{version}");
    json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version, "resources": resources})
}
