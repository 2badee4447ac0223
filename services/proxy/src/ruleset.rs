//! An nftables table's contents, and the scripts that write them in full or as a difference.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// The part of the table that depends on Services; the rest is fixed when the proxy starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ruleset {
    /// Rules by chain.
    pub(crate) chains: BTreeMap<String, Vec<String>>,
    /// Sets that traffic populates (session affinity), with their definitions.
    pub(crate) dynamic_sets: BTreeMap<String, String>,
    /// Elements by set or map: key, and value if it is a map.
    pub(crate) elements: BTreeMap<&'static str, BTreeMap<String, String>>,
}

impl Ruleset {
    /// Puts an element into a map.
    pub(crate) fn add_map_element(&mut self, map: &'static str, key: String, verdict: impl Into<String>) {
        self.elements.entry(map).or_default().insert(key, verdict.into());
    }

    /// Puts an element into a set.
    pub(crate) fn add_set_element(&mut self, set: &'static str, key: String) {
        self.elements.entry(set).or_default().insert(key, String::new());
    }

    /// Adds a chain.
    pub(crate) fn add_chain(&mut self, name: &str, rules: Vec<String>) {
        self.chains.insert(name.to_owned(), rules);
    }
}

/// A script that replaces the table with `base` and `desired` atomically. `table` includes the family.
pub(crate) fn rewrite_script(table: &str, base: &[String], desired: &Ruleset) -> String {
    // Add the table first, since deleting a missing table would fail.
    let mut script = format!("add table {table}\ndelete table {table}\nadd table {table}\n");
    for command in base {
        let _ = writeln!(script, "{command}");
    }
    script += &update_script(table, &Ruleset::default(), desired);
    script
}

/// A script that turns `current` into `desired`; empty if they are equal.
pub(crate) fn update_script(table: &str, current: &Ruleset, desired: &Ruleset) -> String {
    let mut script = String::new();
    for (name, definition) in desired.dynamic_sets.iter().filter(|(name, _)| !current.dynamic_sets.contains_key(*name))
    {
        let _ = writeln!(script, "add set {table} {name} {definition}");
    }
    // Chains must exist before rules can jump to them.
    let changed: Vec<_> =
        desired.chains.iter().filter(|(name, rules)| current.chains.get(*name) != Some(rules)).collect();
    for (name, _) in &changed {
        let command = if current.chains.contains_key(*name) { "flush" } else { "add" };
        let _ = writeln!(script, "{command} chain {table} {name}");
    }
    for (name, rules) in &changed {
        for rule in *rules {
            let _ = writeln!(script, "add rule {table} {name} {rule}");
        }
    }
    let set_names: BTreeSet<_> = current.elements.keys().chain(desired.elements.keys()).collect();
    let empty = BTreeMap::new();
    for set_name in set_names {
        let old = current.elements.get(set_name).unwrap_or(&empty);
        let new = desired.elements.get(set_name).unwrap_or(&empty);
        let removed = old.iter().filter(|(key, verdict)| new.get(*key) != Some(verdict));
        write_elements(&mut script, "delete", table, set_name, removed);
        let added = new.iter().filter(|(key, verdict)| old.get(*key) != Some(verdict));
        write_elements(&mut script, "add", table, set_name, added);
    }
    // Obsolete chains may still refer to each other, so all are flushed before any is deleted.
    let obsolete: Vec<_> = current.chains.keys().filter(|name| !desired.chains.contains_key(*name)).collect();
    for name in &obsolete {
        let _ = writeln!(script, "flush chain {table} {name}");
    }
    for name in &obsolete {
        let _ = writeln!(script, "delete chain {table} {name}");
    }
    for name in current.dynamic_sets.keys().filter(|name| !desired.dynamic_sets.contains_key(*name)) {
        let _ = writeln!(script, "delete set {table} {name}");
    }
    script
}

fn write_elements<'a>(
    script: &mut String,
    command: &str,
    table: &str,
    set_name: &str,
    elements: impl Iterator<Item = (&'a String, &'a String)>,
) {
    let list: Vec<String> = elements
        .map(|(key, verdict)| match (command, verdict.as_str()) {
            ("add", verdict) if !verdict.is_empty() => format!("{key} : {verdict}"),
            _ => key.clone(),
        })
        .collect();
    if !list.is_empty() {
        let _ = writeln!(script, "{command} element {table} {set_name} {{ {} }}", list.join(", "));
    }
}
