//! PodTolerationRestriction: a namespace's default and allowed tolerations.

use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::Toleration as ApiToleration;
use serde::Deserialize;
use serde_json::{Value, json};
use trireme_kinds::quota::is_best_effort;
use trireme_kinds::{Context, Kind};
use trireme_machinery::status::Status;
use trireme_machinery::{field, infallible, meta};

use super::errors::unclassified_error;
use super::namespace::Namespaces;
use super::{Attributes, Operation, Plugin, configuration};
use crate::pod::{items, text};

const VERSION: &str = "podtolerationrestriction.admission.k8s.io/v1alpha1";
const DEFAULTS_ANNOTATION: &str = "scheduler.alpha.kubernetes.io/defaultTolerations";
const WHITELIST_ANNOTATION: &str = "scheduler.alpha.kubernetes.io/tolerationsWhitelist";
const MEMORY_PRESSURE: &str = "node.kubernetes.io/memory-pressure";

/// The `PodTolerationRestriction` admission plugin.
pub(crate) struct PodTolerationRestriction {
    namespaces: Namespaces,
    pods: Arc<Kind>,
    /// The defaults for namespaces without annotations.
    cluster: ClusterConfig,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ClusterConfig {
    default: Vec<ApiToleration>,
    whitelist: Vec<ApiToleration>,
}

/// A toleration, with omitted fields empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Toleration<'a> {
    key: &'a str,
    operator: &'a str,
    value: &'a str,
    effect: &'a str,
    seconds: Option<i64>,
}

// === impl Toleration ===

impl<'a> Toleration<'a> {
    fn from_json(toleration: &'a Value) -> Self {
        let [key, operator, value, effect] = ["key", "operator", "value", "effect"].map(|name| text(toleration, name));
        Self { key, operator, value, effect, seconds: toleration["tolerationSeconds"].as_i64() }
    }

    /// Whether it tolerates everything that `other` does.
    fn covers(self, other: Self) -> bool {
        let any_key = self.key.is_empty() && self.operator == "Exists";
        if self == other {
            return true;
        }
        if (self.key != other.key && !any_key) || (self.effect != other.effect && !self.effect.is_empty()) {
            return false;
        }
        if let Some(max) = self.seconds
            && self.effect == "NoExecute"
            && other.seconds.is_none_or(|seconds| seconds > max)
        {
            return false;
        }
        match self.operator {
            "Equal" | "" => other.operator == "Equal" && self.value == other.value,
            "Exists" => true,
            _ => false,
        }
    }
}

/// The union of both lists, without tolerations that another one covers.
pub(super) fn merge_tolerations(existing: &Value, extra: Vec<Value>) -> Vec<Value> {
    /// The comparison is quadratic, so longer lists are not deduplicated. They tolerate the same taints either way.
    const MAX_COMPARED: usize = 500;
    let all: Vec<Value> = items(existing).cloned().chain(extra).collect();
    if all.len() > MAX_COMPARED {
        return all;
    }
    let mut merged: Vec<Value> = Vec::new();
    for (index, value) in all.iter().enumerate() {
        let toleration = Toleration::from_json(value);
        let covered = merged.iter().any(|retained| Toleration::from_json(retained).covers(toleration))
            || all[index + 1..]
                .iter()
                .map(Toleration::from_json)
                .any(|later| later != toleration && later.covers(toleration));
        if !covered {
            merged.push(value.clone());
        }
    }
    merged
}

/// Converts tolerations to JSON, omitting empty fields.
fn to_json(tolerations: Vec<ApiToleration>) -> Vec<Value> {
    let convert = |toleration: ApiToleration| {
        let mut value = infallible::to_value(toleration);
        if let Value::Object(fields) = &mut value {
            fields.retain(|_, value| value != "");
        }
        value
    };
    tolerations.into_iter().map(convert).collect()
}

/// The tolerations in a namespace's annotation, if it is set.
fn from_annotation(namespace: &Value, annotation: &str) -> Result<Option<Vec<Value>>, Status> {
    match meta::annotation(namespace, annotation) {
        None => Ok(None),
        Some("") => Ok(Some(Vec::new())),
        Some(text) => {
            let parsed: Option<Vec<ApiToleration>> = serde_json::from_str(text).map_err(unclassified_error)?;
            Ok(Some(to_json(parsed.unwrap_or_default())))
        }
    }
}

// === impl PodTolerationRestriction ===

