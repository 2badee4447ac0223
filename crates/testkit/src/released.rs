//! Compares an interface with the list that the last release has recorded in `tests/released/lists`.
//!
//! A list starts with `# RELEASE`, and each further line is `NAME` or `NAME: PROPERTY, PROPERTY`. A build may add names
//! and properties. It may drop one only if the changelog has an upgrade step for that name.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::Value;

type List<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// A released name that is gone, or that has lost a property.
#[derive(Debug, PartialEq, Eq)]
pub struct Break {
    name: String,
    description: String,
}

impl fmt::Display for Break {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}

/// Checks the current lines of an interface. With `TRIREME_RECORD_RELEASE` set, also records them.
///
/// # Errors
/// Names each released line that no longer holds, and that has no upgrade step.
pub fn check(list: &str, current: &[String]) -> anyhow::Result<()> {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let path = repository.join(format!("tests/released/lists/{list}.txt"));
    let recorded = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let changelog = fs::read_to_string(repository.join("CHANGELOG.md")).context("CHANGELOG.md")?;

    compare(&recorded, current, &changelog).with_context(|| format!("{list}.txt"))?;

    if std::env::var_os("TRIREME_RECORD_RELEASE").is_some() {
        let current = parse(current.iter().map(String::as_str));
        let lines: String = current.iter().map(|(name, properties)| line(name, properties) + "\n").collect();
        let text = format!("# {}\n{lines}", env!("CARGO_PKG_VERSION"));
        fs::write(&path, text).with_context(|| path.display().to_string())?;
    }
    Ok(())
}

fn compare(recorded: &str, current: &[String], changelog: &str) -> anyhow::Result<()> {
    let (header, released) = recorded.split_once('\n').context("the list is empty")?;
    let release = header.strip_prefix("# ").context("the list does not start with its release")?;
    ensure!(!released.is_empty(), "the list is empty");

    let heading = format!("### Upgrading from {release}");
    let announced = announced_names(changelog, &heading);
    let mut unannounced = breaks(released, current);
    unannounced.retain(|found| !announced.contains(found.name.as_str()));

    let descriptions = Vec::from_iter(unannounced.iter().map(Break::to_string));
    ensure!(
        unannounced.is_empty(),
        "undo these changes, or name each in backticks in the table under `{heading}` in CHANGELOG.md:\n{}",
        descriptions.join("\n")
    );
    Ok(())
}

/// The names in backticks in the first column of the table under `heading`. A row without a step does not count.
fn announced_names<'a>(changelog: &'a str, heading: &str) -> BTreeSet<&'a str> {
    let section = changelog.lines().skip_while(|line| *line != heading).skip(1);
    let mut names = BTreeSet::new();
    for row in section.take_while(|line| !line.starts_with('#')) {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        if let ["", change, step, ""] = cells[..]
            && !step.is_empty()
        {
            names.extend(change.split('`').skip(1).step_by(2));
        }
    }
    names
}

/// The released lines that the current lines do not cover.
#[must_use]
pub fn breaks(released: &str, current: &[String]) -> Vec<Break> {
    let current = parse(current.iter().map(String::as_str));
    let mut found = Vec::new();
    for (name, properties) in parse(released.lines()) {
        let description = match current.get(name) {
            None => format!("{name} is gone"),
            Some(now) if properties.is_subset(now) => continue,
            Some(now) => format!("{} is now {}", line(name, &properties), line(name, now)),
        };
        found.push(Break { name: name.to_owned(), description });
    }
    found
}

/// A line for each key of a JSON document that is not null, with the type of its value.
#[must_use]
pub fn json_keys(path: &str, value: &Value) -> Vec<String> {
    let (kind, children) = match value {
        Value::Null => return Vec::new(),
        Value::Bool(_) => ("boolean", Vec::new()),
        Value::Number(_) => ("number", Vec::new()),
        Value::String(_) => ("string", Vec::new()),
        Value::Array(items) => ("array", items.iter().flat_map(|item| json_keys(&format!("{path}[]"), item)).collect()),
        Value::Object(map) => {
            ("object", map.iter().flat_map(|(key, value)| json_keys(&format!("{path}.{key}"), value)).collect())
        }
    };
    [vec![format!("{path}: {kind}")], children].concat()
}

fn parse<'a>(lines: impl Iterator<Item = &'a str>) -> List<'a> {
    let mut list = List::new();
    for line in lines {
        let (name, properties) = line.split_once(": ").unwrap_or((line, ""));
        list.entry(name).or_default().extend(properties.split(", ").filter(|property| !property.is_empty()));
    }
    list
}

fn line(name: &str, properties: &BTreeSet<&str>) -> String {
    let properties: Vec<_> = properties.iter().copied().collect();
    if properties.is_empty() { name.to_owned() } else { format!("{name}: {}", properties.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORDED: &str = "# 1.0.0\nx --old: value\nx --port: default [1]\n";

    fn passes(current: &[&str], changelog: &str) -> bool {
        compare(RECORDED, &Vec::from_iter(current.iter().map(ToString::to_string)), changelog).is_ok()
    }

    #[test]
    fn a_removal_needs_its_name_and_a_step_for_the_last_release() {
        let current = ["x --port: default [1]"];
        assert!(passes(&current, "### Upgrading from 1.0.0\n\n| `x --old` is gone. | Use `--new`. |\n"));

        for changelog in [
            "",
            "### Upgrading from 1.0.0\n\n| `x --old` is gone. | |\n",
            "### Upgrading from 1.0.0\n\n| `x --older` is gone. | Use `x --old`. |\n",
            "### Upgrading from 1.0.0\n\n`x --old` is gone.\n",
            "### Upgrading from 1.0.0\n\n## 1.0.0\n\n| `x --old` is gone. | Use `--new`. |\n",
            "### Upgrading from 0.9.0\n\n| `x --old` is gone. | Use `--new`. |\n",
        ] {
            assert!(!passes(&current, changelog), "{changelog}");
        }
    }

    #[test]
    fn a_step_covers_only_its_own_name() {
        let changelog = "### Upgrading from 1.0.0\n\n| `x --old` is gone. | Use `--new`. |\n";
        assert!(!passes(&["x --port: default [2]"], changelog));
    }

    #[test]
    fn an_addition_needs_no_step() {
        assert!(passes(&["x --old: value, repeated", "x --new", "x --port: default [1]"], ""));
    }
}
