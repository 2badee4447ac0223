//! Recognizes new Pods that are as valid as an earlier one, as those of one ReplicaSet are.
//!
//! **Invariant:** the errors and warnings of a new Pod's spec depend only on that spec, on the annotations and, if it has
//! an ephemeral volume, on the name.

use serde_json::Value;
use trireme_machinery::{meta, names, tree};

use crate::{Kind, metadata};

/// Admission gives each Pod a volume with this prefix and five random characters.
const TOKEN_PREFIX: &str = "kube-api-access-";
/// The metadata that differs between the Pods of one template.
const OWN_METADATA: [&str; 3] = ["name", "uid", "creationTimestamp"];

/// A new Pod that had no errors and no warnings.
#[derive(Debug)]
pub struct ValidPod {
    spec: Value,
    /// Without `managedFields`, which have the time of their request.
    metadata: Value,
}

/// The names of the token volumes of two Pods.
#[derive(Clone, Copy)]
struct Tokens<'a>(Option<&'a str>, Option<&'a str>);

impl ValidPod {
    /// Keeps a Pod that the caller has validated. Returns `None` if the result depends on its name.
    pub fn new(pod: &Value) -> Option<Self> {
        let spec = &pod["spec"];
        let has_ephemeral = tree::items(&spec["volumes"]).any(|volume| !volume["ephemeral"].is_null());
        let mut metadata = pod["metadata"].clone();
        tree::remove(&mut metadata, &["managedFields"]);
        (!has_ephemeral).then(|| Self { spec: spec.clone(), metadata })
    }

    /// The name of a Pod's token volume. Apart from it, all Pods that one [`ValidPod`] covers have the same spec.
    pub fn token_volume(pod: &Value) -> Option<&str> {
        token_volume(&pod["spec"])
    }

    /// Whether another new Pod is certain to have no errors and no warnings either.
    pub fn covers(&self, kind: &Kind, pod: &Value) -> bool {
        let spec = &pod["spec"];
        pod["metadata"]["annotations"] == self.metadata["annotations"]
            && Tokens(token_volume(&self.spec), token_volume(spec)).are_equal(["", "spec"], &self.spec, spec)
            && names::is_dns1123_label(meta::name(pod)).is_empty()
            && (self.has_metadata_of(pod) || metadata::validate(kind, pod).is_empty())
    }

    fn has_metadata_of(&self, pod: &Value) -> bool {
        let [first, second] = [&self.metadata, &pod["metadata"]].map(|metadata| {
            metadata.as_object().into_iter().flatten().filter(|(field, _)| !OWN_METADATA.contains(&field.as_str()))
        });
        first.eq(second)
    }
}

fn token_volume(spec: &Value) -> Option<&str> {
    let is_random = |rest: &str| rest.len() == 5 && rest.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9'));
    let mut names = tree::items(&spec["volumes"]).filter_map(|volume| volume["name"].as_str());
    names.find(|name| name.strip_prefix(TOKEN_PREFIX).is_some_and(is_random))
}

impl Tokens<'_> {
    /// Whether two values are equal once the token volume is renamed. `fields` are the last two names on their path.
    fn are_equal(self, fields: [&str; 2], first: &Value, second: &Value) -> bool {
        match (first, second) {
            (Value::Object(first), Value::Object(second)) => {
                first.len() == second.len()
                    && first.iter().zip(second).all(|(a, b)| a.0 == b.0 && self.are_equal([fields[1], a.0], a.1, b.1))
            }
            (Value::Array(first), Value::Array(second)) => {
                first.len() == second.len() && first.iter().zip(second).all(|(a, b)| self.are_equal(fields, a, b))
            }
            (Value::String(first), Value::String(second)) => match (self.0 == Some(first), self.1 == Some(second)) {
                (true, true) => matches!(fields, ["volumes" | "volumeMounts", "name"]),
                (false, false) => first == second,
                _ => false,
            },
            _ => first == second,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Context, Registry};

    fn pod(kind: &Kind, suffix: &str) -> Value {
        let token = format!("{TOKEN_PREFIX}{suffix}");
        let mounts = json!([{"name": token, "mountPath": "/token"}, {"name": "data", "mountPath": "/data"}]);
        let mut pod = json!({
            "metadata": {"name": format!("web-{suffix}"), "namespace": "a", "labels": {"app": "web"},
                "annotations": {"controller.kubernetes.io/pod-deletion-cost": "1"}},
            "spec": {
                "containers": [{"name": "web", "image": "web", "volumeMounts": mounts, "ports": [{"containerPort": 80}]}],
                "volumes": [{"name": "data", "emptyDir": {}}, {"name": token, "configMap": {"name": "ca"}}],
            },
        });
        kind.default(&mut pod);
        pod
    }

    fn pointers(value: &Value, path: &str) -> Vec<String> {
        let fields = value.as_object().into_iter().flatten().map(|(name, value)| (name.replace('/', "~1"), value));
        let children = fields.chain(tree::items(value).enumerate().map(|(index, item)| (index.to_string(), item)));
        children.flat_map(|(step, child)| pointers(child, &format!("{path}/{step}"))).chain([path.to_owned()]).collect()
    }

    #[test]
    fn no_change_that_validation_notices_is_covered() {
        let kind = Registry::builtin().by_resource("", "v1", "pods").unwrap();
        let context = Context { now: jiff::Timestamp::UNIX_EPOCH, requester: None, interrupt: None };
        let is_clean = |pod: &Value| {
            kind.validate_create(pod, &context).is_empty() && kind.warnings(pod, None, &context).is_empty()
        };
        let valid = ValidPod::new(&pod(&kind, "aaaaa")).unwrap();
        let sibling = pod(&kind, "bbbbb");
        assert!(is_clean(&sibling) && valid.covers(&kind, &sibling));
        assert!(
            !valid.covers(&kind, &serde_json::from_str(&sibling.to_string().replace("s-bbbbb", "s-B_BBB")).unwrap())
        );
        let replacements = json!([null, -1, "", "a.b", "!", "kube-api-access-aaaaa", "kube-api-access-bbbbb", [], {}]);
        for pointer in pointers(&sibling, "") {
            for replacement in tree::items(&replacements) {
                let mut changed = sibling.clone();
                changed.pointer_mut(&pointer).unwrap().clone_from(replacement);
                assert!(!valid.covers(&kind, &changed) || is_clean(&changed), "{pointer}: {replacement}");
            }
        }
    }

    #[test]
    fn the_claim_of_an_ephemeral_volume_depends_on_the_name() {
        assert!(ValidPod::new(&json!({"spec": {"volumes": [{"name": "data", "ephemeral": {}}]}})).is_none());
    }
}
