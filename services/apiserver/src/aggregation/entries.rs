//! Converts an extension API server's resources to entries of aggregated discovery.
//!
//! Its documents are decoded and encoded again. A field of the wrong type would otherwise make the merged document
//! unreadable for every client.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::webhooks::go_json;

/// An `APIGroupDiscoveryList`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct GroupList {
    items: Vec<Group>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Group {
    metadata: Metadata,
    versions: Vec<Version>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Version {
    version: String,
    resources: Vec<Resource>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct Resource {
    resource: String,
    /// It is never left out, since old clients would crash.
    response_kind: KindReference,
    scope: String,
    singular_resource: String,
    verbs: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    short_names: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    categories: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subresources: Vec<Subresource>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct Subresource {
    subresource: String,
    response_kind: KindReference,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    accepted_types: Vec<KindReference>,
    verbs: Vec<String>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct KindReference {
    group: String,
    version: String,
    kind: String,
}

/// An `APIResourceList`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LegacyList {
    resources: Vec<LegacyResource>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct LegacyResource {
    name: String,
    singular_name: String,
    namespaced: bool,
    group: String,
    version: String,
    kind: String,
    verbs: Vec<String>,
    short_names: Vec<String>,
    categories: Vec<String>,
}

/// Finds a version's entry in an aggregated discovery document. A version that is missing has no resources.
pub(crate) fn find(list: Value, group: &str, version: &str) -> Result<Value, String> {
    let list: GroupList = go_json::from_value(list)?;
    let groups = list.items.into_iter().filter(|item| item.metadata.name == group);
    let found = groups.flat_map(|item| item.versions).find(|item| item.version == version);
    Ok(entry(&found.unwrap_or_default().resources))
}

/// Converts an `APIResourceList` to a version's entry.
pub(crate) fn from_resource_list(list: Value) -> Result<Value, String> {
    let list: LegacyList = go_json::from_value(list)?;
    let mut resources: Vec<Resource> = Vec::new();

    for legacy in list.resources {
        let (name, subresource) = legacy.name.split_once('/').unwrap_or((legacy.name.as_str(), ""));
        let response_kind = KindReference { group: legacy.group, version: legacy.version, kind: legacy.kind };

        // A subresource's parent may be missing, as `pods` is beside the custom metric `pods/requests`.
        let index = resources.iter().position(|resource| resource.resource == name).unwrap_or(resources.len());
        if index == resources.len() {
            let scope = if legacy.namespaced { "Namespaced" } else { "Cluster" };
            resources.push(Resource { resource: name.to_owned(), scope: scope.to_owned(), ..Resource::default() });
        }

        let resource = &mut resources[index];
        if subresource.is_empty() {
            resource.response_kind = response_kind;
            resource.singular_resource = legacy.singular_name;
            resource.verbs = legacy.verbs;
            resource.short_names = legacy.short_names;
            resource.categories = legacy.categories;
        } else {
            resource.subresources.push(Subresource {
                subresource: subresource.to_owned(),
                response_kind,
                accepted_types: Vec::new(),
                verbs: legacy.verbs,
            });
        }
    }
    Ok(entry(&resources))
}

fn entry(resources: &[Resource]) -> Value {
    if resources.is_empty() { json!({}) } else { json!({"resources": resources}) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group_list(resources: Value) -> Value {
        let versions = json!([{"version": "v1", "resources": null}, {"version": "v2", "resources": resources}]);
        json!({"items": [{"metadata": {"name": "other"}}, {"metadata": {"name": "w"}, "versions": versions}]})
    }

    #[test]
    fn converts_legacy_resource_lists() {
        let list = json!({"resources": [
            {"name": "flunders", "singularName": "flunder", "namespaced": true, "kind": "Flunder", "verbs": ["get"], "shortNames": ["fl"]},
            {"name": "flunders/status", "singularName": "", "namespaced": true, "kind": "Flunder", "verbs": ["get", "update"]},
        ]});
        let kind = json!({"group": "", "version": "", "kind": "Flunder"});
        assert_eq!(
            from_resource_list(list).unwrap()["resources"],
            json!([{
                "resource": "flunders", "responseKind": kind, "scope": "Namespaced", "singularResource": "flunder",
                "verbs": ["get"], "shortNames": ["fl"],
                "subresources": [{"subresource": "status", "responseKind": kind, "verbs": ["get", "update"]}],
            }])
        );
        assert_eq!(from_resource_list(json!({"resources": null})), Ok(json!({})));
    }

    #[test]
    fn finds_version_entry() {
        let list = group_list(json!([{"resource": "flunders", "scope": "Namespaced", "responseKind": null}]));
        assert_eq!(find(list.clone(), "w", "v2").unwrap()["resources"][0]["responseKind"]["kind"], "");
        assert_eq!(find(list.clone(), "w", "v1"), Ok(json!({})));
        assert_eq!(find(list, "w", "v3"), Ok(json!({})));
    }

    /// kube-apiserver reports such a version as stale.
    #[test]
    fn a_field_of_the_wrong_type_is_not_passed_on() {
        let error = find(group_list(json!([{"resource": "flunders", "verbs": "get"}])), "w", "v2").unwrap_err();
        assert!(error.contains("verbs"), "{error}");
        let error = from_resource_list(json!({"resources": [{"name": "flunders", "verbs": "get"}]})).unwrap_err();
        assert!(error.contains("verbs"), "{error}");
    }
}
