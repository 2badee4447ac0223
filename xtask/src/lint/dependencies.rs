//! Finds declared dependencies that no code uses. They would be compiled, license-checked and updated needlessly.
//!
//! The check is textual: a dependency is used if a `.rs` file of its package has its name before `::`, or imports it. A
//! dependency that is needed for another reason must be named in a manifest comment that explains why.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};

use crate::paths;

/// Fails with a list of all unused dependencies.
pub(super) fn check() -> anyhow::Result<()> {
    let read = |path: PathBuf| fs::read_to_string(&path).with_context(|| path.display().to_string());
    let workspace = read(paths::root().join("Cargo.toml"))?;
    let mut found = Vec::new();
    let mut used = BTreeSet::new();
    for member in members(&workspace) {
        let directory = paths::root().join(member);
        let manifest = read(directory.join("Cargo.toml"))?;
        let mut code = String::new();
        collect_code(&directory, &mut code)?;
        found.extend(
            unreferenced(&manifest, &code).into_iter().map(|name| format!("{member}: no code references {name}")),
        );
        used.extend(declared(&manifest).map(str::to_owned));
    }
    let unused = declared(&workspace).filter(|name| !used.contains(*name));
    found.extend(unused.map(|name| format!("Cargo.toml: no package uses {name}")));
    if found.is_empty() { Ok(()) } else { bail!("unused dependencies:\n{}", found.join("\n")) }
}

/// The declared dependencies that neither the code nor a manifest comment mentions.
fn unreferenced<'a>(manifest: &'a str, code: &str) -> Vec<&'a str> {
    let explained =
        |name: &str| manifest.lines().any(|line| line.starts_with('#') && line.contains(&format!("`{name}`")));
    declared(manifest).filter(|name| !references(code, &name.replace('-', "_")) && !explained(name)).collect()
}

/// The keys of all dependency tables in a manifest.
fn declared(manifest: &str) -> impl Iterator<Item = &str> {
    let mut in_dependencies = false;
    manifest.lines().filter_map(move |line| {
        if line.starts_with('[') {
            in_dependencies = line.ends_with("dependencies]");
            return None;
        }
        let (key, _) = line.split_once('=').filter(|_| in_dependencies && !line.starts_with('#'))?;
        let key = key.trim();
        Some(key.strip_suffix(".workspace").unwrap_or(key))
    })
}

/// Whether the code references a crate: `NAME::`, `use NAME;` or `use NAME as`, and not as a module of something else.
fn references(code: &str, name: &str) -> bool {
    code.match_indices(name).any(|(at, _)| {
        let before = code[..at].chars().next_back();
        let after = &code[at + name.len()..];
        !before.is_some_and(|c| c.is_alphanumeric() || c == '_' || c == ':')
            && (after.starts_with("::")
                || (code[..at].ends_with("use ") && (after.starts_with(';') || after.starts_with(" as "))))
    })
}

/// The directories of the workspace's packages.
fn members(workspace: &str) -> impl Iterator<Item = &str> {
    let list = workspace.split_once("\nmembers = [").and_then(|(_, rest)| rest.split_once(']'));
    list.map_or("", |(list, _)| list).split('"').skip(1).step_by(2)
}

/// Appends the code under a directory, excluding comments and other packages.
fn collect_code(directory: &Path, code: &mut String) -> anyhow::Result<()> {
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let path = entry?.path();
        if path.is_dir() && !path.join("Cargo.toml").exists() && !path.ends_with("target") {
            collect_code(&path, code)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
            code.extend(text.lines().filter(|line| !line.trim_start().starts_with("//")).flat_map(|line| [line, "\n"]));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: &str = "[package]\nname = \"x\"\n\n[dependencies]\n# `k8s-openapi` is for kube.\nk8s-openapi.workspace = true\n\
        serde-saphyr.workspace = true\nurl = \"2\"\n\n[[test]]\npath = \"x\"\n\n[dev-dependencies]\nhex = { workspace = true }\n";

    #[test]
    fn finds_unreferenced_dependencies() {
        assert_eq!(declared(MANIFEST).collect::<Vec<_>>(), ["k8s-openapi", "serde-saphyr", "url", "hex"]);
        let used = "use url as links;\nlet x = serde_saphyr::from_str(hex::encode(y));\n";
        assert_eq!(unreferenced(MANIFEST, used), [""; 0]);
        let others = "use crate::{a, hex};\nself::hex::encode(my_url::parse(\"serde_saphyr\"));\n";
        assert_eq!(unreferenced(MANIFEST, others), ["serde-saphyr", "url", "hex"]);
    }

    #[test]
    fn parses_the_workspace_manifest() {
        let text = "[workspace]\nmembers = [\n    \"a\",\n    \"b/c\",\n]\ndefault-members = [\"a\"]\n\n\
            [workspace.dependencies]\n# --- x\na = \"1\"\nb-c = { x = [\"y\"] }\n\n[profile.dev]\nd = 1\n";
        assert_eq!(members(text).collect::<Vec<_>>(), ["a", "b/c"]);
        assert_eq!(declared(text).collect::<Vec<_>>(), ["a", "b-c"]);
    }
}
