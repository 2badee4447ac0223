//! Finds the public paths of items in rustdoc's JSON.

use std::collections::{BTreeMap, HashMap};

use serde_json::Value;

/// Where other crates export their items; see the file's header.
const FOREIGN_MODULES: &str = include_str!("foreign_modules.txt");

/// Crates that export their items from top-level modules.
const MODULAR_CRATES: [&str; 3] = ["std", "tokio", "tokio_util"];

/// One crate's documentation.
pub(super) struct Crate<'a> {
    json: &'a Value,
    pub(super) name: &'a str,
    /// The names that each public module exports.
    pub(super) modules: BTreeMap<String, Vec<String>>,
    /// The best path of each item that the crate defines, by ID: not hidden, and short.
    paths: HashMap<String, (bool, usize, String)>,
}

pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The name and content of an enum variant, as serde encodes it.
pub(super) fn variant(value: &Value) -> (&str, &Value) {
    let entry = value.as_object().and_then(|map| map.iter().next());
    entry.map_or((text(value), &Value::Null), |(name, content)| (name.as_str(), content))
}

pub(super) fn has_attribute(item: &Value, attribute: &str) -> bool {
    list(&item["attrs"]).any(|found| found == attribute || found["other"] == attribute)
}

/// An item's name as it is written in code.
pub(super) fn identifier(name: &Value) -> String {
    let is_keyword =
        matches!(text(name), "continue" | "do" | "gen" | "in" | "loop" | "match" | "move" | "ref" | "type");
    format!("{}{}", if is_keyword { "r#" } else { "" }, text(name))
}

impl<'a> Crate<'a> {
    pub(super) fn new(json: &'a Value) -> Self {
        let root = &json["index"][json["root"].to_string()];
        let mut this = Self { json, name: text(&root["name"]), modules: BTreeMap::new(), paths: HashMap::new() };
        this.walk(root, text(&root["name"]), false);
        this
    }

    pub(super) fn item(&self, id: &Value) -> &'a Value {
        &self.json["index"][id.to_string()]
    }

    /// The items that the crate defines and exports, sorted by their best path.
    pub(super) fn items(&self) -> BTreeMap<(&str, &str), &'a Value> {
        let items = self.paths.iter().map(|(id, (.., path))| (path.as_str(), &self.json["index"][id]));
        items.map(|(path, item)| ((path, variant(&item["inner"]).0), item)).collect()
    }

    /// Maps the definition of each exported item to its best path.
    pub(super) fn definitions(&self) -> impl Iterator<Item = (String, String)> {
        self.paths.iter().map(|(id, (.., path))| (self.definition(id).join("::"), path.clone()))
    }

    /// A path by which another crate can name the item, if there is one.
    pub(super) fn public_path(&self, id: &Value, definitions: &HashMap<String, String>) -> Option<String> {
        let mut segments = self.definition(&id.to_string());
        match *segments.first()? {
            name if name.starts_with("trireme_") => return definitions.get(&segments.join("::")).cloned(),
            "core" | "alloc" => segments[0] = "std",
            _ => {}
        }
        let (path, name) = (segments.join("::"), segments.pop()?);
        let mut rules = FOREIGN_MODULES.lines().filter_map(|line| line.split_once(' '));
        let module = match rules.find(|(prefix, _)| path.starts_with(prefix)) {
            Some((_, "-")) => return None,
            Some((_, module)) => module.to_owned(),
            // `k8s_openapi::VERSION::api::core::v1::pod::Pod`
            None if path.starts_with("k8s_openapi::v1_") => {
                format!("k8s_openapi::{}", segments.get(2..segments.len() - 1)?.join("::"))
            }
            None if MODULAR_CRATES.contains(segments.first()?) => segments.get(..2)?.join("::"),
            None => (*segments.first()?).to_owned(),
        };
        Some(format!("{module}::{name}"))
    }

    fn definition(&self, id: &str) -> Vec<&'a str> {
        list(&self.json["paths"][id]["path"]).map(text).collect()
    }

    fn walk(&mut self, module: &'a Value, path: &str, is_hidden: bool) {
        for id in list(&module["inner"]["module"]["items"]) {
            let entry = self.item(id);
            let import = &entry["inner"]["use"];
            let (name, item) =
                if import.is_null() { (&entry["name"], entry) } else { (&import["name"], self.item(&import["id"])) };
            let is_hidden = is_hidden || has_attribute(entry, "#[doc(hidden)]");
            if import["is_glob"] == true {
                self.walk(item, path, is_hidden);
            } else if entry["visibility"] == "public" && name != "_" {
                let item_path = format!("{path}::{}", identifier(name));
                self.modules.entry(path.to_owned()).or_default().push(identifier(name));
                if item["inner"]["module"].is_object() {
                    self.walk(item, &item_path, is_hidden);
                } else if item["crate_id"] == 0 {
                    let found = (is_hidden, item_path.matches("::").count(), item_path);
                    let best = self.paths.entry(item["id"].to_string()).or_insert_with(|| found.clone());
                    *best = found.min(best.clone());
                }
            }
        }
    }
}
