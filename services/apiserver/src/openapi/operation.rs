//! One operation, and the operations of a path, in either dialect.

use serde_json::{Map, Value, json};
use trireme_machinery::gvk::GroupVersionKind;

use super::schemas::Dialect;

/// The response media types of discovery and built-in kinds.
pub(super) const MEDIA_TYPES: &[&str] =
    &["application/json", "application/yaml", "application/vnd.kubernetes.protobuf"];
pub(super) const OK: &[(&str, &str)] = &[("200", "OK")];

/// An operation: one method on one path.
pub(super) struct Operation {
    pub(super) method: &'static str,
    pub(super) tag: String,
    pub(super) description: String,
    pub(super) id: String,
    /// The action and the kind that it applies to. Omitted for non-resource paths.
    pub(super) action: &'static str,
    pub(super) gvk: Option<GroupVersionKind>,
    pub(super) parameters: Vec<Value>,
    /// The request body's schema and media types.
    pub(super) body: Option<Value>,
    pub(super) consumes: &'static [&'static str],
    /// The response's schema, media types and status codes.
    pub(super) response_schema: Value,
    pub(super) produces: &'static [&'static str],
    pub(super) codes: &'static [(&'static str, &'static str)],
}

/// All operations of a path. Parameters common to all of them are listed once.
pub(super) fn path(dialect: Dialect, operations: Vec<Operation>) -> Value {
    let common: Vec<Value> = match operations.as_slice() {
        [first, others @ ..] => {
            let is_common = |parameter: &&Value| others.iter().all(|other| other.parameters.contains(parameter));
            first.parameters.iter().filter(is_common).cloned().collect()
        }
        [] => Vec::new(),
    };
    let mut path = Map::new();
    for mut operation in operations {
        operation.parameters.retain(|parameter| !common.contains(parameter));
        path.insert(operation.method.to_owned(), operation.into_json(dialect));
    }
    if !common.is_empty() {
        path.insert("parameters".to_owned(), sorted(common));
    }
    Value::Object(path)
}

/// A parameter of a path or query.
pub(super) fn parameter(dialect: Dialect, location: &str, name: &str, ty: &str, description: Option<String>) -> Value {
    let mut parameter = json!({"name": name, "in": location});
    if let Some(description) = description {
        parameter["description"] = description.into();
    }
    if location == "path" {
        parameter["required"] = json!(true);
    }
    match dialect {
        Dialect::V3 => parameter["schema"] = json!({"type": ty, "uniqueItems": true}),
        Dialect::V2 => (parameter["type"], parameter["uniqueItems"]) = (ty.into(), json!(true)),
    }
    parameter
}

// === impl Operation ===

impl Operation {
    fn into_json(mut self, dialect: Dialect) -> Value {
        let mut out = json!({"tags": [self.tag], "description": self.description, "operationId": self.id});
        let is_v3 = dialect == Dialect::V3;
        if let Some(schema) = self.body {
            let mut body = match dialect {
                Dialect::V3 => json!({"content": content_map(self.consumes, &schema)}),
                Dialect::V2 => json!({"name": "body", "in": "body", "schema": schema}),
            };
            // The body of a delete is optional.
            if !matches!(self.action, "delete" | "deletecollection") {
                body["required"] = json!(true);
            }
            if is_v3 {
                out["requestBody"] = body;
            } else {
                self.parameters.push(body);
            }
        }
        if !self.parameters.is_empty() {
            out["parameters"] = sorted(self.parameters);
        }
        let mut responses = Map::new();
        for (code, description) in self.codes {
            let response = match dialect {
                Dialect::V3 => {
                    json!({"description": description, "content": content_map(self.produces, &self.response_schema)})
                }
                Dialect::V2 => json!({"description": description, "schema": self.response_schema}),
            };
            responses.insert((*code).to_owned(), response);
        }
        responses.insert("401".to_owned(), json!({"description": "Unauthorized"}));
        out["responses"] = Value::Object(responses);
        if !is_v3 {
            (out["produces"], out["schemes"]) = (json!(self.produces), json!(["https"]));
            if !self.consumes.is_empty() {
                out["consumes"] = json!(self.consumes);
            }
        }
        if let Some(gvk) = self.gvk {
            out["x-kubernetes-action"] = self.action.into();
            out["x-kubernetes-group-version-kind"] =
                json!({"group": gvk.group, "version": gvk.version, "kind": gvk.kind});
        }
        out
    }
}

/// The same schema for each media type.
fn content_map(media_types: &[&str], schema: &Value) -> Value {
    Value::Object(
        media_types.iter().map(|media_type| ((*media_type).to_owned(), json!({ "schema": schema }))).collect(),
    )
}

fn sorted(mut parameters: Vec<Value>) -> Value {
    let key = |parameter: &Value, key: &str| parameter[key].as_str().unwrap_or_default().to_owned();
    parameters.sort_by_cached_key(|parameter| (key(parameter, "name"), key(parameter, "in")));
    Value::Array(parameters)
}
