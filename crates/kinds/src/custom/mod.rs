//! The kinds of CustomResourceDefinitions.
//!
//! Each version of a definition becomes a [`Kind`], with [types](schema) and [hooks], so its objects take the same path
//! through the API server as built-in ones. Only decoding differs ([`decode`]).

mod columns;
mod conversion;
mod decode;
mod defaults;
mod finalizers;
mod hooks;
mod jsonpath;
mod lists;
pub(crate) mod numbers;
mod scale;
mod schema;

use std::sync::Arc;

use serde_json::Value;
use trireme_machinery::codec::StrictError;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::meta;
use trireme_machinery::schema::decode::{DecodeError, Strictness};
use trireme_machinery::schema::{Schema, TypeId};

pub(crate) use self::decode::Nulls;
use crate::apiextensions::Props;
pub use crate::apiextensions::{compute_status, is_established};
use crate::check::JsonField;
use crate::compare_versions;
use crate::{Kind, Registry, Rules, Subresource};
pub use conversion::Conversion;
pub use numbers::canonicalize as canonicalize_numbers;

const VERBS: [&str; 8] = ["delete", "deletecollection", "get", "list", "patch", "create", "update", "watch"];
const UPDATE_VERBS: [&str; 3] = ["get", "patch", "update"];

/// The kinds that a definition defines.
#[derive(Debug, Clone)]
pub struct CrdKinds {
    /// The kind in each version that is served.
    pub served: Vec<Arc<Kind>>,
    /// The kind in the storage version.
    pub stored: Arc<Kind>,
    /// The kind in every version, served or not.
    pub versions: Vec<Arc<Kind>>,
}

/// A definition's settings for the objects of one version.
#[derive(Debug)]
pub struct CrdVersion {
    props: Props,
    /// The type of their metadata.
    metadata: TypeId,
    /// The conversion webhook; `None` if only the apiVersion differs.
    pub conversion: Option<Conversion>,
    /// Whether the definition is being deleted.
    pub(crate) terminating: bool,
}

/// The kinds that a definition defines. Returns `None` until it is established, if it cannot be parsed, or if its
/// objects would share storage with a built-in kind. A built-in kind is never replaced.
#[must_use]
pub fn define(definition: &Value) -> Option<CrdKinds> {
    if !is_established(definition) {
        return None;
    }
    let spec = JsonField::field(definition, "spec");
    let versions = spec.list("versions");
    let stored = Arc::new(build_kind(definition, versions.iter().find(|version| version.is_true("storage"))?)?);
    let builtin = Registry::builtin();
    if builtin.iter().any(|kind| kind.storage == stored.storage) {
        return None;
    }
    let (mut served, mut all) = (Vec::new(), Vec::new());
    for version in versions {
        let kind = if version.is_true("storage") {
            Some(stored.clone())
        } else {
            build_kind(definition, &version).map(Arc::new)
        };
        served.extend(kind.clone().filter(|_| version.is_true("served")));
        all.extend(kind);
    }
    served.retain(|kind| {
        let Kind { group, version, plural, kind, .. } = &**kind;
        builtin.by_resource(group, version, plural).is_none() && builtin.by_kind(group, version, kind).is_none()
    });
    Some(CrdKinds { served, stored, versions: all })
}

