//! Drops the fields of features that `--feature-gates` has switched off. The kinds themselves drop those that are off
//! by default.

use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::tree;

const TRUST_BUNDLE: &str = "clusterTrustBundle";

/// Removes the ClusterTrustBundles from an object's projected volumes. As upstream, an object that already projects one
/// may go on doing so.
pub(super) fn drop_trust_bundle_projections(kind: &Kind, object: &mut Value, old: Option<&Value>) {
    let Some(path) = volumes_path(kind) else { return };

    let old_volumes = old.map_or(&[][..], |old| tree::list(old, path));
    let mut old_sources = old_volumes.iter().flat_map(|volume| tree::list(volume, &["projected", "sources"]));
    if old_sources.any(|source| !source[TRUST_BUNDLE].is_null()) {
        return;
    }

    let Some(Value::Array(volumes)) = tree::get_mut(object, path) else { return };
    for volume in volumes {
        let Some(Value::Array(sources)) = tree::get_mut(volume, &["projected", "sources"]) else { continue };
        for source in sources.iter_mut().filter_map(Value::as_object_mut) {
            source.remove(TRUST_BUNDLE);
        }
    }
}

/// The path of the volumes in a Pod, or in the Pod template of another built-in kind.
fn volumes_path(kind: &Kind) -> Option<&'static [&'static str]> {
    match (kind.group.as_str(), kind.plural.as_str()) {
        ("", "pods") => Some(&["spec", "volumes"]),
        ("", "podtemplates") => Some(&["template", "spec", "volumes"]),
        ("", "replicationcontrollers") | ("apps", _) | ("batch", "jobs") => {
            Some(&["spec", "template", "spec", "volumes"])
        }
        ("batch", "cronjobs") => Some(&["spec", "jobTemplate", "spec", "template", "spec", "volumes"]),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::Registry;

    use super::*;

    #[test]
    fn only_an_object_that_already_projects_a_bundle_keeps_it() {
        let kind = Registry::builtin().by_resource("batch", "v1", "cronjobs").unwrap();
        let cron_job = |source: Value| {
            let volumes = json!([{"emptyDir": {}}, {"projected": {"sources": [{"secret": {"name": "s"}}, source]}}]);
            json!({"spec": {"jobTemplate": {"spec": {"template": {"spec": {"volumes": volumes}}}}}})
        };
        let with_bundle = cron_job(json!({"clusterTrustBundle": {"name": "b", "path": "p"}}));
        let without = cron_job(json!({}));

        for (old, expected) in [(None, &without), (Some(&without), &without), (Some(&with_bundle), &with_bundle)] {
            let mut object = with_bundle.clone();
            drop_trust_bundle_projections(&kind, &mut object, old);
            assert_eq!(&object, expected);
        }
    }
}
