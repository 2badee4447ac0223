//! Generates the specification's JSON Schema and reference page, and checks the committed ones against them.
//!
//! The types derive their schemas only in tests, so the binary does not contain them.

use std::{
    fs,
    path::{Path, PathBuf},
};

use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use crate::Spec;

const INTRODUCTION: &str = "\
# Cluster specification

<!-- Generated from crates/cluster by `cargo xtask reference`. Do not edit. -->

The specification describes a cluster in one YAML or JSON file, which [`trireme up --config FILE`](../start/up.md) applies.
Only `version` is required. Relative paths are relative to the file. A section or a list that has no entries, for example
because they are commented out, has its defaults. The file may contain `---` and empty documents, but only one document with
content. An unknown, repeated or invalid field is an error that names the field and its line.

Editors that use the YAML language server complete and check the file against its [JSON Schema](cluster.schema.json).
The comment in the first line gives the path of the schema, relative to the file.

```yaml
# yaml-language-server: $schema=docs/reference/cluster.schema.json
version: 1
nodes: 3
controllers: 2
network:
  proxyMode: iptables
set:
  - kubelet.max-pods=50
```

The schema checks names, types and numeric limits. `trireme up` also checks the form of addresses, and the rules that involve
several fields.
";

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs")
}

fn schema() -> Value {
    let mut settings = SchemaSettings::draft07();
    settings.inline_subschemas = true;
    settings.into_generator().into_root_schema_for::<Spec>().to_value()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn alternatives(schema: &Value) -> impl Iterator<Item = &Value> {
    items(&schema["oneOf"]).chain(items(&schema["anyOf"]))
}

fn types(schema: &Value) -> impl Iterator<Item = &str> {
    items(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str)
}

fn code(value: &Value) -> String {
    format!("`{}`", value.as_str().map_or_else(|| value.to_string(), str::to_owned))
}

/// The values of an enumeration, without null.
fn allowed_values(schema: &Value) -> Vec<String> {
    let own = items(&schema["enum"]).chain(schema.get("const")).filter(|value| !value.is_null()).map(code);
    own.chain(alternatives(schema).flat_map(allowed_values)).collect()
}

fn type_name(schema: &Value) -> String {
    let values = allowed_values(schema);
    match types(schema).next() {
        _ if !values.is_empty() => values.join(", "),
        Some("array") => format!("list of {}", type_name(&schema["items"])),
        Some("integer") => format!("{} to {}", schema["minimum"], schema["maximum"]),
        name => name.unwrap().to_owned(),
    }
}

fn description(schema: &Value) -> String {
    schema["description"].as_str().expect("every field has a doc comment").replace('\n', " ")
}

/// A table of the object's fields, and then a section for each nested object.
fn render(prefix: &str, schema: &Value) -> String {
    let mut table = "\n| Field | Values | Default | Meaning |\n|---|---|---|---|\n".to_owned();
    let mut sections = String::new();
    for (name, field) in schema["properties"].as_object().unwrap() {
        let path = format!("{prefix}{name}");
        if field.get("properties").is_some() {
            sections += &format!("\n## `{path}`\n\n{}\n{}", description(field), render(&format!("{path}."), field));
            continue;
        }
        let is_required = items(&schema["required"]).any(|required| required == name);
        let default = if is_required { Some("required".to_owned()) } else { field.get("default").map(code) };
        let default = default.unwrap_or_default();
        table += &format!("| `{path}` | {} | {default} | {} |\n", type_name(field), description(field));
    }
    table + &sections
}

fn has_type(value: &Value, name: &str) -> bool {
    match name {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        _ => panic!("the type {name} is not implemented"),
    }
}

/// Validates a value by JSON Schema's rules. It panics on a keyword that it does not implement.
fn is_valid(schema: &Value, value: &Value) -> bool {
    let fields = || value.as_object().into_iter().flatten();
    schema.as_object().unwrap().iter().all(|(keyword, rule)| match keyword.as_str() {
        "$schema" | "title" | "description" | "default" | "format" => true,
        "type" => types(schema).any(|name| has_type(value, name)),
        "const" => rule == value,
        "enum" => items(rule).any(|allowed| allowed == value),
        "minimum" => !value.is_number() || value.as_f64() >= rule.as_f64(),
        "maximum" => !value.is_number() || value.as_f64() <= rule.as_f64(),
        "anyOf" => items(rule).any(|schema| is_valid(schema, value)),
        "oneOf" => items(rule).filter(|schema| is_valid(schema, value)).count() == 1,
        "items" => items(value).all(|item| is_valid(rule, item)),
        "required" => items(rule).all(|name| value.get(name.as_str().unwrap()).is_some()),
        "properties" => fields().all(|(name, field)| rule.get(name).is_none_or(|schema| is_valid(schema, field))),
        "additionalProperties" if *rule == false => fields().all(|(name, _)| schema["properties"].get(name).is_some()),
        _ => panic!("the keyword {keyword} is not implemented"),
    })
}

/// The YAML blocks with a top-level `version: 1` in the pages below a directory.
fn examples(path: &Path) -> Vec<String> {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().flat_map(|entry| examples(&entry.unwrap().path())).collect();
    }
    if path.extension().is_none_or(|extension| extension != "md") {
        return Vec::new();
    }
    let page = fs::read_to_string(path).unwrap();
    let blocks = page.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.filter(|block| block.lines().any(|line| line.starts_with("version: 1"))).map(str::to_owned).collect()
}

