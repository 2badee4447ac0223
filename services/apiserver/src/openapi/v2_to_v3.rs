//! Converts Swagger 2.0 to OpenAPI 3.0, for extension API servers that publish only the former.

use serde_json::{Map, Value, json};

/// The operation fields that are the same in both OpenAPI versions.
const OPERATION_FIELDS: [&str; 6] = ["description", "externalDocs", "tags", "summary", "deprecated", "operationId"];
const METHODS: [&str; 7] = ["get", "put", "post", "delete", "options", "head", "patch"];
const PARAMETER_FIELDS: [&str; 5] = ["name", "description", "in", "required", "allowEmptyValue"];
/// The fields that describe the value of a parameter without a schema.
const VALUE_FIELDS: [&str; 3] = ["type", "format", "uniqueItems"];

/// The document with these definitions and paths.
pub(super) fn document(info: &Value, definitions: &Map<String, Value>, paths: &Map<String, Value>) -> Value {
    let convert_all = |entries: &Map<String, Value>, convert: fn(&Value) -> Value| -> Map<String, Value> {
        entries.iter().map(|(name, value)| (name.clone(), convert(value))).collect()
    };
    json!({
        "openapi": "3.0.0",
        "info": info,
        "paths": convert_all(paths, path),
        "components": {"schemas": convert_all(definitions, schema)},
    })
}

fn path(item: &Value) -> Value {
    let mut converted = pick(item, &[]);
    for method in METHODS {
        if let Some(source) = item.get(method) {
            converted.insert(method.to_owned(), operation(source));
        }
    }
    if let Some(parameters) = item["parameters"].as_array() {
        converted.insert("parameters".to_owned(), parameters.iter().map(parameter).collect());
    }
    Value::Object(converted)
}

fn operation(source: &Value) -> Value {
    let mut converted = pick(source, &OPERATION_FIELDS);
    let parameters = source["parameters"].as_array().map_or(&[][..], Vec::as_slice);
    let is_body = |parameter: &&Value| parameter["name"] == "body" && parameter["schema"].is_object();
    if let Some(body) = parameters.iter().find(is_body) {
        converted.insert("requestBody".to_owned(), content(&source["consumes"], &body["schema"]));
    }
    let other_parameters: Vec<Value> =
        parameters.iter().filter(|parameter| !is_body(parameter)).map(parameter).collect();
    if !other_parameters.is_empty() {
        converted.insert("parameters".to_owned(), Value::Array(other_parameters));
    }
    let responses = source["responses"].as_object().into_iter().flatten().map(|(code, response)| {
        let mut converted = pick(response, &["description"]);
        if response["schema"].is_object()
            && let Value::Object(content) = content(&source["produces"], &response["schema"])
        {
            converted.extend(content);
        }
        (code.clone(), Value::Object(converted))
    });
    converted.insert("responses".to_owned(), Value::Object(responses.collect()));
    Value::Object(converted)
}

/// A body of this schema, in each of these media types.
fn content(media_types: &Value, body_schema: &Value) -> Value {
    let Some(media_types) = media_types.as_array() else { return json!({}) };
    let names = media_types.iter().filter_map(Value::as_str);
    json!({"content": names.map(|name| (name.to_owned(), json!({"schema": schema(body_schema)}))).collect::<Map<_, _>>()})
}

fn parameter(source: &Value) -> Value {
    let mut converted = pick(source, &PARAMETER_FIELDS);
    let value_schema = match source.get("schema") {
        Some(value_schema) => schema(value_schema),
        None => Value::Object(pick_only(source, &VALUE_FIELDS)),
    };
    converted.insert("schema".to_owned(), value_schema);
    Value::Object(converted)
}

fn schema(source: &Value) -> Value {
    let Some(fields) = source.as_object() else { return source.clone() };
    let mut converted = Map::new();
    for (key, value) in fields {
        let value: Value = match (key.as_str(), value) {
            ("$ref", Value::String(reference)) => reference.replace("#/definitions/", "#/components/schemas/").into(),
            ("properties", Value::Object(properties)) => {
                Value::Object(properties.iter().map(|(name, child)| (name.clone(), schema(child))).collect())
            }
            ("items", Value::Array(items)) => items.iter().map(schema).collect(),
            ("items" | "additionalProperties" | "additionalItems", child) => schema(child),
            _ => value.clone(),
        };
        converted.insert(key.clone(), value);
    }
    // Siblings of a reference are ignored.
    if converted.len() > 1
        && let Some(reference) = converted.remove("$ref")
    {
        converted.insert("allOf".to_owned(), json!([{"$ref": reference}]));
    }
    Value::Object(converted)
}

/// These fields of an object, and its extensions.
fn pick(object: &Value, names: &[&str]) -> Map<String, Value> {
    let fields = object.as_object().into_iter().flatten();
    let is_picked = |name: &str| names.contains(&name) || name.starts_with("x-");
    fields.filter(|(name, _)| is_picked(name)).map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn pick_only(object: &Value, names: &[&str]) -> Map<String, Value> {
    names.iter().filter_map(|name| Some(((*name).to_owned(), object.get(*name)?.clone()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As `openapiconv` of `k8s.io/kube-openapi` converts it.
    #[test]
    fn converts_bodies_and_references() {
        let flunder = json!({"$ref": "#/definitions/Flunder"});
        let post = json!({
            "operationId": "create", "consumes": ["application/json", "application/yaml"], "produces": ["application/json"],
            "schemes": ["https"], "x-kubernetes-action": "post",
            "parameters": [
                {"name": "body", "in": "body", "required": true, "schema": flunder},
                {"name": "dryRun", "in": "query", "type": "string", "uniqueItems": true, "description": "d"},
            ],
            "responses": {"200": {"description": "OK", "schema": flunder}, "401": {"description": "Unauthorized"}},
        });
        let paths = json!({"/apis/w/v1/flunders": {"post": post}});
        let definitions = json!({"Flunder": {"type": "object", "properties": {
            "spec": {"description": "what is wanted", "$ref": "#/definitions/Spec"},
            "others": {"type": "array", "items": flunder},
        }}});
        let document = document(&json!({"title": "w"}), definitions.as_object().unwrap(), paths.as_object().unwrap());
        let flunder = json!({"$ref": "#/components/schemas/Flunder"});
        let body = json!({"schema": flunder});
        assert_eq!(
            document["paths"]["/apis/w/v1/flunders"]["post"],
            json!({
                "operationId": "create", "x-kubernetes-action": "post",
                "requestBody": {"content": {"application/json": body, "application/yaml": body}},
                "parameters": [
                    {"name": "dryRun", "in": "query", "description": "d", "schema": {"type": "string", "uniqueItems": true}},
                ],
                "responses": {
                    "200": {"description": "OK", "content": {"application/json": body}},
                    "401": {"description": "Unauthorized"},
                },
            })
        );
        assert_eq!(
            document["components"]["schemas"]["Flunder"]["properties"],
            json!({
                "spec": {"description": "what is wanted", "allOf": [{"$ref": "#/components/schemas/Spec"}]},
                "others": {"type": "array", "items": flunder},
            })
        );
        assert_eq!((&document["openapi"], &document["info"]["title"]), (&json!("3.0.0"), &json!("w")));
    }
}
