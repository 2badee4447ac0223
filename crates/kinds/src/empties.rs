//! Records the empty lists and maps that a client sent.
//!
//! [`Kind::decode`] drops them, as the encoding does. But Go distinguishes `[]` from `nil`, and so do some of
//! upstream's defaults and validators: `claims: []` is rejected where claims are forbidden, and errors quote what was
//! sent. Only the fields that matter for a kind are inspected.

use std::borrow::Cow;
use std::fmt::Display;

use serde_json::Value;
use trireme_machinery::lookup;
use trireme_machinery::schema::{Schema, TypeId};

use crate::Kind;
use crate::field_paths::{self, FieldLocation, Fields, Step};

/// The metadata fields that a template may not pass on to its objects.
const FORBIDDEN_TEMPLATE_METADATA: &[&str] =
    &["metadata.finalizers", "metadata.managedFields", "metadata.ownerReferences"];

/// The fields for which upstream distinguishes empty from nil. Elsewhere it checks the length. Their paths pass only
/// through lists and structs.
const FIELDS: &[Fields] = &[
    // The default applies only if the field was omitted.
    ("autoscaling.v2.HPAScalingRules", &["policies"]),
    // Rejected whenever they are set, even if empty.
    (
        "core.v1.EphemeralContainer",
        &["ports", "resizePolicy", "resources.claims", "resources.limits", "resources.requests", "restartPolicyRules"],
    ),
    ("core.v1.PersistentVolumeClaimTemplate", FORBIDDEN_TEMPLATE_METADATA),
    ("core.v1.PodSpec", &["resources.claims"]),
    ("resource.v1.ResourceClaimTemplateSpec", FORBIDDEN_TEMPLATE_METADATA),
    ("resource.v1.ResourceSliceSpec", &["devices", "sharedCounters"]),
    // Counts as a change to an immutable object.
    ("core.v1.ConfigMap", &["binaryData", "data"]),
    ("core.v1.Secret", &["data"]),
    // Quoted in error messages.
    ("core.v1.PersistentVolumeSpec", &["capacity"]),
    ("core.v1.PodTemplateSpec", &["metadata.labels"]),
    ("core.v1.ResourceQuotaSpec", &["scopes"]),
    ("networking.v1.IngressSpec", &["rules"]),
    ("networking.v1.ServiceCIDRSpec", &["cidrs"]),
    ("resource.v1.Device", &["bindingConditions", "bindingFailureConditions"]),
];

/// The paths of these fields in a kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EmptyFields {
    paths: Vec<FieldLocation>,
}

// === impl EmptyFields ===

impl EmptyFields {
    /// Finds the fields below a type.
    pub(crate) fn find(schema: &Schema, ty: TypeId) -> Self {
        Self { paths: field_paths::find(schema, ty, FIELDS) }
    }
}

/// An object's empty lists and maps that are distinguished from nil, each with its JSON pointer.
#[derive(Debug, Clone, Default)]
pub struct Empties(Vec<(String, Value)>);

// === impl Empties ===

impl Empties {
    /// Collects them from an object as it was sent, before decoding.
    pub fn of(kind: &Kind, raw: &Value) -> Self {
        Self(kind.rules.empty_fields.paths.iter().flat_map(|path| find(raw, path)).collect())
    }

    /// Restores them where the field is absent. Missing parents are not created.
    pub fn put_back(&self, object: &mut Value) {
        for (path, empty) in &self.0 {
            let Some((parent, name)) = path.rsplit_once('/') else { continue };
            if let Some(Value::Object(map)) = object.pointer_mut(parent)
                && map.get(name).is_none_or(Value::is_null)
            {
                map.insert(name.to_owned(), empty.clone());
            }
        }
    }

    /// The decoded object with the empty values restored.
    pub fn restored<'a>(&self, object: &'a Value) -> Cow<'a, Value> {
        if self.0.is_empty() {
            return Cow::Borrowed(object);
        }
        let mut restored = object.clone();
        self.put_back(&mut restored);
        Cow::Owned(restored)
    }
}

fn find(value: &Value, path: &[Step]) -> Vec<(String, Value)> {
    match (path, value) {
        ([], Value::Array(list)) if list.is_empty() => vec![(String::new(), value.clone())],
        ([], Value::Object(map)) if map.is_empty() => vec![(String::new(), value.clone())],
        ([Step::Field(name), rest @ ..], Value::Object(map)) => {
            lookup::get(map, name).map(|value| prefixed(name, find(value, rest))).unwrap_or_default()
        }
        ([Step::Each, rest @ ..], Value::Array(items)) => {
            items.iter().enumerate().flat_map(|(index, item)| prefixed(index, find(item, rest))).collect()
        }
        _ => Vec::new(),
    }
}

