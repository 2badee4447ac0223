//! Aggregated discovery: `apidiscovery.k8s.io/v2`.

use serde_json::{Value, json};
use trireme_kinds::{Kind, Registry};

use super::groups;
use crate::openapi::RemoteApis;

/// The list for `/api` (`core`) or `/apis`.
pub(super) fn list(registry: &Registry, remotes: &RemoteApis, core: bool) -> Value {
    let entry = |group: &str, version: &String| match remotes.get(group, version) {
        Some(remote) => remote.discovery_entry(),
        None => version_entry(registry, group, version),
    };
    let items: Vec<Value> = groups::served(registry, remotes)
        .iter()
        .filter(|group| group.name.is_empty() == core)
        .map(|group| {
            let versions: Vec<Value> = group.versions.iter().map(|version| entry(&group.name, version)).collect();
            let metadata = if core { json!({}) } else { json!({"name": group.name}) };
            json!({"metadata": metadata, "versions": versions})
        })
        .collect();
    json!({"kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2", "metadata": {}, "items": items})
}

fn version_entry(registry: &Registry, group: &str, version: &str) -> Value {
    let mut kinds: Vec<&Kind> =
        registry.iter().map(AsRef::as_ref).filter(|kind| kind.group == group && kind.version == version).collect();
    kinds.sort_by(|a, b| a.plural.cmp(&b.plural));
    let resources: Vec<Value> = kinds.into_iter().map(resource).collect();
    json!({"version": version, "resources": resources, "freshness": "Current"})
}

fn response_kind(group: &str, version: &str, kind: &str) -> Value {
    json!({"group": group, "version": version, "kind": kind})
}

fn resource(kind: &Kind) -> Value {
    let mut entry = json!({
        "resource": kind.plural,
        // The group and version are implied by the document.
        "responseKind": response_kind("", "", &kind.kind),
        "scope": if kind.namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": kind.singular,
        "verbs": kind.advertised_verbs(),
    });
    if !kind.short_names.is_empty() {
        entry["shortNames"] = json!(kind.short_names);
    }
    if !kind.categories.is_empty() {
        entry["categories"] = json!(kind.categories);
    }
    if !kind.subresources.is_empty() {
        let mut subresources: Vec<_> = kind.subresources.iter().collect();
        subresources.sort_by(|a, b| a.name.cmp(&b.name));
        entry["subresources"] = subresources
            .iter()
            .map(|sub| {
                json!({
                    "subresource": sub.name,
                    "responseKind": response_kind(&sub.kind.group, &sub.kind.version, &sub.kind.kind),
                    "verbs": sub.verbs,
                })
            })
            .collect();
    }
    entry
}
