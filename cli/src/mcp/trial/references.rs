//! Finds the ConfigMaps, Secrets and keys that a Pod needs and that do not exist. A simulated kubelet starts such a Pod,
//! but a real one waits. No I/O.

use std::collections::BTreeMap;

use serde_json::Value;
use trireme_machinery::{meta, tree};

use super::{effects::name, snapshot::Snapshot};
use crate::dev::forking::gaps::Gaps;

/// A missing object or key, by namespace and description, with the first object that needs it.
type Problems<'a> = BTreeMap<(&'a str, String), &'a Value>;

/// One line for each missing object or key, with the first Pod that needs it.
pub(super) fn missing(pods: &[&Value], snapshot: &Snapshot, gaps: &Gaps) -> Vec<String> {
    let problems = problems(pods.iter().copied(), snapshot, gaps).into_iter();
    problems.map(|((_, problem), pod)| format!("{}: {problem}", name(pod))).collect()
}

/// One line for each object or key that has gone, although a workload or a Pod from before the change needs it.
pub(super) fn broken(before: &Snapshot, after: &Snapshot, gaps: &Gaps) -> Vec<String> {
    let is_user = |it: &&Value| {
        let has_ended = matches!(tree::text(it, &["status", "phase"]), "Succeeded" | "Failed")
            || !it["status"]["completionTime"].is_null();
        let is_managed = meta::controller(it).is_some_and(|owner| owner.api_version.starts_with("apps/"));
        before.objects.contains_key(meta::uid(it)) && !has_ended && !is_managed
    };
    let users = || after.objects.values().filter(is_user);
    let earlier = problems(users(), before, gaps);
    let problems = problems(users(), after, gaps).into_iter().filter(|(problem, _)| !earlier.contains_key(problem));
    problems.map(|((_, problem), user)| format!("{} {}: {problem}", meta::kind(user), name(user))).collect()
}

fn problems<'a>(users: impl Iterator<Item = &'a Value>, snapshot: &Snapshot, gaps: &Gaps) -> Problems<'a> {
    let objects = snapshot.objects.values();
    let existing = BTreeMap::from_iter(objects.map(|it| ((meta::kind(it), meta::namespace(it), meta::name(it)), it)));
    let is_known = |kind: &str| !gaps.lacks(&format!("{}s", kind.to_lowercase()));
    let mut problems = Problems::new();
    for user in users {
        for (kind, reference) in
            references(pod_spec(user)).filter(|(kind, it)| it["optional"] != true && is_known(kind))
        {
            let object = reference["name"].as_str().or(reference["secretName"].as_str()).unwrap_or_default();
            let mut keys = tree::items(&reference["items"]).chain([reference]).filter_map(|it| it["key"].as_str());
            let problem = match existing.get(&(kind, meta::namespace(user), object)) {
                None => Some(format!("the {kind} {object} does not exist")),
                Some(found) => keys
                    .find(|key| found["data"].get(key).or(found["binaryData"].get(key)).is_none())
                    .map(|key| format!("the {kind} {object} has no key {key}")),
            };
            if let Some(problem) = problem {
                problems.entry((meta::namespace(user), problem)).or_insert(user);
            }
        }
    }
    problems
}

pub(super) fn uses_secrets(spec: &Value) -> bool {
    references(spec).any(|(kind, _)| kind == "Secret")
}

/// Null for an object that has none.
pub(super) fn pod_spec(object: &Value) -> &Value {
    match meta::kind(object) {
        "Pod" => &object["spec"],
        "CronJob" => &object["spec"]["jobTemplate"]["spec"]["template"]["spec"],
        _ => &object["spec"]["template"]["spec"],
    }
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
        let pod = json!({"kind": "Pod", "metadata": {"namespace": "n", "name": "p"}, "spec": {
            "containers": [{"env": [variable("x"), variable("y")], "envFrom": [{"configMapRef": {"name": "b", "optional": true}}]}],
            "volumes": [{"projected": {"sources": [{"configMap": {"name": "c"}}]}}],
        }});
        let snapshot = Snapshot { objects: BTreeMap::from([(String::new(), map)]), ..Snapshot::default() };
        assert_eq!(
            missing(&[&pod], &snapshot, &Gaps::default()),
            ["n/p: the ConfigMap a has no key y", "n/p: the ConfigMap c does not exist"]
        );
    }
}
