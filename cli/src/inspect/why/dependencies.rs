//! Dependencies between manifests. A dry run creates nothing, so the API server does not find objects that an apply
//! would create.

use serde_json::Value;

/// Whether one of the manifests is a CustomResourceDefinition for the kind.
pub(super) fn defines_kind(manifests: &[Value], api_version: &str, kind: &str) -> bool {
    manifests.iter().any(|definition| {
        let spec = &definition["spec"];
        let mut versions =
            spec["versions"].as_array().into_iter().flatten().filter_map(|version| version["name"].as_str());
        let group = spec["group"].as_str().unwrap_or_default();
        definition["kind"] == "CustomResourceDefinition"
            && spec["names"]["kind"] == kind
            && versions.any(|version| api_version == format!("{group}/{version}"))
    })
}

/// Whether the rejection is about a missing object that one of the manifests creates: `namespaces "shop" not found`.
pub(super) fn creates_missing_object(manifests: &[Value], rejection: &str) -> bool {
    manifests.iter().any(|object| {
        let kind = object["kind"].as_str().unwrap_or_default().to_lowercase();
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let phrasings = [format!("\"{name}\" not found"), format!("with name {name} was found")];
        rejection.to_lowercase().contains(&kind) && phrasings.iter().any(|phrase| rejection.contains(phrase))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Error messages from Kubernetes 1.37.
    #[test]
    fn objects_created_by_the_file_are_not_missing() {
        let object = |kind: &str, name: &str| json!({"kind": kind, "metadata": {"name": name}});
        let created = [object("Namespace", "shop"), object("ServiceAccount", "web"), object("PriorityClass", "high")];
        for (rejection, is_created) in [
            (r#"namespaces "shop" not found"#, true),
            (r#"namespaces "other" not found"#, false),
            (
                r#"pods "web-" is forbidden: error looking up service account shop/web: serviceaccount "web" not found"#,
                true,
            ),
            (r#"pods "web-" is forbidden: no PriorityClass with name high was found"#, true),
            (r#"pods "web-" is forbidden: no PriorityClass with name low was found"#, false),
            (r#"secrets "shop" not found"#, false),
        ] {
            assert_eq!(creates_missing_object(&created, rejection), is_created, "{rejection}");
        }
    }

    #[test]
    fn a_definition_defines_its_kind_in_its_versions() {
        let definition = json!({"kind": "CustomResourceDefinition", "spec": {
            "group": "example.com", "names": {"kind": "Ship"}, "versions": [{"name": "v1"}],
        }});
        let file = [definition];
        assert!(defines_kind(&file, "example.com/v1", "Ship"));
        assert!(!defines_kind(&file, "example.com/v2", "Ship") && !defines_kind(&file, "example.com/v1", "Port"));
    }
}