fn prefixed(segment: impl Display, mut found: Vec<(String, Value)>) -> Vec<(String, Value)> {
    for (path, _) in &mut found {
        *path = format!("/{segment}{path}");
    }
    found
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use jiff::Timestamp;
    use serde_json::json;
    use trireme_machinery::field::Error;
    use trireme_machinery::meta;
    use trireme_machinery::schema::Shape;
    use trireme_machinery::schema::decode::Strictness;

    use super::*;
    use crate::{Context, Registry, facts};

    /// For an object that a client sends: its kind, its stored form, and the form that validation sees.
    fn submit(object: Value) -> (Arc<Kind>, Value, Value) {
        let gvk = meta::gvk(&object);
        let kind = Registry::builtin().by_kind(&gvk.group, &gvk.version, &gvk.kind).unwrap();
        let empties = Empties::of(&kind, &object);
        let (mut decoded, _) = kind.decode(object, Strictness::Ignore).unwrap();
        empties.put_back(&mut decoded);
        kind.default(&mut decoded);
        kind.prepare_create(&mut decoded, &Context::internal(Timestamp::UNIX_EPOCH));
        let validated = empties.restored(&decoded).into_owned();
        (kind, decoded, validated)
    }

    fn messages(errors: &[Error]) -> Vec<String> {
        errors.iter().map(ToString::to_string).collect()
    }

    fn create_errors(object: Value) -> Vec<String> {
        let (kind, _, validated) = submit(object);
        messages(&kind.validate_create(&validated, &Context::internal(Timestamp::UNIX_EPOCH)))
    }

    /// The validation errors for an update.
    fn update_errors(old: Value, new: Value) -> Vec<String> {
        let ((kind, old, _), (_, _, validated)) = (submit(old), submit(new));
        messages(&kind.validate_update(&validated, &old, &Context::internal(Timestamp::UNIX_EPOCH)))
    }

    /// An object of this type with these top-level fields.
    fn object(api_version: &str, kind: &str, parts: Value) -> Value {
        let metadata = json!({"name": "web", "namespace": "a", "uid": "u", "resourceVersion": "1"});
        let mut object = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata});
        for (name, part) in parts.as_object().unwrap() {
            object[name] = part.clone();
        }
        object
    }

    #[test]
    fn listed_fields_are_lists_or_maps() {
        let schema = Registry::builtin().schema();
        for (name, fields) in FIELDS {
            let ty = schema.find(&facts::full_name(name)).unwrap();
            for field in *fields {
                let found = field.split('.').try_fold(ty, |ty, step| schema.child(ty, step));
                let shape = found.map(|ty| schema.shape(ty));
                assert!(matches!(shape, Some(Shape::List { .. } | Shape::Map { .. })), "{name} {field}");
            }
        }
    }

    /// As recorded from Kubernetes 1.37.2.
    #[test]
    fn forbidden_fields_are_rejected_even_if_empty() {
        let pod = |resources: Value| {
            let pod = json!({"containers": [{"name": "c", "image": "i"}], "resources": resources});
            let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": pod});
            let selector = json!({"matchLabels": {"app": "web"}});
            let spec = json!({"serviceName": "web", "selector": selector, "template": template});
            create_errors(object("apps/v1", "StatefulSet", json!({"spec": spec})))
        };
        assert_eq!(pod(json!({})), [""; 0]);
        let expected =
            "spec.template.spec.resources.claims: Forbidden: claims may not be set for Resources at pod-level";
        assert_eq!(pod(json!({"claims": []})), [expected]);

        for (field, container) in [
            ("resources", json!({"resources": {"claims": []}})),
            ("restartPolicyRules", json!({"restartPolicyRules": []})),
        ] {
            let containers = json!([{"name": "c", "image": "i"}]);
            let spec = json!({"containers": containers, "ephemeralContainers": [container]});
            let errors = create_errors(object("v1", "Pod", json!({"spec": spec})));
            let expected =
                format!("spec.ephemeralContainers[0].{field}: Forbidden: cannot be set for an Ephemeral Container");
            assert!(errors.contains(&expected), "{errors:?}");
        }

        let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
        let spec = json!({"maxReplicas": 3, "scaleTargetRef": target, "behavior": {"scaleDown": {"policies": []}}});
        let errors = create_errors(object("autoscaling/v2", "HorizontalPodAutoscaler", json!({"spec": spec})));
        assert_eq!(errors, ["spec.behavior.scaleDown.policies: Required value: must specify at least one Policy"]);
    }

    /// `validateResourceSliceSpec` of Kubernetes 1.37.2 compares with `nil`.
    #[test]
    fn empty_devices_conflict_with_shared_counters() {
        let slice = |parts: Value| {
            let pool = json!({"name": "p", "resourceSliceCount": 1});
            let mut spec = json!({"driver": "d.example.com", "pool": pool, "allNodes": true});
            for (name, part) in parts.as_object().unwrap() {
                spec[name] = part.clone();
            }
            create_errors(object("resource.k8s.io/v1", "ResourceSlice", json!({"spec": spec}))).join("\n")
        };
        let counters = json!([{"name": "s", "counters": {"c": {"value": "1"}}}]);
        let expected = "spec: Invalid value: \"\": only one of `sharedCounters` or `devices` is allowed";
        assert!(!slice(json!({"sharedCounters": counters})).contains(expected));
        assert!(slice(json!({"sharedCounters": counters, "devices": []})).contains(expected));

        let device = json!({"name": "d", "bindingConditions": [], "bindingFailureConditions": ["f"]});
        let expected = "spec.devices[0].bindingConditions: Invalid value: []: \
                   bindingConditions are required to use bindingFailureConditions";
        let errors = slice(json!({"devices": [device]}));
        assert!(errors.contains(expected), "{errors}");
    }

    /// As recorded from Kubernetes 1.37.2.
    #[test]
    fn create_errors_quote_empty_values() {
        let ingress = |spec: Value| object("networking.k8s.io/v1", "Ingress", json!({"spec": spec}));
        let expected = "either `defaultBackend` or `rules` must be specified";
        assert_eq!(create_errors(ingress(json!({"rules": []}))), [format!("spec: Invalid value: []: {expected}")]);
        assert_eq!(create_errors(ingress(json!({}))), [format!("spec: Invalid value: null: {expected}")]);

        let spec = json!({"capacity": {}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/tmp/x"}});
        let mut volume = object("v1", "PersistentVolume", json!({"spec": spec}));
        volume["metadata"] = json!({"name": "pv"});
        let unsupported = "spec.capacity: Unsupported value: {}: supported values: \"storage\"";
        assert_eq!(create_errors(volume), ["spec.capacity: Required value", unsupported]);

        let template = json!({"metadata": {"labels": {}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        let spec = json!({"selector": {"matchLabels": {"app": "web"}}, "template": template});
        for kind in ["Deployment", "DaemonSet"] {
            let errors = create_errors(object("apps/v1", kind, json!({"spec": spec})));
            let expected = "`selector` does not match template `labels`";
            assert_eq!(errors, [format!("spec.template.metadata.labels: Invalid value: {{}}: {expected}")]);
        }

        // An accepted empty value is stored as if it had been omitted.
        let backend = json!({"service": {"name": "s", "port": {"number": 80}}});
        let (_, decoded, validated) = submit(ingress(json!({"rules": [], "defaultBackend": backend})));
        assert_eq!((decoded["spec"].get("rules"), &validated["spec"]["rules"]), (None, &json!([])));
    }

    /// As recorded from Kubernetes 1.37.2: the owner references are rejected, and the rest is unchanged.
    #[test]
    fn empty_list_does_not_violate_immutability() {
        let template = |metadata: Value| {
            let requests = json!([{"name": "r", "exactly": {"deviceClassName": "g-dc"}}]);
            let spec = json!({"metadata": metadata, "spec": {"devices": {"requests": requests}}});
            object("resource.k8s.io/v1", "ResourceClaimTemplate", json!({"spec": spec}))
        };
        let update = |metadata: Value| update_errors(template(json!({})), template(metadata));
        assert_eq!(update(json!({})), [""; 0]);
        assert_eq!(update(json!({"ownerReferences": []})), ["spec.metadata.ownerReferences: Forbidden: cannot be set"]);
    }

    /// `ValidateConfigMapUpdate` and `ValidateSecretUpdate` of Kubernetes 1.37.2 compare with `reflect.DeepEqual`.
    #[test]
    fn an_empty_map_changes_an_immutable_object() {
        for (kind, field) in [("ConfigMap", "data"), ("ConfigMap", "binaryData"), ("Secret", "data")] {
            let old = object("v1", kind, json!({"immutable": true}));
            assert_eq!(update_errors(old.clone(), old.clone()), [""; 0]);
            let mut new = old.clone();
            new[field] = json!({});
            let expected = format!("{field}: Forbidden: field is immutable when `immutable` is set");
            assert_eq!(update_errors(old, new), [expected]);
        }
    }

    /// `ValidateResourceQuotaUpdate` and `ValidateServiceCIDRUpdate` of Kubernetes 1.37.2 show the new list.
    #[test]
    fn update_errors_quote_empty_values() {
        let quota =
            |scopes: Value| object("v1", "ResourceQuota", json!({"spec": {"hard": {"pods": "1"}, "scopes": scopes}}));
        let expected = "spec.scopes: Invalid value: []: field is immutable";
        assert_eq!(update_errors(quota(json!(["BestEffort"])), quota(json!([]))), [expected]);
        let range = |cidrs: Value| {
            let mut range = object("networking.k8s.io/v1", "ServiceCIDR", json!({"spec": {"cidrs": cidrs}}));
            range["metadata"].as_object_mut().unwrap().remove("namespace");
            range
        };
        let expected = "spec.cidrs: Invalid value: []: field is immutable";
        assert_eq!(update_errors(range(json!(["10.0.0.0/24"])), range(json!([]))), [expected]);
    }
}