impl PodTolerationRestriction {
    /// Reads the annotations of `namespaces`. The `pods` kind is used to validate tolerations.
    #[must_use]
    pub(crate) fn new(namespaces: Namespaces, pods: Arc<Kind>) -> Self {
        Self { namespaces, pods, cluster: ClusterConfig::default() }
    }

    async fn namespace(&self, name: &str) -> Result<Value, Status> {
        match self.namespaces.get(name).await {
            Ok(namespace) => Ok(namespace.value()),
            Err(status) if status.is_not_found() => Err(status),
            Err(status) => Err(Status::internal(status.message)),
        }
    }

    /// Validates tolerations, with the errors that a Pod would get for them.
    fn validate_tolerations(&self, name: &str, tolerations: &[ApiToleration]) -> Vec<field::Error> {
        let spec = json!({"tolerations": to_json(tolerations.to_vec())});
        let pod = json!({"metadata": {"name": "p"}, "spec": spec});
        let mut errors = self.pods.validate_create(&pod, &Context::internal(jiff::Timestamp::now()));
        errors.retain(|error| error.field.starts_with("spec.tolerations"));
        for error in &mut errors {
            error.field = error.field.replacen("spec.tolerations", &format!("podtolerationrestriction.{name}"), 1);
        }
        errors
    }

    fn check_allowed(&self, attributes: &Attributes<'_>, namespace: &Value) -> Result<(), Status> {
        let (allowed, scope) = match from_annotation(namespace, WHITELIST_ANNOTATION)? {
            Some(whitelist) => (whitelist, "namespace"),
            None => (to_json(self.cluster.whitelist.clone()), "cluster"),
        };
        let is_allowed = |toleration: &Value| {
            allowed.iter().any(|allowed| Toleration::from_json(allowed).covers(Toleration::from_json(toleration)))
        };
        if allowed.is_empty() || items(&attributes.object()["spec"]["tolerations"]).all(is_allowed) {
            return Ok(());
        }
        Err(unclassified_error(format!(
            "pod tolerations (possibly merged with namespace default tolerations) conflict with its {scope} whitelist"
        )))
    }
}

fn applies(attributes: &Attributes<'_>) -> bool {
    attributes.is_resource("", "pods") && matches!(attributes.operation, Operation::Create | Operation::Update)
}

