//! Matches one rule against a request.

use serde::{Deserialize, Serialize};

use crate::auth::attributes::Attributes;

/// A rule of a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PolicyRule {
    /// Verbs; `*` means all.
    pub(crate) verbs: Vec<String>,
    /// API groups; `*` means all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) api_groups: Vec<String>,
    /// Resources: `pods`, `pods/log`, `*/scale`, `*`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) resources: Vec<String>,
    /// Object names; empty means all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) resource_names: Vec<String>,
    /// Non-resource paths, which may end in `*`.
    #[serde(rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
    pub(crate) non_resource_urls: Vec<String>,
}

impl PolicyRule {
    /// Whether the rule allows the request.
    #[must_use]
    pub(crate) fn allows(&self, attributes: &Attributes<'_>) -> bool {
        if !contains_or_wildcard(&self.verbs, attributes.verb) {
            return false;
        }
        if attributes.is_resource {
            contains_or_wildcard(&self.api_groups, attributes.group)
                && self.resources.iter().any(|r| matches_resource(r, attributes.resource, attributes.subresource))
                && (self.resource_names.is_empty() || self.resource_names.iter().any(|name| name == attributes.name))
        } else {
            self.non_resource_urls.iter().any(|url| matches_url(url, attributes.path))
        }
    }
}

fn contains_or_wildcard(list: &[String], value: &str) -> bool {
    list.iter().any(|item| item == "*" || item == value)
}

fn matches_resource(rule: &str, resource: &str, subresource: &str) -> bool {
    if rule == "*" {
        return true;
    }
    if subresource.is_empty() {
        return rule == resource;
    }
    rule.split_once('/').is_some_and(|(r, sub)| sub == subresource && (r == resource || r == "*"))
}

/// Whether a rule's URL covers `path`.
pub(crate) fn matches_url(rule: &str, path: &str) -> bool {
    rule == path || rule.strip_suffix('*').is_some_and(|prefix| path.starts_with(prefix.trim_end_matches('*')))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(items: &[&str]) -> Vec<String> {
        items.iter().map(ToString::to_string).collect()
    }

    fn rule(verbs: &[&str], resources: &[&str], names: &[&str]) -> PolicyRule {
        PolicyRule {
            verbs: list(verbs),
            api_groups: list(&["apps"]),
            resources: list(resources),
            resource_names: list(names),
            ..PolicyRule::default()
        }
    }

    fn request<'a>(verb: &'a str, resource: &'a str, sub: &'a str, name: &'a str) -> Attributes<'a> {
        Attributes { subresource: sub, name, ..Attributes::resource(verb, "apps", resource) }
    }

    #[test]
    fn resources_and_subresources() {
        let get = |resources: &[&str], resource, sub| {
            rule(&["get"], resources, &[]).allows(&request("get", resource, sub, "x"))
        };
        assert!(get(&["deployments"], "deployments", ""));
        assert!(!get(&["deployments"], "deployments", "scale"), "a resource does not cover its subresources");
        assert!(get(&["deployments/scale"], "deployments", "scale"));
        assert!(get(&["*/scale"], "replicasets", "scale"));
        assert!(!get(&["*/scale"], "replicasets", ""));
        assert!(!get(&["pods/*"], "pods", "log"), "a star after the slash is not a wildcard");
        assert!(get(&["*"], "anything", "at-all"));
    }

    #[test]
    fn resource_names_restrict_a_rule() {
        let limited = rule(&["update"], &["deployments"], &["own"]);
        assert!(limited.allows(&request("update", "deployments", "", "own")));
        assert!(!limited.allows(&request("update", "deployments", "", "other")));
        assert!(!limited.allows(&request("update", "deployments", "", "")), "a list or create has no name");
    }

    #[test]
    fn urls_may_end_in_a_star() {
        let rule = PolicyRule {
            verbs: list(&["get"]),
            non_resource_urls: list(&["/healthz/*", "/version"]),
            ..PolicyRule::default()
        };
        let get = |path| rule.allows(&Attributes::path("get", path));
        assert!(get("/healthz/etcd") && get("/version"));
        assert!(!get("/healthz") && !get("/version/x"));
    }
}