#[test]
fn the_reference_is_current() {
    let schema = schema();
    let page = format!("{INTRODUCTION}\n## Top-level fields\n{}", render("", &schema));
    for (name, text) in [("cluster.schema.json", format!("{schema:#}\n")), ("specification.md", page)] {
        let path = docs().join("reference").join(name);
        if std::env::var_os("TRIREME_UPDATE_REFERENCE").is_some() {
            fs::write(&path, &text).unwrap();
        }
        let is_current = fs::read_to_string(&path).is_ok_and(|committed| committed == text);
        assert!(is_current, "docs/reference/{name} is stale; run `cargo xtask reference`");
    }
}

#[test]
fn the_schema_and_the_parser_accept_the_documented_examples() {
    let schema = schema();
    let examples = examples(&docs());
    assert!(examples.len() >= 3, "the docs' examples were not found");
    for example in examples {
        let stored = Spec::parse(&example).and_then(|spec| spec.resolve(None)).expect(&example);
        assert!(is_valid(&schema, &serde_saphyr::from_str(&example).unwrap()), "{example}");
        assert!(is_valid(&schema, &json!(stored)), "{stored:?}");
    }
}

#[test]
fn the_schema_and_the_parser_reject_the_same_mistakes() {
    let schema = schema();
    for mistake in [
        json!({"nodes": 2}),
        json!({"version": 2}),
        json!({"version": 1, "node": 2}),
        json!({"version": 1, "network": {"podCidr": "10.0.0.0/16"}}),
        json!({"version": 1, "network": {"ipFamily": "both"}}),
        json!({"version": 1, "nodes": 101}),
        json!({"version": 1, "controllers": 0}),
        json!({"version": 1, "controllers": 17}),
        json!({"version": 1, "storeMembers": 2}),
        json!({"version": 1, "registry": 80}),
        json!({"version": 1, "components": {"disable": ["kubelet"]}}),
    ] {
        assert!(!is_valid(&schema, &mistake), "{mistake}");
        assert!(Spec::parse(&mistake.to_string()).and_then(|spec| spec.resolve(None)).is_err(), "{mistake}");
    }
}

/// The path and the schema of every field, section and list item.
fn all_fields(path: &str, schema: &Value) -> Vec<(String, Value)> {
    let fields = schema["properties"].as_object().into_iter().flatten();
    let fields = fields.map(|(name, field)| (format!("{path}.{name}").trim_start_matches('.').to_owned(), field));
    let item = schema.get("items").map(|item| (format!("{path}[0]"), item));
    let with_descendants = |(path, schema): (String, &Value)| {
        let descendants = all_fields(&path, schema);
        [(path, schema.clone())].into_iter().chain(descendants)
    };
    fields.chain(item).flat_map(with_descendants).collect()
}

/// A specification that has this value on its last line.
fn file_with(path: &str, value: &str) -> String {
    let keys = path.trim_end_matches("[0]").split('.').enumerate();
    let keys = String::from_iter(keys.map(|(depth, key)| format!("\n{}{key}:", "  ".repeat(depth))));
    let version = if path == "version" { "" } else { "version: 1" };
    let dash = if path.ends_with("[0]") { "\n    -" } else { "" };
    format!("{version}{keys}{dash} {value}\n")
}

#[test]
fn a_wrong_value_of_any_field_is_reported_by_line_and_path() {
    const PARSER_WORDS: &str =
        "mapping sequence scalar struct enum variant option unit invalid type u8 u16 u32 i64 column";
    let fields = all_fields("", &schema());
    assert!(fields.iter().any(|(path, _)| path == "components.disable[0]"));
    for (path, schema) in fields {
        let mut rejected = 0;
        for text in ["s3cret", "[[s3cret]]", "{a=s3cret: s3cret}", "-7", "1.5", "99999999999999999999", "true", ""] {
            let file = file_with(&path, text);
            let Err(error) = Spec::parse(&file).map_err(|error| format!("{error:#}")) else {
                // A string needs no quotes, and a section or a list needs no value.
                let accepts = |value| is_valid(&schema, &value);
                let is_empty = text.is_empty() && (accepts(json!([])) || accepts(json!({})));
                let is_valid_value = serde_saphyr::from_str(text).is_ok_and(accepts);
                assert!(is_empty || is_valid_value || accepts(json!(text)), "{file}");
                continue;
            };
            if file == "\nversion: \n" {
                assert_eq!(error, "the specification needs `version: 1`");
                continue;
            }
            rejected += 1;
            let is_parser_word = |word| PARSER_WORDS.split(' ').any(|parser_word| parser_word == word);
            assert!(!error.split(|c: char| !c.is_alphanumeric()).any(is_parser_word), "{file}{error}");
            assert!(error.starts_with(&format!("line {}: ", file.lines().count())), "{file}{error}");
            assert!(error.contains(&path) && error.contains("expected") && !error.contains("s3cret"), "{file}{error}");
        }
        assert!(rejected >= 2, "{path}");
    }
}
