//! Merges an extension API server's document into `/openapi/v2`.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use trireme_machinery::codec::deep;

use super::compressed::CompressedDocument;
use super::encoded::EncodedMap;
use super::v2_to_v3;

/// The part of an aggregated API server's document that covers one group version.
#[derive(Debug)]
pub(crate) struct Specification {
    compressed: CompressedDocument,
}

// === impl Specification ===

impl Specification {
    /// Extracts the paths that start with `path`, and the definitions that they reference.
    pub(crate) fn new(mut document: Value, path: &str) -> Self {
        let mut part = |key: &str| match document.get_mut(key).map(Value::take) {
            Some(Value::Object(part)) => part,
            _ => Map::new(),
        };
        let (mut paths, mut definitions, parameters) = (part("paths"), part("definitions"), part("parameters"));
        paths.retain(|key, _| key.starts_with(path));
        paths.values_mut().for_each(|path| inline_parameters(path, &parameters));
        let mut pending = Vec::new();
        paths.values().for_each(|path| collect_references(path, &mut pending));
        let mut needed = Map::new();
        while let Some(name) = pending.pop() {
            if let Some(definition) = definitions.remove(&name) {
                collect_references(&definition, &mut pending);
                needed.insert(name, definition);
            }
        }
        let info = document.get_mut("info").map(Value::take).unwrap_or_default();
        Self { compressed: CompressedDocument::json(&json!({"definitions": needed, "info": info, "paths": paths})) }
    }

    /// Converts it to an `/openapi/v3` document.
    pub(super) fn to_v3(&self) -> CompressedDocument {
        let document = self.document();
        let part = |key: &str| document[key].as_object().cloned().unwrap_or_default();
        CompressedDocument::json(&v2_to_v3::document(&document["info"], &part("definitions"), &part("paths")))
    }

    /// Decodes the document, which cannot fail because `new` encoded it.
    fn document(&self) -> Value {
        deep::from_slice(&self.compressed.to_vec()).unwrap_or_default()
    }

    /// Whether both have the same contents.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.compressed.hash == other.compressed.hash
    }

    /// Its definitions and paths. Definitions whose names are in `used_names` are omitted in favor of the existing
    /// ones.
    pub(super) fn parts(&self, used_names: &mut BTreeSet<Box<str>>) -> (EncodedMap, EncodedMap) {
        let document = self.document();
        let mut parts = (EncodedMap::default(), EncodedMap::default());
        for (name, definition) in document["definitions"].as_object().into_iter().flatten() {
            if used_names.insert(name.as_str().into()) {
                parts.0.put(name.clone(), definition);
            }
        }
        for (path, operations) in document["paths"].as_object().into_iter().flatten() {
            parts.1.put(path.clone(), operations);
        }
        parts
    }
}

/// Replaces parameter references with the parameters.
fn inline_parameters(value: &mut Value, parameters: &Map<String, Value>) {
    let referenced =
        value["$ref"].as_str().and_then(|reference| parameters.get(reference.strip_prefix("#/parameters/")?));
    if let Some(parameter) = referenced {
        *value = parameter.clone();
        return;
    }
    match value {
        Value::Object(map) => map.values_mut().for_each(|value| inline_parameters(value, parameters)),
        Value::Array(items) => items.iter_mut().for_each(|value| inline_parameters(value, parameters)),
        _ => {}
    }
}

/// Collects the names of the definitions that a value references.
fn collect_references(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Object(map) => {
            if let Some(Value::String(reference)) = map.get("$ref")
                && let Some(name) = reference.strip_prefix("#/definitions/")
            {
                found.push(name.to_owned());
            }
            map.values().for_each(|value| collect_references(value, found));
        }
        Value::Array(items) => items.iter().for_each(|value| collect_references(value, found)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_an_aggregated_servers_own_paths() {
        let body = json!({"name": "body", "in": "body", "schema": {"$ref": "#/definitions/Options"}});
        let get = json!({"parameters": [{"$ref": "#/parameters/body-1"}], "responses": {"200": {"schema": {"$ref": "#/definitions/Flunder"}}}});
        let document = json!({
            "swagger": "2.0",
            "paths": {"/apis/w/v1/flunders": {"get": get}, "/apis/w/v2/flunders": {}, "/version/": {}},
            "parameters": {"body-1": body},
            "definitions": {"Flunder": {"properties": {"metadata": {"$ref": "#/definitions/Meta"}}}, "Meta": {}, "Options": {}, "Other": {}},
        });
        let specification = Specification::new(document, "/apis/w/v1/");
        let (definitions, paths) = specification.parts(&mut BTreeSet::from(["Meta".into()]));
        assert_eq!(definitions.keys().collect::<Vec<_>>(), ["Flunder", "Options"]);
        paths.for_each(|path, operations| {
            assert_eq!((path, &operations["get"]["parameters"][0]), ("/apis/w/v1/flunders", &body));
        });
        assert_eq!(paths.keys().count(), 1);
    }
}