/// The kind in one version.
fn build_kind(definition: &Value, version: &JsonField<'_>) -> Option<Kind> {
    let (spec, names) =
        (JsonField::field(definition, "spec"), JsonField::field(definition, "status").get("acceptedNames"));
    let (group, name) = (spec.str("group"), version.str("name"));
    let storage_version_name = spec.list("versions").iter().find(|version| version.is_true("storage"))?.str("name");
    let schema = version.get("schema").get("openAPIV3Schema").value;
    let props: Props = serde_json::from_value(schema.clone()).ok()?;
    let type_name = type_name(group, name, names.str("kind"));
    let (types, ty, metadata) = schema::types(&props, &type_name, Registry::builtin().schema());
    let custom = Arc::new(CrdVersion {
        props,
        metadata,
        conversion: Conversion::from_definition(definition),
        terminating: meta::is_deleting(definition),
    });
    let strings = |key: &str| names.list(key).iter().map(|name| name.text().to_owned()).collect();
    let subresources = version.get("subresources");
    let (has_status, scale) = (subresources.has("status"), scale::paths(version));
    let subresource = |name: &str, kind| Subresource { name: name.to_owned(), kind, verbs: to_strings(&UPDATE_VERBS) };
    let status_gvk = GroupVersionKind::new("", "", names.str("kind"));
    let scale_subresource =
        scale.as_ref().map(|_| subresource("scale", GroupVersionKind::new("autoscaling", "v1", "Scale")));
    let hooks = Arc::new(hooks::CustomResource::new(custom.clone(), version, has_status));
    Some(Kind {
        group: group.to_owned(),
        version: name.to_owned(),
        kind: names.str("kind").to_owned(),
        list_kind: names.str("listKind").to_owned(),
        plural: names.str("plural").to_owned(),
        singular: names.str("singular").to_owned(),
        short_names: strings("shortNames"),
        categories: strings("categories"),
        namespaced: spec.str("scope") == "Namespaced",
        verbs: to_strings(&VERBS),
        deprecation: version.is_true("deprecated").then(|| deprecation_warning(&spec, version)),
        subresources: scale_subresource
            .into_iter()
            .chain(has_status.then(|| subresource("status", status_gvk)))
            .collect(),
        scale,
        storage: format!("{group}/{}", names.str("plural")),
        storage_version: format!("{group}/{storage_version_name}"),
        rules: Rules {
            generation: true,
            empties_status: has_status,
            keeps_status: has_status,
            unconditional_update: false,
            ..Rules::default()
        },
        schema: Arc::new(types),
        ty,
        strategies: has_status.then(|| ("status", hooks.clone().status_strategy())).into_iter().collect(),
        hooks,
        custom: Some(custom),
    })
}

/// The warning for a deprecated version: its own, or one that names the newest version to use instead.
fn deprecation_warning(spec: &JsonField<'_>, version: &JsonField<'_>) -> String {
    if let Some(warning) = version.get_opt("deprecationWarning") {
        return warning.text().to_owned();
    }
    let (group, name, kind) = (spec.str("group"), version.str("name"), spec.get("names").str("kind"));
    let usable =
        spec.list("versions").into_iter().filter(|other| other.is_true("served") && !other.is_true("deprecated"));
    let newest = usable.map(|other| other.str("name")).min_by(|a, b| compare_versions(a, b));
    match newest.filter(|newest| compare_versions(newest, name).is_lt()) {
        Some(newest) => format!("{group}/{name} {kind} is deprecated; use {group}/{newest} {kind}"),
        None => format!("{group}/{name} {kind} is deprecated"),
    }
}

fn to_strings(list: &[&str]) -> Vec<String> {
    list.iter().map(|text| (*text).to_owned()).collect()
}

/// A type's published name, with the group's parts reversed (`com.example.v1.Widget`).
fn type_name(group: &str, version: &str, kind: &str) -> String {
    let group: Vec<&str> = group.rsplit('.').collect();
    format!("{}.{version}.{kind}", group.join("."))
}

// === impl CrdVersion ===

