//! Tests which modules may import which.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use regex::Regex;

/// A module imports only those of its own and of earlier top-level modules.
const LAYERS: [&str; 11] =
    ["version", "rootless", "ui", "up", "backup", "cluster", "machines", "inspect", "dev", "mcp", "kind"];

fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The paths of a `use` tree.
fn expand(tree: &str) -> Vec<String> {
    let Some(close) = tree.find('}') else { return vec![tree.to_owned()] };
    let open = tree[..close].rfind('{').unwrap();
    let start = tree[..open].rfind(['{', ',']).map_or(0, |index| index + 1);
    let prefix = &tree[start..open];
    let items = Vec::from_iter(tree[open + 1..close].split_terminator(',').map(|item| format!("{prefix}{item}")));
    let flat = format!("{}{}{}", &tree[..start], items.join(","), &tree[close + 1..]);
    if flat.contains('{') { expand(&flat) } else { flat.split(',').map(str::to_owned).collect() }
}

/// The absolute paths in this crate that the source of `module` names outside its tests.
fn references(module: &[&str], source: &str) -> BTreeSet<String> {
    let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let pattern = Regex::new(r"use ((?:crate|super)::[^;]+);|\b((?:crate|super)::[\w:]+)").unwrap();
    let trees = pattern.captures_iter(source).map(|found| found.get(1).or(found.get(2)).unwrap().as_str());
    let resolve = |path: String| {
        let depth = path.matches("super::").count();
        let base = if depth == 0 { &[] } else { &module[..module.len() - depth] };
        [base, &[path.trim_start_matches("crate::").trim_start_matches("super::")]].concat().join("::") + "::"
    };
    trees.flat_map(|tree| expand(&tree.replace(char::is_whitespace, ""))).map(resolve).collect()
}

#[test]
fn nested_and_relative_imports_are_resolved() {
    let found = references(&["a", "b"], "use crate::{c::{self, d},\n e,};\nfn f() { super::g::h() }");
    assert_eq!(Vec::from_iter(found), ["a::g::h::", "c::d::", "c::self::", "e::"]);
}

#[test]
fn no_module_imports_a_command_or_a_later_layer() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let dispatch = Regex::new(r"(\w+::\w+::)run\(").unwrap();
    let commands = Vec::from_iter(dispatch.captures_iter(include_str!("main.rs")).map(|found| found[1].to_owned()));
    assert!(commands.len() > 25, "{commands:?}");
    let layer = |path: &str| LAYERS.iter().position(|layer| path.split("::").next() == Some(layer));
    let mut violations = Vec::new();
    for file in files(&root).iter().filter(|file| file.extension().is_some_and(|it| it == "rs")) {
        let path = file.strip_prefix(&root).unwrap().with_extension("");
        let module = Vec::from_iter(path.iter().map(|name| name.to_str().unwrap()).filter(|name| *name != "mod"));
        let own = module.join("::") + "::";
        if matches!(module[..], ["main" | "services" | "layers"]) {
            continue;
        }
        assert!(layer(&own).is_some(), "{own} is in no layer");
        for used in references(&module, &fs::read_to_string(file).unwrap()) {
            let is_other_command =
                commands.iter().any(|command| used.starts_with(command) && !own.starts_with(command));
            if is_other_command || layer(&used) > layer(&own) {
                violations.push(format!("{own} imports {used}"));
            }
        }
    }
    assert_eq!(violations, [""; 0]);
}
