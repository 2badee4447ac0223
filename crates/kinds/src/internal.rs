//! Prints values as upstream's internal types do, for errors that quote a whole object or a diff.
//!
//! Those types have no JSON names: all fields appear, in declaration order, under their Go names. Only the types from
//! `apimachinery`, such as metadata and label selectors, look as clients write them.

use serde_json::{Map, Value};
use trireme_machinery::schema::{Object, Presence, Schema, Shape, TypeId, zero};
use trireme_machinery::{diff, field, go};

use crate::Registry;

/// The name prefix of the types that are printed in their JSON form.
const APIMACHINERY_PREFIX: &str = "io.k8s.apimachinery.";

/// The leading words of names that Go writes in capitals.
const ACRONYMS: [&str; 28] = [
    "api", "aws", "ca", "cel", "cidr", "csi", "dns", "fc", "fs", "gce", "gid", "gmsa", "grpc", "http", "ip", "iqn",
    "iscsi", "json", "nfs", "os", "pd", "qos", "rbd", "se", "ssl", "tcp", "tls", "ttl",
];
/// Irregular names.
const IRREGULAR_NAMES: [(&str, &str); 8] = [
    ("cephfs", "CephFS"),
    ("cidrs", "CIDRs"),
    ("serviceAccount", "DeprecatedServiceAccount"),
    ("storageos", "StorageOS"),
    ("tty", "TTY"),
    ("uid", "UID"),
    ("url", "URL"),
    ("wwids", "WWIDs"),
];

/// Names that are irregular only in some types: the type name prefix, the field and its Go name.
const IRREGULAR_NAMES_BY_TYPE: [(&str, &str, &str); 9] = [
    ("AzureDisk", "diskURI", "DataDiskURI"),
    ("Glusterfs", "endpoints", "EndpointsName"),
    ("ISCSI", "chapAuthDiscovery", "DiscoveryCHAPAuth"),
    ("ISCSI", "chapAuthSession", "SessionCHAPAuth"),
    ("Photon", "pdID", "PdID"),
    ("RBD", "image", "RBDImage"),
    ("RBD", "monitors", "CephMonitors"),
    ("RBD", "pool", "RBDPool"),
    ("RBD", "user", "RadosUser"),
];

/// A value with ordered fields.
enum Tree {
    Leaf(String),
    List(Vec<Tree>),
    Fields(Vec<(String, Tree)>),
}

/// Prints a value of a type (`core.v1.PodTemplateSpec`) on one line.
pub(crate) fn format(ty: &str, value: &Value) -> String {
    let mut out = String::new();
    tree(ty, value).write(None, &mut out);
    out
}

/// Reprints an error's value in this form if it is a struct within the object.
pub(crate) fn reformat_error(schema: &Schema, ty: TypeId, object: &Value, error: &mut field::Error) {
    let Some(bad_value @ (Value::Object(_) | Value::Array(_))) = &error.bad_value else { return };
    if error.shown.is_some() || !schema.get(ty).name.starts_with("io.k8s.api.") {
        return;
    }
    let mut segments = error.field.split(['.', '[', ']']).filter(|segment| !segment.is_empty());
    let found = segments.try_fold((ty, object), |(ty, value), segment| match schema.shape(ty) {
        Shape::Object(object) => {
            Some((object.fields.iter().find(|field| &*field.name == segment)?.ty, value.get(segment)?))
        }
        Shape::List { of: item_type, .. } => Some((*item_type, value.get(segment.parse::<usize>().ok()?)?)),
        Shape::Map { of: value_type, .. } => Some((*value_type, value.get(segment)?)),
        _ => None,
    });
    if let Some((ty, _)) = found.filter(|(_, value)| *value == bad_value) {
        Tree::new(schema, ty, bad_value).write(None, error.shown.insert(String::new()));
    }
}

/// The difference between two values of a type, in `diff -u` format.
pub(crate) fn unified_diff(ty: &str, old: &Value, new: &Value) -> String {
    unified_diff_without(ty, &[], old, new)
}

