//! Converts types to schemas.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use trireme_kinds::{Kind, Registry};
use trireme_machinery::schema::{Field, ListKind, Object, Presence, Schema, Shape, TypeId};

use super::encoded::EncodedMap;
use super::{names, reference};
use crate::describe::describe;

pub(super) const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";
/// The response to a delete. Its descriptions also suit the common fields of object lists.
pub(super) const STATUS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Status";
const QUANTITY: &str = "io.k8s.apimachinery.pkg.api.resource.Quantity";
const RAW_EXTENSION: &str = "io.k8s.apimachinery.pkg.runtime.RawExtension";
/// The response type of `/version`.
pub(super) const VERSION_INFO: &str = "io.k8s.apimachinery.pkg.version.Info";
const INT_OR_STRING: &str = "io.k8s.apimachinery.pkg.util.intstr.IntOrString";

/// The name prefix of the JSON schema types.
const JSON_SCHEMA: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions";

const LIST_TYPE: &str = "x-kubernetes-list-type";
/// A list that is published without a list type, like the `items` of object lists.
const LIST_WITHOUT_TYPE: (&str, &str) = ("io.k8s.apimachinery.pkg.apis.meta.v1.APIResource", "verbs");
/// A bytes field that is published with a list type, because it is a slice in Go.
const BYTES_WITH_LIST_TYPE: (&str, &str) =
    ("io.k8s.kube-aggregator.pkg.apis.apiregistration.v1.APIServiceSpec", "caBundle");

/// Types that have a kind but belong to no resource.
const BODY_KINDS: [(&str, &str, &str); 3] = [
    ("io.k8s.api.authentication.v1.TokenRequest", "authentication.k8s.io", "TokenRequest"),
    ("io.k8s.api.autoscaling.v1.Scale", "autoscaling", "Scale"),
    ("io.k8s.api.policy.v1.Eviction", "policy", "Eviction"),
];
/// Fields whose published default is their zero value, which the generated schema does not record.
const ZERO_DEFAULTS: [(&str, &str); 5] = [
    ("io.k8s.api.autoscaling.v1.ScaleSpec", "replicas"),
    ("io.k8s.api.core.v1.AzureDiskVolumeSource", "readOnly"),
    ("io.k8s.api.core.v1.FileKeySelector", "optional"),
    ("io.k8s.api.core.v1.GRPCAction", "service"),
    ("io.k8s.api.core.v1.ReplicationControllerSpec", "minReadySeconds"),
];

/// OpenAPI 3.0 or Swagger 2.0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    V3,
    V2,
}

impl Dialect {
    /// The prefix of references.
    pub(super) fn prefix(self) -> &'static str {
        match self {
            Self::V3 => "#/components/schemas/",
            Self::V2 => "#/definitions/",
        }
    }
}

/// Collects the schemas that operations reference, transitively.
pub(super) struct Schemas<'a> {
    schema: &'a Schema,
    dialect: Dialect,
    /// The kinds that each type represents.
    kinds: BTreeMap<String, Vec<Value>>,
    pending: Vec<TypeId>,
    seen: BTreeSet<TypeId>,
    definitions: EncodedMap,
}

impl<'a> Schemas<'a> {
    pub(super) fn new(registry: &'a Registry, dialect: Dialect) -> Self {
        let schema = registry.schema();
        let mut kinds: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for kind in registry.iter() {
            let name = schema.get(kind.ty).name.to_string();
            let gvk = |kind_name: &str| json!({"group": kind.group, "version": kind.version, "kind": kind_name});
            if !kind.list_kind.is_empty() {
                kinds.entry(format!("{name}List")).or_default().push(gvk(&kind.list_kind));
            }
            kinds.entry(name).or_default().push(gvk(&kind.kind));
        }
        for (name, group, kind) in BODY_KINDS {
            kinds.entry(name.to_owned()).or_default().push(json!({"group": group, "version": "v1", "kind": kind}));
        }
        for name in
            ["APIGroup", "APIGroupList", "APIResourceList", "APIVersions", "DeleteOptions", "Status", "WatchEvent"]
        {
            kinds
                .entry(format!("{META}.{name}"))
                .or_default()
                .push(json!({"group": "", "version": "v1", "kind": name}));
        }
        Self { schema, dialect, kinds, pending: Vec::new(), seen: BTreeSet::new(), definitions: EncodedMap::default() }
    }

    pub(super) fn dialect(&self) -> Dialect {
        self.dialect
    }

