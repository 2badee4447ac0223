//! `--manifests`: the user's directory of manifests.

use std::{fs, path::Path};

use anyhow::Context as _;
use serde_json::Value;

use crate::up::apply;

/// Reads the directory's objects, with those that others depend on first.
pub(super) fn load(directory: &Path) -> anyhow::Result<Vec<Value>> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let entries = entries.with_context(|| format!("cannot read the directory {}", directory.display()))?;
    let mut files = Vec::from_iter(entries.iter().map(fs::DirEntry::path).filter(|path| is_manifest(path)));
    files.sort();
    let mut objects = Vec::new();
    for file in files {
        objects.extend(apply::read(&file)?);
    }
    objects.sort_by_key(stage);
    Ok(objects)
}

/// Hidden files are skipped, since editors keep their locks there.
fn is_manifest(path: &Path) -> bool {
    path.extension().is_some_and(|extension| ["yaml", "yml", "json"].iter().any(|known| extension == *known))
        && !path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
        && !path.is_dir()
}

fn stage(object: &Value) -> u8 {
    match object["kind"].as_str() {
        Some("Namespace" | "CustomResourceDefinition") => 0,
        // Admission rejects a Pod without them.
        Some("ServiceAccount" | "PriorityClass" | "RuntimeClass") => 1,
        // Their servers are not running yet, so they would reject the other objects.
        Some("MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration") => 3,
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_follow_their_dependencies_and_otherwise_the_file_names() {
        let directory = tempfile::tempdir().unwrap();
        assert!(load(directory.path()).unwrap().is_empty());
        for (file, kind) in [
            ("a.yaml", "ValidatingWebhookConfiguration"),
            ("c.yml", "Widget"),
            ("b.json", "Pod"),
            ("d.yaml", "ServiceAccount"),
            ("e.yaml", "CustomResourceDefinition"),
            (".f.yaml", "Hidden"),
            ("README.md", "Text"),
        ] {
            fs::write(directory.path().join(file), format!("{{kind: {kind}, metadata: {{name: a}}}}")).unwrap();
        }
        let kinds = Vec::from_iter(load(directory.path()).unwrap().iter().map(|object| object["kind"].clone()));
        assert_eq!(
            kinds,
            ["CustomResourceDefinition", "ServiceAccount", "Pod", "Widget", "ValidatingWebhookConfiguration"]
        );
    }

    #[test]
    fn errors_name_the_directory_or_file() {
        let directory = tempfile::tempdir().unwrap();
        let error = |path: &Path| format!("{:#}", load(path).unwrap_err());
        assert!(error(&directory.path().join("absent")).contains("absent"));
        fs::write(directory.path().join("broken.yaml"), "[").unwrap();
        assert!(error(directory.path()).contains("broken.yaml"));
    }
}