impl CrdVersion {
    /// Decodes an object. Also returns the pruned fields.
    pub(crate) fn decode(
        &self,
        schema: &Schema,
        value: Value,
        strictness: Strictness,
        nulls: Nulls,
    ) -> Result<(Value, Vec<StrictError>), DecodeError> {
        decode::Decoder::new(schema, self.metadata, strictness).decode(&self.props, value, nulls)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A kind whose objects have a `spec` of this schema.
    fn widget(spec: Value) -> Arc<Kind> {
        with_properties(json!({"spec": spec}))
    }

    fn with_properties(properties: Value) -> Arc<Kind> {
        let names = json!({"plural": "widgets", "singular": "widget", "kind": "Widget", "listKind": "WidgetList"});
        let definition = json!({
            "metadata": {"name": "widgets.example.com"},
            "spec": {
                "group": "example.com", "scope": "Namespaced", "names": names,
                "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "schema": {
                    "openAPIV3Schema": {"type": "object", "properties": properties},
                }}],
            },
            "status": {"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]},
        });
        define(&definition).unwrap().stored
    }

    /// The examples from "Field pruning", "Defaulting" and "Defaulting and Nullable" in the CustomResourceDefinition
    /// documentation.
    #[test]
    fn prunes_defaults_and_keeps_nullable_nulls() {
        let kind = widget(json!({"type": "object", "properties": {
            "cronSpec": {"type": "string", "default": "5 0 * * *"},
            "foo": {"type": "string", "nullable": false, "default": "default"},
            "bar": {"type": "string", "nullable": true},
            "baz": {"type": "string"},
            "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
        }}));
        let spec = json!({"foo": null, "bar": null, "baz": null, "someRandomField": 42, "free": {"a": [{"b": 1}]}});
        let object = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}, "spec": spec});
        let (mut object, dropped) = kind.decode(object, Strictness::Report).unwrap();
        kind.default(&mut object);
        assert_eq!(trireme_machinery::codec::messages(&dropped), ["unknown field \"spec.someRandomField\""]);
        let spec = json!({"cronSpec": "5 0 * * *", "foo": "default", "bar": null, "free": {"a": [{"b": 1}]}});
        assert_eq!(object["spec"], spec);
    }

    /// The expected text is what Go's `encoding/json` writes for these numbers.
    #[test]
    fn whole_floats_become_integers() {
        let kind = widget(json!({"type": "object", "properties": {
            "defaulted": {"type": "number", "default": 3.0},
            "free": {"x-kubernetes-preserve-unknown-fields": true},
            "replicas": {"type": "integer"},
        }}));
        let spec = json!({"replicas": 10.0, "free": [{"a": -2.0}, 1e18, 2.5]});
        let (mut object, _) = kind.decode(json!({"metadata": {}, "spec": spec}), Strictness::Report).unwrap();
        kind.default(&mut object);
        let expected = r#"{"defaulted":3,"free":[{"a":-2},1000000000000000000,2.5],"replicas":10}"#;
        assert_eq!(object["spec"], serde_json::from_str::<Value>(expected).unwrap());
    }

    /// The validation errors for a `spec` with this schema.
    fn validation_errors(schema: Value, spec: Value) -> Vec<String> {
        let context = crate::Context::internal(jiff::Timestamp::UNIX_EPOCH);
        widget(schema).hooks.validate(&json!({"spec": spec}), &context).iter().map(ToString::to_string).collect()
    }

    /// The messages are those of kube-openapi's validators and of upstream's `validateEmbeddedResource`.
    #[test]
    fn validation_errors_match_upstream() {
        let embedded = json!({"type": "object", "x-kubernetes-embedded-resource": true});
        let pod = |metadata: Value| json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata});
        let day = json!({"type": "string", "format": "duration", "x-kubernetes-validations": [{"rule": "self < duration('25h')"}]});
        assert!(validation_errors(embedded.clone(), pod(json!({"namespace": "a"}))).is_empty());
        assert!(validation_errors(day.clone(), json!("1d")).is_empty());
        for (schema, spec, expected) in [
            (json!({"type": "integer", "format": "int32"}), json!(1_i64 << 31), "integer with format int32 in spec"),
            (json!({"type": "integer"}), json!(1e19), "integer (default format) in spec"),
            (json!({"type": "number", "format": "float"}), json!(1e39), "number with format float in spec"),
            (json!({"type": "string", "minLength": 1, "pattern": "a"}), json!(""), "should be at least 1 chars long"),
            (json!({"type": "string", "nullable": true, "enum": ["a"]}), Value::Null, "Unsupported value"),
            (day, json!("2d"), "failed rule"),
            (
                embedded.clone(),
                pod(json!({"name": ".."})),
                r#"spec.metadata.name: Invalid value: "..": may not be '..'"#,
            ),
            (embedded, pod(json!({"labels": {"a": "?"}})), r#"spec.metadata.labels: Invalid value: "?""#),
        ] {
            let found = validation_errors(schema, spec);
            assert!(matches!(&found[..], [error] if error.contains(expected)), "{expected}: {found:?}");
        }
    }

    /// Upstream's `statusStrategy` validates the lists of the whole object, unless they were already invalid.
    #[test]
    fn status_update_rejects_new_duplicate_conditions() {
        let item = json!({"type": "object", "required": ["type"], "properties": {"type": {"type": "string"}}});
        let conditions = json!({
            "type": "array", "items": item, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["type"],
        });
        let status = json!({"type": "object", "properties": {"conditions": conditions}});
        let kind = with_properties(json!({"status": status}));
        let object = |types: &[&str]| {
            let conditions: Vec<Value> = types.iter().map(|ty| json!({"type": ty})).collect();
            json!({"metadata": {"name": "w"}, "status": {"conditions": conditions}})
        };
        let context = crate::Context::internal(jiff::Timestamp::UNIX_EPOCH);
        let errors_of = |new: &[&str], old: &[&str]| {
            let errors = kind.strategies["status"].validate(&object(new), &object(old), &context);
            errors.into_iter().map(|error| error.field).collect::<Vec<_>>()
        };
        assert_eq!(errors_of(&["Ready", "Known"], &["Ready"]), Vec::<String>::new());
        assert_eq!(errors_of(&["Ready", "Ready"], &["Ready"]), ["status.conditions[1]"]);
        assert_eq!(errors_of(&["Ready", "Ready", "Known"], &["Ready", "Ready"]), Vec::<String>::new());
    }
}
