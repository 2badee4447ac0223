//! Warns about removed volume types and overlapping paths.

use trireme_machinery::go;

use super::add_warning;
use crate::check::JsonField;

/// Deprecated volume types.
const DEPRECATED_TYPES: [(&str, &str); 9] = [
    ("photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("storageos", "deprecated in v1.22, non-functional in v1.25+"),
    ("quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

/// Warns about deprecated volume types.
pub(super) fn check_deprecated_types(spec: &JsonField<'_>, warnings: &mut Vec<String>) {
    for volume in spec.list("volumes") {
        for (key, message) in DEPRECATED_TYPES.iter().filter(|(key, _)| volume.has(key)) {
            // Upstream reports this one under its Go field name.
            let key = if *key == "storageos" { "storageOS" } else { key };
            add_warning(warnings, &volume.path.child(key), message);
        }
    }
}

/// A file's path, and its source if known.
#[derive(Clone)]
struct File {
    path: String,
    source: String,
}

impl File {
    fn new(path: &str, source: &str) -> Self {
        Self { path: path.trim_end_matches('/').to_owned(), source: source.to_owned() }
    }

    fn display(&self) -> String {
        let path = go::quote(&self.path);
        if self.source.is_empty() { path } else { format!("{path} ({})", self.source) }
    }

    /// Whether the paths are equal or one contains the other.
    fn overlaps(&self, other: &Self) -> bool {
        let contains = |outer: &str, inner: &str| {
            inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        !self.path.is_empty()
            && !other.path.is_empty()
            && (contains(&self.path, &other.path) || contains(&other.path, &self.path))
    }
}

/// Warns about overlapping files.
pub(super) fn check_overlapping_paths(spec: &JsonField<'_>, warnings: &mut Vec<String>) {
    for volume in spec.list("volumes") {
        let name = go::quote(volume.str("name"));
        let mut report = |label: &str, files: &[File]| {
            for (i, file) in files.iter().enumerate() {
                for other in files[..i].iter().filter(|other| file.overlaps(other)) {
                    let (file, other) = (file.display(), other.display());
                    warnings.push(format!("volume {name} ({label}): overlapping paths: {file} with {other}"));
                }
            }
        };
        if let Some(config_map) = volume.get_opt("configMap") {
            report(&format!("ConfigMap {}", go::quote(config_map.str("name"))), &item_files(&config_map, ""));
        }
        if let Some(secret) = volume.get_opt("secret") {
            report(&format!("Secret {}", go::quote(secret.str("secretName"))), &item_files(&secret, ""));
        }
        report("DownwardAPI", &item_files(&volume.get("downwardAPI"), ""));
        let sources = volume.get("projected").list("sources");
        let files: Vec<File> = sources.iter().flat_map(projected_files).collect();
        report("Projected", &files);
        for _ in sources.iter().filter(|source| source.value.as_object().is_none_or(serde_json::Map::is_empty)) {
            warnings.push(format!("volume {name} (Projected) has no sources provided"));
        }
    }
}

fn item_files(parent: &JsonField<'_>, source: &str) -> Vec<File> {
    parent.list("items").iter().map(|item| File::new(item.str("path"), source)).collect()
}

/// The files of one source of a projected volume.
fn projected_files(source: &JsonField<'_>) -> Vec<File> {
    if let Some(config_map) = source.get_opt("configMap").filter(|config_map| config_map.has("items")) {
        return item_files(&config_map, &format!("ConfigMap {}", go::quote(config_map.str("name"))));
    }
    if let Some(secret) = source.get_opt("secret").filter(|secret| secret.has("items")) {
        return item_files(&secret, &format!("Secret {}", go::quote(secret.str("name"))));
    }
    if let Some(downward_api) = source.get_opt("downwardAPI").filter(|downward_api| downward_api.has("items")) {
        return item_files(&downward_api, "DownwardAPI");
    }
    if let Some(token) = source.get_opt("serviceAccountToken") {
        return vec![File::new(token.str("path"), "ServiceAccountToken")];
    }
    if let Some(bundle) = source.get_opt("clusterTrustBundle") {
        let name = bundle.get_opt("name").map_or(bundle.str("signerName"), |name| name.text());
        return vec![File::new(bundle.str("path"), &format!("ClusterTrustBundle {}", go::quote(name)))];
    }
    let certificate = source.get("podCertificate");
    let parts = [
        ("certificateChainPath", "PodCertificate chain"),
        ("keyPath", "PodCertificate key"),
        ("credentialBundlePath", "PodCertificate credential bundle"),
    ];
    let present = parts.iter().filter(|(key, _)| !certificate.str(key).is_empty());
    present.map(|(key, label)| File::new(certificate.str(key), label)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn warns_about_overlapping_paths() {
        let pod = json!({"spec": {"volumes": [
            {"name": "a", "configMap": {"name": "m", "items": [{"path": "x"}, {"path": "x/y"}, {"path": "xy"}]}},
            {"name": "b", "projected": {"sources": [
                {"serviceAccountToken": {"path": "t"}},
                {"secret": {"name": "s", "items": [{"path": "t/"}]}},
                {},
            ]}},
            {"name": "c", "rbd": {}},
        ]}});
        let mut warnings = Vec::new();
        check_deprecated_types(&JsonField::field(&pod, "spec"), &mut warnings);
        check_overlapping_paths(&JsonField::field(&pod, "spec"), &mut warnings);
        assert_eq!(
            warnings,
            [
                "spec.volumes[2].rbd: deprecated in v1.28, non-functional in v1.31+",
                "volume \"a\" (ConfigMap \"m\"): overlapping paths: \"x/y\" with \"x\"",
                "volume \"b\" (Projected): overlapping paths: \"t\" (Secret \"s\") with \"t\" (ServiceAccountToken)",
                "volume \"b\" (Projected) has no sources provided",
            ]
        );
    }
}
