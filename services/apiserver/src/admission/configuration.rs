//! Reads the plugins' settings from `--admission-control-config-file`.

use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

pub(super) use crate::document::from_value;
use crate::document::read;
use crate::error::Error;

const VERSIONS: [&str; 2] = ["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1alpha1"];
/// The top-level key of a legacy unversioned file, and the one plugin that such a file configures.
const UNVERSIONED: (&str, &str) = ("podNodeSelectorPluginConfig", "PodNodeSelector");

/// The file's contents, by plugin.
#[derive(Debug, Default)]
pub(super) struct Configuration {
    plugins: Vec<(String, Value)>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    #[serde(default)]
    path: String,
    configuration: Option<Value>,
}

// === impl Configuration ===

impl Configuration {
    /// Reads the file and the files that it references.
    pub(super) fn load(path: Option<&Path>) -> Result<Self, Error> {
        let Some(path) = path else { return Ok(Self::default()) };
        let invalid = |reason: String| Error::InvalidConfig { path: path.to_owned(), reason };
        let content = read(path)?;
        if content.get("apiVersion").is_none() && content.get(UNVERSIONED.0).is_some() {
            return Ok(Self { plugins: vec![(UNVERSIONED.1.to_owned(), content)] });
        }
        let mut plugins = Vec::new();
        for Entry { name, path: plugin_path, configuration } in entries(content).map_err(invalid)? {
            let configuration = match configuration {
                Some(configuration) => configuration,
                None if plugin_path.is_empty() => continue,
                None => read(&path.parent().unwrap_or(Path::new("")).join(plugin_path))?,
            };
            plugins.push((name, configuration));
        }
        Ok(Self { plugins })
    }

    /// A plugin's configuration.
    pub(super) fn get(&self, plugin: &str) -> Option<Value> {
        self.plugins.iter().find(|(name, _)| name == plugin).map(|(_, configuration)| configuration.clone())
    }
}

fn entries(content: Value) -> Result<Vec<Entry>, String> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct File {
        #[serde(default)]
        plugins: Vec<Entry>,
    }
    let version = content["apiVersion"].as_str().unwrap_or_default().to_owned();
    let version = VERSIONS.into_iter().find(|known| *known == version).unwrap_or(VERSIONS[0]);
    from_value::<File>(content, version, "AdmissionConfiguration").map(|file| file.plugins)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn load(text: &str) -> Result<Configuration, String> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("own.yaml"), "a: 1\n").unwrap();
        let path = dir.path().join("admission.yaml");
        std::fs::write(&path, text).unwrap();
        Configuration::load(Some(&path)).map_err(|error| error.to_string())
    }

    #[test]
    fn reads_inline_and_referenced_configuration() {
        let found = load(
            "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\nplugins:\n\
             - name: A\n  configuration: {b: 2}\n- name: B\n  path: own.yaml\n- name: C\n",
        )
        .unwrap();
        assert_eq!(
            (found.get("A"), found.get("B"), found.get("C")),
            (Some(json!({"b": 2})), Some(json!({"a": 1})), None)
        );
        let legacy = load("podNodeSelectorPluginConfig: {a: b=c}\n").unwrap();
        assert_eq!(legacy.get("PodNodeSelector"), Some(json!({"podNodeSelectorPluginConfig": {"a": "b=c"}})));
    }

    #[test]
    fn rejects_invalid_files() {
        for (text, reason) in [
            ("kind: AdmissionConfiguration\n", "apiVersion is null"),
            ("apiVersion: apiserver.config.k8s.io/v1\nkind: Pod\n", "kind is \"Pod\""),
            ("apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\nplugin: []\n", "unknown field"),
        ] {
            let rejected = load(text).unwrap_err();
            assert!(rejected.contains(reason), "{rejected}");
        }
    }
}
