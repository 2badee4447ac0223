//! The resources that are never sent to webhooks: authentication and authorization reviews. A broken webhook on these
//! would lock out the clients that could fix it.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::path::Path;
use trireme_machinery::tree;

const AUTHENTICATION_REVIEWS: [&str; 2] = ["selfsubjectreviews", "tokenreviews"];
const AUTHORIZATION_REVIEWS: [&str; 4] =
    ["localsubjectaccessreviews", "selfsubjectaccessreviews", "selfsubjectrulesreviews", "subjectaccessreviews"];

/// Warns about rules in a configuration that name an excluded resource.
pub(super) fn warnings(configuration: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for (i, webhook) in tree::list(configuration, &["webhooks"]).iter().enumerate() {
        for (j, rule) in tree::list(webhook, &["rules"]).iter().enumerate() {
            let at = Path::new("webhooks").index(i).child("rules").index(j);
            warnings.extend(excluded_resources(rule).into_iter().map(|resource| {
                format!("{at}: {resource} is excluded from admission webhooks; this rule will have no effect")
            }));
        }
    }
    warnings
}

/// The excluded resources that a rule names, without duplicates. Wildcards are ignored, since they may be meant for
/// other resources.
fn excluded_resources(rule: &Value) -> Vec<GroupResource> {
    let (groups, resources) = (tree::texts(rule, &["apiGroups"]), tree::texts(rule, &["resources"]));
    if groups.iter().chain(&resources).any(|name| name == "*") {
        return Vec::new();
    }
    let (mut seen, mut excluded) = (BTreeSet::new(), Vec::new());
    for group in &groups {
        for resource in &resources {
            if is_excluded(group, resource) && seen.insert((group, resource)) {
                excluded.push(GroupResource::new(group.as_str(), resource.as_str()));
            }
        }
    }
    excluded
}

fn is_excluded(group: &str, resource: &str) -> bool {
    match group {
        "authentication.k8s.io" => AUTHENTICATION_REVIEWS.contains(&resource),
        "authorization.k8s.io" => AUTHORIZATION_REVIEWS.contains(&resource),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Follows upstream's `warningsForExcludedRules`.
    #[test]
    fn warns_about_excluded_resources() {
        let warnings_for = |groups: &[&str], resources: &[&str]| {
            let rules = [
                json!({"apiGroups": [""], "resources": ["pods"]}),
                json!({"apiGroups": groups, "resources": resources}),
            ];
            warnings(&json!({"webhooks": [{"rules": rules}]}))
        };
        let deduplicated = warnings_for(&["authentication.k8s.io", "authentication.k8s.io"], &["tokenreviews", "pods"]);
        let message =
            "tokenreviews.authentication.k8s.io is excluded from admission webhooks; this rule will have no effect";
        assert_eq!(deduplicated, [format!("webhooks[0].rules[1]: {message}")]);
        assert!(warnings_for(&["*"], &["tokenreviews"]).is_empty());
        assert!(warnings_for(&["authentication.k8s.io"], &["*"]).is_empty());
        assert!(warnings_for(&["authorization.k8s.io"], &["tokenreviews"]).is_empty());
    }
}
