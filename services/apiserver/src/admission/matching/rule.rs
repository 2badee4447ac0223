//! Matches one rule against an operation and a resource.

use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::tree;

use super::super::{Attributes, Operation};

/// One of `rules`, `resourceRules` or `excludeResourceRules`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Rule {
    groups: Vec<String>,
    versions: Vec<String>,
    /// For example `pods`, `pods/exec`, `pods/*`, `*`, `*/scale` or `*/*`.
    resources: Vec<String>,
    operations: Vec<String>,
    scope: Scope,
    /// If not empty, only these names match.
    names: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Scope {
    #[default]
    All,
    Cluster,
    Namespaced,
}

// === impl Rule ===

impl Rule {
    /// Parses a list of rules.
    pub(super) fn parse_list(rules: &Value) -> Vec<Self> {
        rules.as_array().into_iter().flatten().map(Self::read).collect()
    }

    fn read(rule: &Value) -> Self {
        let texts = |key: &str| tree::texts(rule, &[key]);
        Self {
            groups: texts("apiGroups"),
            versions: texts("apiVersions"),
            resources: texts("resources"),
            operations: texts("operations"),
            scope: match rule["scope"].as_str() {
                Some("Cluster") => Scope::Cluster,
                Some("Namespaced") => Scope::Namespaced,
                _ => Scope::All,
            },
            names: texts("resourceNames"),
        }
    }

    /// Whether the rule matches the write when treated as `kind`, which is the requested kind or an equivalent one.
    pub(super) fn matches(&self, attributes: &Attributes<'_>, kind: &Kind) -> bool {
        let name = attributes.object_name();
        self.matches_scope(attributes)
            && self.matches_operation(attributes.operation)
            && contains_or_wildcard(&self.groups, &kind.group)
            && contains_or_wildcard(&self.versions, &kind.version)
            && self.resources.iter().any(|resource| matches_resource(resource, &kind.plural, attributes.subresource))
            && (self.names.is_empty() || self.names.iter().any(|allowed| allowed == name))
    }

    /// Whether the rule covers a resource with this plural name, or one of its subresources.
    pub(super) fn covers(&self, resource: &str) -> bool {
        self.resources.iter().filter_map(|entry| entry.split('/').next()).any(|name| name == "*" || name == resource)
    }

    fn matches_scope(&self, attributes: &Attributes<'_>) -> bool {
        let in_namespace = !attributes.namespace.is_empty() && !attributes.is_namespaces();
        match self.scope {
            Scope::All => true,
            Scope::Cluster => !in_namespace,
            Scope::Namespaced => in_namespace,
        }
    }

    fn matches_operation(&self, operation: Operation) -> bool {
        contains_or_wildcard(&self.operations, operation.as_str())
    }
}

fn contains_or_wildcard(patterns: &[String], requested: &str) -> bool {
    patterns.iter().any(|pattern| pattern == "*" || pattern == requested)
}

/// Whether a pattern such as `pods/exec` matches a resource and subresource.
fn matches_resource(rule: &str, resource: &str, subresource: &str) -> bool {
    let (rule_resource, rule_subresource) = rule.split_once('/').unwrap_or((rule, ""));
    (rule_resource == "*" || rule_resource == resource) && (rule_subresource == "*" || rule_subresource == subresource)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The examples in the documentation of `RuleWithOperations`.
    #[test]
    fn distinguishes_resources_from_subresources() {
        let matched = |rule: &str| {
            [("pods", ""), ("pods", "log"), ("services", ""), ("services", "status")]
                .map(|(resource, subresource)| matches_resource(rule, resource, subresource))
        };
        assert_eq!(matched("pods"), [true, false, false, false]);
        assert_eq!(matched("pods/log"), [false, true, false, false]);
        assert_eq!(matched("*"), [true, false, true, false]);
        assert_eq!(matched("pods/*"), [true, true, false, false]);
        assert_eq!(matched("*/status"), [false, false, false, true]);
        assert_eq!(matched("*/*"), [true; 4]);
    }
}