/// Like [`unified_diff`], omitting these fields.
pub(crate) fn unified_diff_without(ty: &str, omitted: &[&str], old: &Value, new: &Value) -> String {
    let lines = |value: &Value| {
        let (mut tree, mut out) = (tree(ty, value), String::new());
        if let Tree::Fields(fields) = &mut tree {
            fields.retain(|(name, _)| !omitted.iter().any(|key| key.eq_ignore_ascii_case(name)));
        }
        tree.write(Some(0), &mut out);
        out
    };
    diff::unified(&lines(old), &lines(new))
}

fn tree(ty: &str, value: &Value) -> Tree {
    let schema = Registry::builtin().schema();
    match schema.find(&format!("io.k8s.api.{ty}")) {
        Some(ty) => Tree::new(schema, ty, value),
        None => Tree::Leaf(go::json(value)),
    }
}

// === impl Tree ===

impl Tree {
    fn new(schema: &Schema, ty: TypeId, value: &Value) -> Self {
        match (schema.shape(ty), value) {
            (Shape::Object(object), Value::Object(map)) => {
                let is_apimachinery = schema.get(ty).name.starts_with(APIMACHINERY_PREFIX);
                Self::Fields(if is_apimachinery {
                    present_fields(schema, object, map)
                } else {
                    all_fields(schema, ty, object, map)
                })
            }
            (Shape::List { of: item_type, .. }, Value::Array(items)) => {
                Self::List(items.iter().map(|item| Self::new(schema, *item_type, item)).collect())
            }
            (Shape::Map { of: value_type, .. }, Value::Object(map)) => Self::Fields(
                map.iter().map(|(key, value)| (key.clone(), Self::new(schema, *value_type, value))).collect(),
            ),
            _ => Self::Leaf(go::json(value)),
        }
    }

    /// Writes it as `json.Marshal` does, or on several lines indented by `depth` spaces.
    fn write(&self, depth: Option<usize>, out: &mut String) {
        let inner_depth = depth.map(|depth| depth + 1);
        let newline = |depth: Option<usize>, out: &mut String| {
            if let Some(depth) = depth {
                out.push('\n');
                out.extend(std::iter::repeat_n(' ', depth));
            }
        };
        let (brackets, parts): (_, Vec<(Option<&str>, &Self)>) = match self {
            Self::Leaf(text) => return out.push_str(text),
            Self::List(items) => (['[', ']'], items.iter().map(|item| (None, item)).collect()),
            Self::Fields(fields) => {
                (['{', '}'], fields.iter().map(|(name, value)| (Some(name.as_str()), value)).collect())
            }
        };
        out.push(brackets[0]);
        for (index, (name, value)) in parts.iter().enumerate() {
            if index > 0 {
                out.push(',');
            }
            newline(inner_depth, out);
            if let Some(name) = name {
                out.push_str(&go::json(&Value::from(*name)));
                out.push_str(if depth.is_some() { ": " } else { ":" });
            }
            value.write(inner_depth, out);
        }
        if !parts.is_empty() {
            newline(depth, out);
        }
        out.push(brackets[1]);
    }
}

/// The fields that are set in an object.
fn present_fields(schema: &Schema, object: &Object, map: &Map<String, Value>) -> Vec<(String, Tree)> {
    let fields = object.fields.iter().filter_map(|field| Some((field, map.get(&*field.name)?)));
    fields.map(|(field, value)| (field.name.to_string(), Tree::new(schema, field.ty, value))).collect()
}

/// All fields of an object's type. Its metadata fields are inlined.
fn all_fields(schema: &Schema, ty: TypeId, object: &Object, map: &Map<String, Value>) -> Vec<(String, Tree)> {
    let mut fields = Vec::new();
    let owner = schema.get(ty).name.rsplit('.').next().unwrap_or_default();
    let has_metadata = object.fields.iter().any(|field| &*field.name == "metadata");
    for field in object.fields.iter().filter(|field| !(has_metadata && matches!(&*field.name, "kind" | "apiVersion"))) {
        let value = map.get(&*field.name);
        if let ("metadata", Shape::Object(metadata)) = (&*field.name, schema.shape(field.ty)) {
            fields.extend(
                value.and_then(Value::as_object).into_iter().flat_map(|map| present_fields(schema, metadata, map)),
            );
            continue;
        }
        let tree = match value {
            Some(value) => Tree::new(schema, field.ty, value),
            None if matches!(field.presence, Presence::OmitNil | Presence::Null | Presence::Given) => {
                Tree::Leaf("null".to_owned())
            }
            // A struct held by value has its fields even if it was not set.
            None => Tree::new(schema, field.ty, &zero::zero(schema, field.ty)),
        };
        let irregular =
            IRREGULAR_NAMES_BY_TYPE.iter().find(|(prefix, json, _)| owner.starts_with(prefix) && *json == &*field.name);
        fields.push((irregular.map_or_else(|| go_name(&field.name), |(.., name)| (*name).to_owned()), tree));
    }
    fields
}

