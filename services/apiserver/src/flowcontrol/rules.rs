//! Matches requests against a FlowSchema's rules.

use serde::Deserialize;

use crate::types::user::SERVICE_ACCOUNT_PREFIX;
use crate::types::{RequestInfo, UserInfo};

/// The wildcard, which matches everything if it is a list's only entry.
const WILDCARD: &str = "*";

/// A FlowSchema rule: subjects and the requests that they make.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Rule {
    subjects: Vec<Subject>,
    resource_rules: Vec<ResourceRule>,
    non_resource_rules: Vec<NonResourceRule>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(tag = "kind", rename_all_fields = "camelCase")]
enum Subject {
    User { user: SubjectName },
    Group { group: SubjectName },
    ServiceAccount { service_account: SubjectName },
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct SubjectName {
    namespace: String,
    name: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ResourceRule {
    verbs: Vec<String>,
    api_groups: Vec<String>,
    resources: Vec<String>,
    cluster_scope: bool,
    namespaces: Vec<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct NonResourceRule {
    verbs: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    urls: Vec<String>,
}

// === impl Rule ===

impl Rule {
    /// Whether the rule matches this request.
    pub(super) fn matches(&self, user: &UserInfo, info: &RequestInfo) -> bool {
        if !self.subjects.iter().any(|subject| subject.matches(user)) {
            return false;
        }
        if info.is_resource {
            self.resource_rules.iter().any(|rule| rule.matches(info))
        } else {
            self.non_resource_rules.iter().any(|rule| rule.matches(info))
        }
    }
}

impl Subject {
    fn matches(&self, user: &UserInfo) -> bool {
        match self {
            Self::User { user: subject } => subject.name == WILDCARD || subject.name == user.name,
            Self::Group { group } => group.name == WILDCARD || user.in_group(&group.name),
            Self::ServiceAccount { service_account: SubjectName { namespace, name } } => {
                let account = user.name.strip_prefix(SERVICE_ACCOUNT_PREFIX).and_then(|rest| rest.split_once(':'));
                account.is_some_and(|(account_namespace, account)| {
                    account_namespace == namespace && (name == WILDCARD || account == name)
                })
            }
        }
    }
}

impl ResourceRule {
    fn matches(&self, info: &RequestInfo) -> bool {
        // HEAD is treated as GET.
        let verb = if info.verb == "head" { "get" } else { &info.verb };
        any_matches(&self.verbs, |entry| entry == verb)
            && any_matches(&self.resources, |entry| resource_matches(entry, &info.resource, &info.subresource))
            && any_matches(&self.api_groups, |entry| entry == info.group)
            && if info.namespace.is_empty() {
                self.cluster_scope
            } else {
                any_matches(&self.namespaces, |entry| entry == info.namespace)
            }
    }
}

impl NonResourceRule {
    fn matches(&self, info: &RequestInfo) -> bool {
        any_matches(&self.verbs, |entry| entry == info.verb) && self.urls.iter().any(|url| url_matches(url, &info.path))
    }
}

/// Whether an entry matches, or the list is the wildcard.
fn any_matches(list: &[String], predicate: impl Fn(&str) -> bool) -> bool {
    matches!(list, [only] if only == WILDCARD) || list.iter().any(|entry| predicate(entry))
}

fn resource_matches(entry: &str, resource: &str, subresource: &str) -> bool {
    match entry.split_once('/') {
        None => subresource.is_empty() && entry == resource,
        Some(parts) => parts == (resource, subresource),
    }
}

/// Whether a path is the one that a rule names, or below it.
fn url_matches(url: &str, path: &str) -> bool {
    let stem = url.strip_suffix(WILDCARD).unwrap_or(url);
    let stem = stem.strip_suffix('/').unwrap_or(stem);
    url == WILDCARD || url == path || path.strip_prefix(stem).is_some_and(|rest| rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn rule(subject: &Value) -> Rule {
        serde_json::from_value(json!({
            "subjects": [subject],
            "resourceRules": [
                {"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods", "pods/status"], "namespaces": ["a"]},
                {"verbs": ["*"], "apiGroups": ["*"], "resources": ["nodes"], "clusterScope": true},
            ],
            "nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/healthz", "/apis/*"]}],
        }))
        .unwrap()
    }

    #[test]
    fn subjects_are_users_groups_and_service_accounts() {
        let info = RequestInfo::parse("GET", "/healthz", false, None);
        let matches = |subject: Value, user: &str| rule(&subject).matches(&UserInfo::new(user, &["g"]), &info);
        assert!(matches(json!({"kind": "User", "user": {"name": "alice"}}), "alice"));
        assert!(matches(json!({"kind": "User", "user": {"name": "*"}}), "bob"));
        assert!(!matches(json!({"kind": "User", "user": {"name": "alice"}}), "bob"));
        assert!(matches(json!({"kind": "Group", "group": {"name": "g"}}), "bob"));
        assert!(!matches(json!({"kind": "Group", "group": {"name": "h"}}), "bob"));
        let account =
            |name: &str| json!({"kind": "ServiceAccount", "serviceAccount": {"namespace": "n", "name": name}});
        assert!(matches(account("a"), "system:serviceaccount:n:a"));
        assert!(matches(account("*"), "system:serviceaccount:n:b"));
        assert!(!matches(account("a"), "system:serviceaccount:n:b"));
        assert!(!matches(account("*"), "system:serviceaccount:nn:a"));
    }

    #[test]
    fn rules_match_verbs_resources_and_paths() {
        let rule = rule(&json!({"kind": "User", "user": {"name": "*"}}));
        let matches = |method, path| rule.matches(&UserInfo::default(), &RequestInfo::parse(method, path, false, None));
        for path in [
            "/api/v1/namespaces/a/pods/p",
            "/api/v1/namespaces/a/pods/p/status",
            "/api/v1/nodes",
            "/healthz",
            "/healthz/etcd",
            "/apis",
            "/apis/apps",
        ] {
            // A trailing `*` matches only what is below the path.
            assert_eq!(matches("GET", path), path != "/apis", "{path}");
        }
        for path in [
            "/api/v1/pods",
            "/api/v1/namespaces/b/pods",
            "/api/v1/namespaces/a/pods/p/log",
            "/apis/x/v1/namespaces/a/pods",
            "/healthzz",
            "/version",
        ] {
            assert!(!matches("GET", path), "{path}");
        }
        assert!(matches("DELETE", "/api/v1/nodes/n") && !matches("DELETE", "/api/v1/namespaces/a/pods/p"));
    }
}
