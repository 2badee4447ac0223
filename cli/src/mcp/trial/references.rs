//! Finds the ConfigMaps, Secrets and keys that a Pod needs and that do not exist. A simulated kubelet starts such a Pod,
//! but a real one waits. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use trireme_machinery::{meta, tree};

use super::effects::name;

/// One line for each missing object or key, with the first Pod that needs it.
pub(super) fn missing(pods: &[&Value], objects: &BTreeMap<String, Value>) -> Vec<String> {
    let existing =
        BTreeMap::from_iter(objects.values().map(|it| ((meta::kind(it), meta::namespace(it), meta::name(it)), it)));
    // The caller may be unable to list a kind, and then the fork has none.
    let known_kinds = BTreeSet::from_iter(existing.keys().map(|(kind, ..)| *kind));
    let mut problems = BTreeMap::new();
    for pod in pods {
        for (kind, reference) in references(&pod["spec"]).filter(|(_, it)| it["optional"] != true) {
            let object = reference["name"].as_str().or(reference["secretName"].as_str()).unwrap_or_default();
            let mut keys = tree::items(&reference["items"]).chain([reference]).filter_map(|it| it["key"].as_str());
            let problem = match existing.get(&(kind, meta::namespace(pod), object)) {
                None if known_kinds.contains(kind) => Some(format!("the {kind} {object} does not exist")),
                None => Some(format!("the {kind} {object} does not exist, or you may not list it")),
                Some(found) => keys
                    .find(|key| found["data"].get(key).or(found["binaryData"].get(key)).is_none())
                    .map(|key| format!("the {kind} {object} has no key {key}")),
            };
            if let Some(problem) = problem {
                problems.entry(problem).or_insert_with(|| name(pod));
            }
        }
    }
    problems.into_iter().map(|(problem, pod)| format!("{pod}: {problem}")).collect()
}

fn references(spec: &Value) -> impl Iterator<Item = (&'static str, &Value)> {
    let containers = tree::items(&spec["initContainers"]).chain(tree::items(&spec["containers"]));
    let variables =
        containers.flat_map(|it| tree::items(&it["env"]).map(|it| &it["valueFrom"]).chain(tree::items(&it["envFrom"])));
    let volumes = tree::items(&spec["volumes"]).flat_map(|it| tree::items(&it["projected"]["sources"]).chain([it]));
    let fields = variables.chain(volumes).filter_map(Value::as_object).flatten();
    fields.filter_map(|(field, reference)| match field.as_str() {
        "configMap" | "configMapRef" | "configMapKeyRef" => Some(("ConfigMap", reference)),
        "secret" | "secretRef" | "secretKeyRef" => Some(("Secret", reference)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn required_objects_and_keys_are_reported() {
        let map = json!({"kind": "ConfigMap", "metadata": {"namespace": "n", "name": "a"}, "data": {"x": ""}});
        let variable = |key| json!({"valueFrom": {"configMapKeyRef": {"name": "a", "key": key}}});
        let pod = json!({"metadata": {"namespace": "n", "name": "p"}, "spec": {
            "containers": [{"env": [variable("x"), variable("y")], "envFrom": [{"configMapRef": {"name": "b", "optional": true}}]}],
            "volumes": [{"projected": {"sources": [{"configMap": {"name": "c"}}]}}],
        }});
        assert_eq!(
            missing(&[&pod], &BTreeMap::from([(String::new(), map)])),
            ["n/p: the ConfigMap a has no key y", "n/p: the ConfigMap c does not exist"]
        );
    }
}
