//! Converts an extension API server's resources to entries of aggregated discovery.

use serde_json::{Map, Value, json};

/// Finds a version's entry in an aggregated discovery document.
pub(crate) fn find(list: &Value, group: &str, version: &str) -> Value {
    let groups = list["items"].as_array().into_iter().flatten();
    let mut versions = groups
        .filter(|item| item["metadata"]["name"].as_str().unwrap_or_default() == group)
        .flat_map(|item| item["versions"].as_array().into_iter().flatten());
    let mut entry = versions.find(|item| item["version"] == version).cloned().unwrap_or_else(|| json!({}));
    // Old clients crash if `responseKind` is missing.
    for resource in entry.get_mut("resources").and_then(Value::as_array_mut).into_iter().flatten() {
        let subresources = resource.get_mut("subresources").and_then(Value::as_array_mut);
        subresources.into_iter().flatten().for_each(ensure_kind);
        ensure_kind(resource);
    }
    entry
}

fn ensure_kind(resource: &mut Value) {
    // Another server's response may not be an object.
    if let Some(resource) = resource.as_object_mut()
        && !resource.get("responseKind").is_some_and(Value::is_object)
    {
        resource.insert("responseKind".to_owned(), json!({"group": "", "version": "", "kind": ""}));
    }
}

/// Converts the resources of an `APIResourceList`, each with its subresources.
pub(crate) fn from_resource_list(list: &Value) -> Vec<Value> {
    let mut entries: Vec<Value> = Vec::new();
    for resource in list["resources"].as_array().into_iter().flatten() {
        let text = |key: &str| resource[key].as_str().unwrap_or_default();
        let kind = json!({"group": text("group"), "version": text("version"), "kind": text("kind")});
        let scope = if resource["namespaced"] == true { "Namespaced" } else { "Cluster" };
        let (name, subresource_name) = text("name").split_once('/').unwrap_or((text("name"), ""));
        let index = entries.iter().position(|item| item["resource"] == name).unwrap_or_else(|| {
            entries.push(json!({"resource": name, "responseKind": Value::Null, "scope": scope}));
            entries.len() - 1
        });
        let Some(entry) = entries[index].as_object_mut() else { continue };
        if !subresource_name.is_empty() {
            let subresource =
                json!({"subresource": subresource_name, "responseKind": kind, "verbs": resource["verbs"]});
            if let Value::Array(subresources) = entry.entry("subresources").or_insert_with(|| json!([])) {
                subresources.push(subresource);
            }
            continue;
        }
        let field_map = [
            ("singularResource", "singularName"),
            ("verbs", "verbs"),
            ("shortNames", "shortNames"),
            ("categories", "categories"),
        ];
        let fields = field_map.iter().filter_map(|(to, from)| Some(((*to).to_owned(), resource.get(*from)?.clone())));
        entry.extend(fields.collect::<Map<_, _>>());
        entry.insert("responseKind".into(), kind);
    }
    entries.iter_mut().for_each(ensure_kind);
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_legacy_resource_lists() {
        let list = json!({"resources": [
            {"name": "flunders", "singularName": "flunder", "namespaced": true, "kind": "Flunder", "verbs": ["get"], "shortNames": ["fl"]},
            {"name": "flunders/status", "singularName": "", "namespaced": true, "kind": "Flunder", "verbs": ["get", "update"]},
        ]});
        let kind = json!({"group": "", "version": "", "kind": "Flunder"});
        assert_eq!(
            from_resource_list(&list),
            [json!({
                "resource": "flunders", "responseKind": kind, "scope": "Namespaced", "singularResource": "flunder",
                "verbs": ["get"], "shortNames": ["fl"],
                "subresources": [{"subresource": "status", "responseKind": kind, "verbs": ["get", "update"]}],
            })]
        );
    }

    #[test]
    fn finds_version_entry() {
        let resource = json!({"resource": "flunders", "scope": "Namespaced"});
        let versions = json!([{"version": "v1", "resources": []}, {"version": "v2", "resources": [resource]}]);
        let list =
            json!({"items": [{"metadata": {"name": "other"}}, {"metadata": {"name": "w"}, "versions": versions}]});
        let found = find(&list, "w", "v2");
        assert_eq!(found["resources"][0]["responseKind"]["kind"], "");
        assert_eq!(find(&list, "w", "v3"), json!({}));
        let versions = json!([{"version": "v1", "resources": ["x", {"subresources": [1]}]}]);
        let malformed = find(&json!({"items": [{"metadata": {"name": "w"}, "versions": versions}]}), "w", "v1");
        assert_eq!(
            (&malformed["resources"][0], &malformed["resources"][1]["subresources"]),
            (&json!("x"), &json!([1]))
        );
    }
}