    pub(super) fn schema(&self) -> &'a Schema {
        self.schema
    }

    /// Registers the types shared by all groups as kinds of this group version too.
    pub(super) fn add_shared_kinds(&mut self, group: &str, version: &str) {
        // The core group's are already registered.
        if group.is_empty() {
            return;
        }
        for name in ["DeleteOptions", "WatchEvent"] {
            let kind = json!({"group": group, "version": version, "kind": name});
            self.kinds.entry(format!("{META}.{name}")).or_default().push(kind);
        }
    }

    /// Adds the named type to the document, and returns a `$ref` to it.
    pub(super) fn add_reference(&mut self, name: &str) -> Value {
        match self.schema.find(name) {
            Some(id) => self.enqueue(id),
            None => {
                let definition = self.standalone_definition(name);
                self.definitions.put_if_absent(name, &definition);
            }
        }
        reference(self.dialect, name)
    }

    /// Builds the definition of a type that is not in the generated schema.
    fn standalone_definition(&mut self, name: &str) -> Value {
        let string = json!({"type": "string"});
        let required_string =
            if self.dialect == Dialect::V3 { json!({"type": "string", "default": ""}) } else { string.clone() };
        let mut definition = json!({"type": "object"});
        if name == VERSION_INFO {
            let required = "major minor gitVersion gitCommit gitTreeState buildDate goVersion compiler platform";
            let required: Vec<&str> = required.split(' ').collect();
            let optional = ["emulationMajor", "emulationMinor", "minCompatibilityMajor", "minCompatibilityMinor"];
            let fields =
                required.iter().map(|field| (*field, &required_string)).chain(optional.map(|field| (field, &string)));
            let property = |(field, schema): (&str, &Value)| {
                let mut schema = schema.clone();
                if let Some(text) = describe(name, Some(field)) {
                    schema["description"] = text.into();
                }
                (field.to_owned(), schema)
            };
            definition["properties"] = Value::Object(fields.map(property).collect());
            definition["required"] = json!(required);
        } else if name == format!("{META}.WatchEvent") {
            let object = self.define(RAW_EXTENSION, json!({"type": "object"}));
            let object = if self.dialect == Dialect::V3 { json!({"allOf": [object]}) } else { Value::Object(object) };
            definition["properties"] = json!({"type": required_string, "object": object});
            definition["required"] = json!(["type", "object"]);
        }
        if let Some(text) = describe(name, None) {
            definition["description"] = text.into();
        }
        if let Some(kinds) = self.kinds.get(name) {
            definition["x-kubernetes-group-version-kind"] = json!(kinds);
        }
        definition
    }

    /// Adds a type that is not in the schema of the built-in kinds.
    pub(super) fn add(&mut self, name: String, definition: &Value) {
        self.definitions.put(name, definition);
    }

    fn enqueue(&mut self, id: TypeId) {
        if self.seen.insert(id) {
            self.pending.push(id);
        }
    }

    /// Builds the pending definitions, and returns all of them.
    pub(super) fn finish(mut self) -> EncodedMap {
        while let Some(id) = self.pending.pop() {
            let name = self.schema.get(id).name.to_string();
            let definition = self.definition(id, &name);
            self.definitions.put(name, &definition);
        }
        self.definitions
    }

    fn definition(&mut self, id: TypeId, name: &str) -> Value {
        let mut out = Map::new();
        if let Some(text) = describe(name, None) {
            out.insert("description".into(), json!(text));
        }
        match self.schema.shape(id) {
            Shape::Object(object) => {
                out.insert("type".into(), json!("object"));
                let required: Vec<&str> = object.fields.iter().filter(|f| f.required).map(|f| &*f.name).collect();
                if !required.is_empty() {
                    out.insert("required".into(), json!(required));
                }
                let mut properties = Map::new();
                for field in &object.fields {
                    properties.insert(field.name.to_string(), self.property(name, field));
                }
                if !properties.is_empty() {
                    out.insert("properties".into(), Value::Object(properties));
                }
                if object.atomic {
                    out.insert("x-kubernetes-map-type".into(), json!("atomic"));
                }
                if let Some(discriminator) = &object.union {
                    out.insert("x-kubernetes-unions".into(), json!([union(object, discriminator)]));
                }
                if object.rest.is_some() {
                    out.insert("x-kubernetes-preserve-unknown-fields".into(), json!(true));
                }
            }
            _ => out.extend(self.inline(id)),
        }
        if let Some(kinds) = self.kinds.get(name) {
            out.insert("x-kubernetes-group-version-kind".into(), json!(kinds));
        }
        Value::Object(out)
    }

    fn property(&mut self, owner: &str, field: &Field) -> Value {
        let mut out = Map::new();
        if let Some(text) = self.description(owner, field) {
            out.insert("description".into(), json!(text));
        }
        if let Some(default) = self.default_of(owner, field) {
            out.insert("default".into(), default);
        }
        let mut value = self.schema_for(field.ty);
        if (&*field.name == "items" && self.is_object_list(owner)) || (owner, &*field.name) == LIST_WITHOUT_TYPE {
            value.remove(LIST_TYPE);
        }
        if (owner, &*field.name) == BYTES_WITH_LIST_TYPE {
            value.insert(LIST_TYPE.into(), json!("atomic"));
        }
        if !field.enum_values.is_empty() {
            // For a list or map, the enum values apply to its elements.
            let inner = if value.contains_key("items") { "items" } else { "additionalProperties" };
            let values = json!(field.enum_values);
            match value.get_mut(inner).and_then(Value::as_object_mut) {
                Some(inner) => _ = inner.insert("enum".into(), values),
                None => _ = value.insert("enum".into(), values),
            }
        }
        out.extend(value);
        if let Some(atomic) = field.atomic {
            out.insert("x-kubernetes-map-type".into(), json!(if atomic { "atomic" } else { "granular" }));
        }
        if let Some(key) = &field.patch_merge_key {
            out.insert("x-kubernetes-patch-merge-key".into(), json!(key));
        }
        let strategy = field.patch_strategy;
        let parts = [(strategy.merge, "merge"), (strategy.replace, "replace"), (strategy.retain_keys, "retainKeys")];
        let parts: Vec<&str> = parts.iter().filter(|(set, _)| *set).map(|(_, name)| *name).collect();
        if !parts.is_empty() {
            out.insert("x-kubernetes-patch-strategy".into(), json!(parts.join(",")));
        }
        // Siblings of a reference are ignored in 3.0, so the reference is wrapped in `allOf`.
        if self.dialect == Dialect::V3
            && out.len() > 1
            && let Some(reference) = out.remove("$ref")
        {
            out.insert("allOf".into(), json!([{"$ref": reference}]));
        }
        Value::Object(out)
    }

    /// Whether this is the type of a list of objects.
    fn is_object_list(&self, name: &str) -> bool {
        name.ends_with("List") && self.kinds.contains_key(name)
    }

    /// A field's description, with its allowed values.
    fn description(&self, owner: &str, field: &Field) -> Option<String> {
        let declared = describe(owner, Some(&field.name));
        // Object lists have no descriptions of their own.
        let fallback =
            if declared.is_none() && self.is_object_list(owner) { describe(STATUS, Some(&field.name)) } else { None };
        let mut text = declared.or(fallback)?;
        if !field.enum_values.is_empty() && matches!(self.schema.shape(field.ty), Shape::String) {
            text.push_str("\n\nPossible enum values:");
            text.extend(field.enum_values.iter().map(|value| format!("\n - `\"{value}\"`")));
        }
        Some(text)
    }

    /// A constant default, or the zero value that appears in every response.
    fn default_of(&self, owner: &str, field: &Field) -> Option<Value> {
        // Omit defaults in Swagger 2.0, because old kubectl versions treat a default as a specified value.
        if self.dialect == Dialect::V2 {
            return None;
        }
        if let Some(default) = &field.default {
            return Some((**default).clone());
        }
        if field.presence != Presence::Always && !ZERO_DEFAULTS.contains(&(owner, &field.name)) {
            return None;
        }
        match self.schema.shape(field.ty) {
            Shape::Object(_) => Some(json!({})),
            Shape::String => Some(json!("")),
            Shape::Bool => Some(json!(false)),
            Shape::Int32 | Shape::Int64 | Shape::Double => Some(json!(0)),
            _ => None,
        }
    }

    /// The schema for a use of a type: a reference if it has a definition, otherwise inline.
    fn schema_for(&mut self, id: TypeId) -> Map<String, Value> {
        let ty = self.schema.get(id);
        if !ty.name.is_empty() && matches!(ty.shape, Shape::Object(_) | Shape::AnyOf(_)) {
            self.enqueue(id);
            return as_map(reference(self.dialect, &ty.name));
        }
        self.inline(id)
    }

    /// Adds `definition` under `name`, with its description, and returns a `$ref` to it.
    fn define(&mut self, name: &str, mut definition: Value) -> Map<String, Value> {
        if let Some(text) = describe(name, None) {
            definition["description"] = text.into();
        }
        self.definitions.put_if_absent(name, &definition);
        as_map(reference(self.dialect, name))
    }

    fn inline(&mut self, id: TypeId) -> Map<String, Value> {
        let ty = self.schema.get(id);
        let is_v3 = self.dialect == Dialect::V3;
        match &ty.shape {
            Shape::Any | Shape::Free => match &*ty.go {
                "v1.FieldsV1" => self.define(&format!("{META}.FieldsV1"), json!({"type": "object"})),
                "runtime.RawExtension" => self.define(RAW_EXTENSION, json!({"type": "object"})),
                "v1.JSON" => self.define(&format!("{JSON_SCHEMA}.{}", ty.go), json!({})),
                _ => Map::new(),
            },
            Shape::Bool => as_map(json!({"type": "boolean"})),
            Shape::Int32 => as_map(json!({"type": "integer", "format": "int32"})),
            Shape::Int64 => as_map(json!({"type": "integer", "format": "int64"})),
            Shape::Double => as_map(json!({"type": "number", "format": "double"})),
            Shape::String => as_map(json!({"type": "string"})),
            Shape::Bytes => as_map(json!({"type": "string", "format": "byte"})),
            Shape::Time => self.define(&format!("{META}.Time"), json!({"type": "string", "format": "date-time"})),
            Shape::MicroTime => {
                self.define(&format!("{META}.MicroTime"), json!({"type": "string", "format": "date-time"}))
            }
            Shape::Duration => self.define(&format!("{META}.Duration"), json!({"type": "string"})),
            Shape::Quantity => {
                let one_of = json!({"oneOf": [{"type": "string"}, {"type": "number"}]});
                self.define(QUANTITY, if is_v3 { one_of } else { json!({"type": "string"}) })
            }
            Shape::IntOrString => {
                let one_of = json!({"format": "int-or-string", "oneOf": [{"type": "integer"}, {"type": "string"}]});
                self.define(
                    INT_OR_STRING,
                    if is_v3 { one_of } else { json!({"type": "string", "format": "int-or-string"}) },
                )
            }
            Shape::List { of, kind } => {
                let mut out = as_map(json!({"type": "array"}));
                out.insert("items".into(), Value::Object(self.schema_for(*of)));
                match kind {
                    ListKind::Atomic => _ = out.insert(LIST_TYPE.into(), json!("atomic")),
                    ListKind::Set => _ = out.insert(LIST_TYPE.into(), json!("set")),
                    ListKind::Map(keys) => {
                        out.insert("x-kubernetes-list-map-keys".into(), json!(keys));
                        out.insert(LIST_TYPE.into(), json!("map"));
                    }
                }
                out
            }
            Shape::Map { of, atomic } => {
                let mut out = as_map(json!({"type": "object"}));
                let mut values = self.schema_for(*of);
                values.remove(LIST_TYPE);
                out.insert("additionalProperties".into(), Value::Object(values));
                if *atomic {
                    out.insert("x-kubernetes-map-type".into(), json!("atomic"));
                }
                out
            }
            // The variants differ by JSON type. No OpenAPI keyword expresses that without validating more than upstream
            // does.
            Shape::AnyOf(_) if ty.go.starts_with("v1.JSONSchemaProps") => {
                self.define(&format!("{JSON_SCHEMA}.{}", ty.go), json!({}))
            }
            Shape::AnyOf(_) => Map::new(),
            Shape::Object(_) => as_map(json!({"type": "object"})),
        }
    }
}

/// A union: its mutually exclusive fields with their Go names, and its discriminator.
fn union(object: &Object, discriminator: &str) -> Value {
    let members = object.fields.iter().filter(|field| *field.name != *discriminator);
    let members: Map<String, Value> =
        members.map(|field| (field.name.to_string(), Value::from(names::capitalize(&field.name)))).collect();
    let mut union = json!({"fields-to-discriminateBy": members});
    if !discriminator.is_empty() {
        union["discriminator"] = discriminator.into();
    }
    union
}

/// The names under which the types of a kind and of its lists are published.
pub(super) fn type_names(kind: &Kind) -> (String, String) {
    let object = kind.schema.get(kind.ty).name.to_string();
    let list = format!("{}{}", object.strip_suffix(&kind.kind).unwrap_or(&object), kind.list_kind);
    (object, list)
}

fn as_map(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(map) => map,
        _ => Map::new(),
    }
}