/// Go's name of a field.
fn go_name(json: &str) -> String {
    if let Some((_, name)) = IRREGULAR_NAMES.iter().find(|(key, _)| *key == json) {
        return (*name).to_owned();
    }
    let (first, rest) = json.split_at(json.find(|c: char| c.is_ascii_uppercase()).unwrap_or(json.len()));
    if ACRONYMS.contains(&first) {
        return first.to_ascii_uppercase() + rest;
    }
    let mut letters = first.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).chain(rest.chars()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn field_names_match_go() {
        for (json, go) in [
            ("dnsPolicy", "DNSPolicy"),
            ("seLinuxOptions", "SELinuxOptions"),
            ("fsGroupChangePolicy", "FSGroupChangePolicy"),
            ("hostPID", "HostPID"),
            ("capacity", "Capacity"),
            ("serviceAccount", "DeprecatedServiceAccount"),
            ("os", "OS"),
            ("httpGet", "HTTPGet"),
            ("setHostnameAsFQDN", "SetHostnameAsFQDN"),
        ] {
            assert_eq!(go_name(json), go);
        }
    }

    /// As recorded from Kubernetes 1.37.2.
    #[test]
    fn prints_all_fields_and_only_set_metadata() {
        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"devices": {"requests": [
            {"name": "r", "exactly": {"deviceClassName": "g-dc", "allocationMode": "ExactCount", "count": 1}},
        ]}}});
        let request = r#"{"Name":"r","Exactly":{"DeviceClassName":"g-dc","Selectors":null,"AllocationMode":"ExactCount","Count":1,"AdminAccess":null,"Tolerations":null,"Capacity":null,"DerivedAttributes":null},"FirstAvailable":null}"#;
        let message = format!(
            r#"{{"labels":{{"a":"b"}},"Spec":{{"Devices":{{"Requests":[{request}],"Constraints":null,"Config":null}}}}}}"#
        );
        assert_eq!(format("resource.v1.ResourceClaimTemplateSpec", &template), message);
        let empty = r#"{"Spec":{"Devices":{"Requests":null,"Constraints":null,"Config":null}}}"#;
        assert_eq!(format("resource.v1.ResourceClaimTemplateSpec", &json!({"metadata": {}, "spec": {}})), empty);
    }

    /// As recorded from Kubernetes 1.37.2.
    #[test]
    fn diffs_include_context() {
        let old = json!({
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "volumeMode": "Filesystem",
        });
        let mut new = old.clone();
        new["selector"] = json!({});
        let message = "\
@@ -2,7 +2,7 @@
  \"AccessModes\": [
   \"ReadWriteOnce\"
  ],
- \"Selector\": null,
+ \"Selector\": {},
  \"Resources\": {
   \"Limits\": null,
   \"Requests\": {
";
        assert_eq!(unified_diff("core.v1.PersistentVolumeClaimSpec", &old, &new), message);
        new = old.clone();
        new["dataSource"] = json!({"kind": "", "name": ""});
        new["dataSourceRef"] = json!({"kind": "", "name": ""});
        let message = "\
@@ -12,7 +12,16 @@
  \"VolumeName\": \"\",
  \"StorageClassName\": null,
  \"VolumeMode\": \"Filesystem\",
- \"DataSource\": null,
- \"DataSourceRef\": null,
+ \"DataSource\": {
+  \"APIGroup\": null,
+  \"Kind\": \"\",
+  \"Name\": \"\"
+ },
+ \"DataSourceRef\": {
+  \"APIGroup\": null,
+  \"Kind\": \"\",
+  \"Name\": \"\",
+  \"Namespace\": null
+ },
  \"VolumeAttributesClassName\": null
 }
";
        assert_eq!(unified_diff("core.v1.PersistentVolumeClaimSpec", &old, &new), message);
    }
}
