//! Matches objects against a quota's scopes.

use std::fmt;

use serde_json::Value;

use crate::json;

/// A scope or a scope selector expression.
pub(super) struct Scope<'a> {
    pub(super) name: &'a str,
    operator: &'a str,
    values: Vec<&'a str>,
}

/// All scopes of a quota's spec.
pub(super) fn all(spec: &Value) -> impl Iterator<Item = Scope<'_>> {
    let listed = json::list(spec, "scopes").iter().filter_map(Value::as_str);
    let listed = listed.map(|name| Scope { name, operator: "Exists", values: Vec::new() });
    listed.chain(json::list(spec, "scopeSelector.matchExpressions").iter().map(|expression| Scope {
        name: json::str(expression, "scopeName"),
        operator: json::str(expression, "operator"),
        values: json::list(expression, "values").iter().filter_map(Value::as_str).collect(),
    }))
}

impl fmt::Display for Scope<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{} {} [{}]}}", self.name, self.operator, self.values.join(" "))
    }
}

impl Scope<'_> {
    /// Whether the expression matches one of these names, which are the object's values for the scope.
    pub(super) fn selects(&self, names: &[&str]) -> bool {
        match self.operator {
            "Exists" => !names.is_empty(),
            "DoesNotExist" => names.is_empty(),
            "In" => names.iter().any(|name| self.values.contains(name)),
            "NotIn" => names.is_empty() || names.iter().any(|name| !self.values.contains(name)),
            _ => false,
        }
    }
}