#[async_trait]
impl Plugin for PodTolerationRestriction {
    fn name(&self) -> &'static str {
        "PodTolerationRestriction"
    }

    fn configure(&mut self, configuration: Option<Value>) -> Result<(), String> {
        let Some(document) = configuration else { return Ok(()) };
        let cluster: ClusterConfig = configuration::from_value(document, VERSION, "Configuration")?;
        let mut errors = self.validate_tolerations("default", &cluster.default);
        errors.extend(self.validate_tolerations("whitelist", &cluster.whitelist));
        if !errors.is_empty() {
            return Err(format!("invalid config: {}", field::aggregate(&errors)));
        }
        self.cluster = cluster;
        Ok(())
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if !applies(attributes) {
            return Ok(());
        }
        let namespace = self.namespace(attributes.namespace).await?;
        let mut extra = Vec::new();
        if attributes.operation == Operation::Create {
            extra = from_annotation(&namespace, DEFAULTS_ANNOTATION)?
                .unwrap_or_else(|| to_json(self.cluster.default.clone()));
        }
        if !is_best_effort(attributes.object()) {
            extra.push(json!({"key": MEMORY_PRESSURE, "operator": "Exists", "effect": "NoSchedule"}));
        }
        if let Some(spec) = attributes.object.as_deref_mut().and_then(|pod| pod.get_mut("spec"))
            && !extra.is_empty()
        {
            spec["tolerations"] = Value::Array(merge_tolerations(&spec["tolerations"], extra));
        }
        self.check_allowed(attributes, &namespace)
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if !applies(attributes) || items(&attributes.object()["spec"]["tolerations"]).next().is_none() {
            return Ok(());
        }
        self.check_allowed(attributes, &self.namespace(attributes.namespace).await?)
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::Registry;

    use super::*;
    use crate::admission::testing::{FakeStore, Write};

    fn equal_toleration(value: &str) -> Value {
        json!({"key": "testKey", "operator": "Equal", "value": value, "effect": "NoSchedule"})
    }

    /// A Pod's tolerations after admission, given the namespace's annotations and the cluster configuration.
    async fn admit(annotations: Value, cluster: Value, container: Value, tolerations: Value) -> Result<Value, Status> {
        let metadata = json!({"name": "new", "annotations": annotations});
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
        let kind = |plural: &str| Registry::builtin().by_resource("", "v1", plural).unwrap();
        let namespaces = Namespaces::new(FakeStore::cached(vec![namespace]), kind("namespaces"));
        let mut plugin = PodTolerationRestriction::new(namespaces, kind("pods"));
        let mut configuration = json!({"apiVersion": VERSION, "kind": "Configuration"});
        configuration.as_object_mut().unwrap().extend(cluster.as_object().unwrap().clone());
        plugin.configure(Some(configuration)).unwrap();
        let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [container], "tolerations": tolerations}});
        let mut created = Write::create("", "pods", pod).mutate(&plugin).await?;
        Ok(created["spec"]["tolerations"].take())
    }

    /// As in upstream's own test.
    #[tokio::test]
    async fn merges_and_validates_tolerations() {
        let list = |value: &str| json!([equal_toleration(value)]).to_string();
        let empty = || json!({});
        let best_effort = || json!({"name": "c"});
        let burstable = json!({"name": "c", "resources": {"limits": {"cpu": "1"}, "requests": {"cpu": "500m"}}});
        let pressure = json!({"key": MEMORY_PRESSURE, "operator": "Exists", "effect": "NoSchedule"});
        let default = json!({"default": [equal_toleration("testValue")]});
        for (annotations, cluster, container, tolerations, merged) in [
            (empty(), default.clone(), best_effort(), json!([]), json!([equal_toleration("testValue")])),
            (
                empty(),
                default.clone(),
                best_effort(),
                json!([equal_toleration("testValue")]),
                json!([equal_toleration("testValue")]),
            ),
            (json!({DEFAULTS_ANNOTATION: ""}), default, best_effort(), json!([]), json!([])),
            (
                json!({DEFAULTS_ANNOTATION: list("a")}),
                empty(),
                best_effort(),
                json!([]),
                json!([equal_toleration("a")]),
            ),
            (
                json!({DEFAULTS_ANNOTATION: list("a"), WHITELIST_ANNOTATION: list("a")}),
                empty(),
                best_effort(),
                json!([]),
                json!([equal_toleration("a")]),
            ),
            (
                json!({DEFAULTS_ANNOTATION: list("a")}),
                empty(),
                burstable,
                json!([]),
                json!([equal_toleration("a"), pressure]),
            ),
        ] {
            let found = admit(annotations.clone(), cluster, container, tolerations).await.unwrap();
            assert_eq!(found, merged, "{annotations}");
        }
        let conflict = |scope: &str| {
            format!(
                "pod tolerations (possibly merged with namespace default tolerations) conflict with its {scope} whitelist"
            )
        };
        let rejected = admit(
            json!({DEFAULTS_ANNOTATION: list("a"), WHITELIST_ANNOTATION: list("b")}),
            empty(),
            best_effort(),
            json!([]),
        )
        .await;
        assert_eq!(rejected.map_err(|status| (status.code, status.message)), Err((500, conflict("namespace"))));
        let whitelist = json!({"whitelist": [equal_toleration("b")]});
        let rejected = admit(empty(), whitelist, best_effort(), json!([equal_toleration("a")])).await;
        assert_eq!(rejected.unwrap_err().message, conflict("cluster"));
    }

    #[test]
    fn merge_drops_covered_tolerations() {
        let exists = json!({"operator": "Exists"});
        let short = json!({"key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5});
        let long = json!({"key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 9});
        assert_eq!(merge_tolerations(&json!([equal_toleration("a"), short]), vec![exists.clone()]), [exists]);
        assert_eq!(
            merge_tolerations(&json!([short, equal_toleration("a")]), vec![long.clone(), equal_toleration("a")]),
            [equal_toleration("a"), long]
        );
        assert_eq!(
            merge_tolerations(&json!([equal_toleration("a")]), vec![equal_toleration("b")]),
            [equal_toleration("a"), equal_toleration("b")]
        );
    }

    #[test]
    fn rejects_invalid_configuration() {
        let kind = |plural: &str| Registry::builtin().by_resource("", "v1", plural).unwrap();
        let namespaces = Namespaces::new(FakeStore::cached(Vec::new()), kind("namespaces"));
        let mut plugin = PodTolerationRestriction::new(namespaces, kind("pods"));
        let whitelist = json!([{"key": "k", "operator": "Perhaps"}]);
        let document = json!({"apiVersion": VERSION, "kind": "Configuration", "whitelist": whitelist});
        let rejected = plugin.configure(Some(document)).unwrap_err();
        assert!(rejected.starts_with("invalid config: podtolerationrestriction.whitelist[0].operator"), "{rejected}");
    }
}
