//! Matches tolerations against taints, and node selectors against nodes.
//!
//! The DaemonSet controller, the scheduler and the kubelet must agree exactly, or Pods are created that never start.

use std::collections::{BTreeMap, BTreeSet};

use crate::labels::{Operator, Requirement};
use crate::path::Path;

/// The effect that keeps new pods off a node.
pub const NO_SCHEDULE: &str = "NoSchedule";
/// The effect that also evicts running pods.
pub const NO_EXECUTE: &str = "NoExecute";
/// The effect that only lowers a node's score.
pub const PREFER_NO_SCHEDULE: &str = "PreferNoSchedule";

/// A node's taint. Unset fields are empty.
#[derive(Debug, Clone, Copy, Default)]
pub struct Taint<'a> {
    /// The taint's key.
    pub key: &'a str,
    /// The taint's value.
    pub value: &'a str,
    /// The taint's effect.
    pub effect: &'a str,
}

/// A pod's toleration. Unset fields are empty.
#[derive(Debug, Clone, Copy, Default)]
pub struct Toleration<'a> {
    /// The taint key to match; empty matches all.
    pub key: &'a str,
    /// How the values are compared; empty means `Equal`.
    pub operator: &'a str,
    /// What the taint's value is compared with.
    pub value: &'a str,
    /// The taint effect to match; empty matches all.
    pub effect: &'a str,
}

impl Taint<'_> {
    /// Whether the taint repels pods that do not tolerate it, rather than only lowering the node's score.
    #[must_use]
    pub fn is_hard(&self) -> bool {
        self.effect == NO_SCHEDULE || self.effect == NO_EXECUTE
    }
}

impl Toleration<'_> {
    /// Whether this tolerates the taint.
    #[must_use]
    pub fn tolerates(&self, taint: Taint<'_>) -> bool {
        if (!self.effect.is_empty() && self.effect != taint.effect) || (!self.key.is_empty() && self.key != taint.key) {
            return false;
        }
        let numbers = || Some((taint.value.parse::<i64>().ok()?, self.value.parse::<i64>().ok()?));
        match self.operator {
            "" | "Equal" => self.value == taint.value,
            "Exists" => true,
            "Lt" => numbers().is_some_and(|(found, bound)| found < bound),
            "Gt" => numbers().is_some_and(|(found, bound)| found > bound),
            _ => false,
        }
    }
}

/// One requirement of a term of a node selector.
#[derive(Debug, Clone, Copy)]
pub struct Expression<'a> {
    /// A label or a field.
    pub key: &'a str,
    /// `In`, `NotIn`, `Exists`, `DoesNotExist`, `Gt` or `Lt`.
    pub operator: &'a str,
    /// The operator's values.
    pub values: &'a [String],
}

/// A node selector term, all of whose requirements must match. An empty or invalid term matches no node.
#[derive(Debug, Clone)]
pub struct NodeTerm {
    labels: Vec<Requirement>,
    /// Names, and whether the node must have one of them.
    names: Vec<(bool, BTreeSet<String>)>,
    matches_nothing: bool,
}

impl NodeTerm {
    /// Builds a term from label and field expressions.
    #[must_use]
    pub fn new<'a>(
        expressions: impl IntoIterator<Item = Expression<'a>>,
        fields: impl IntoIterator<Item = Expression<'a>>,
    ) -> Self {
        let mut term = Self { labels: Vec::new(), names: Vec::new(), matches_nothing: false };
        for expression in expressions {
            match requirement(expression) {
                Some(requirement) => term.labels.push(requirement),
                None => term.matches_nothing = true,
            }
        }
        for field in fields {
            let names = field.values.iter().cloned().collect();
            match (field.key, field.operator) {
                ("metadata.name", "In") => term.names.push((true, names)),
                ("metadata.name", "NotIn") => term.names.push((false, names)),
                _ => term.matches_nothing = true,
            }
        }
        term.matches_nothing |= term.labels.is_empty() && term.names.is_empty();
        term
    }

    /// Whether the term matches the node.
    #[must_use]
    pub fn matches(&self, name: &str, labels: &BTreeMap<String, String>) -> bool {
        !self.matches_nothing
            && self.labels.iter().all(|requirement| requirement.matches(labels))
            && self.names.iter().all(|(included, names)| names.contains(name) == *included)
    }

    /// Whether it matches no node.
    #[must_use]
    pub fn matches_nothing(&self) -> bool {
        self.matches_nothing
    }

    /// The only nodes that can match, if the term names any.
    #[must_use]
    pub fn node_names(&self) -> Option<BTreeSet<String>> {
        let mut name_sets = self.names.iter().filter(|(included, _)| *included).map(|(_, names)| names.clone());
        let first = name_sets.next()?;
        Some(name_sets.fold(first, |left, right| &left & &right))
    }
}

fn requirement(expression: Expression<'_>) -> Option<Requirement> {
    let operator = match expression.operator {
        "Gt" => Operator::GreaterThan,
        "Lt" => Operator::LessThan,
        other => Operator::from_expression(other)?,
    };
    Requirement::new(expression.key, operator, expression.values.to_vec(), &Path::nil()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tolerates(toleration: [&str; 4]) -> bool {
        let [key, operator, value, effect] = toleration;
        let taint = Taint { key: "k", value: "5", effect: NO_SCHEDULE };
        Toleration { key, operator, value, effect }.tolerates(taint)
    }

    #[test]
    fn tolerations_match_on_key_operator_value_and_effect() {
        assert!(tolerates(["", "Exists", "", ""]));
        assert!(!tolerates(["k", "Exists", "", NO_EXECUTE]));
        assert!(!tolerates(["other", "Exists", "", ""]));
        assert!(tolerates(["k", "", "5", NO_SCHEDULE]) && tolerates(["k", "Equal", "5", ""]));
        assert!(!tolerates(["k", "", "6", ""]));
        // Without a key the value alone decides.
        assert!(tolerates(["", "Equal", "5", ""]) && !tolerates(["", "", "6", ""]));
        assert!(tolerates(["k", "Lt", "6", ""]) && !tolerates(["k", "Gt", "6", ""]) && tolerates(["k", "Gt", "4", ""]));
        assert!(!tolerates(["k", "Lt", "six", ""]) && !tolerates(["k", "else", "5", ""]));
    }

    fn matches(expressions: &[(&str, &str, &[&str])], fields: &[(&str, &str, &[&str])]) -> bool {
        let owned = |all: &[(&str, &str, &[&str])]| -> Vec<(String, String, Vec<String>)> {
            let values = |values: &[&str]| values.iter().map(|value| (*value).to_owned()).collect();
            all.iter().map(|(k, o, v)| ((*k).to_owned(), (*o).to_owned(), values(v))).collect()
        };
        let (expressions, fields) = (owned(expressions), owned(fields));
        fn to_expression((key, operator, values): &(String, String, Vec<String>)) -> Expression<'_> {
            Expression { key, operator, values }
        }
        let labels = BTreeMap::from([("disk".to_owned(), "ssd".to_owned()), ("cpus".to_owned(), "8".to_owned())]);
        NodeTerm::new(expressions.iter().map(to_expression), fields.iter().map(to_expression)).matches("n1", &labels)
    }

    #[test]
    fn a_term_matches_if_all_requirements_do() {
        assert!(matches(&[("disk", "In", &["hdd", "ssd"])], &[("metadata.name", "In", &["n1"])]));
        assert!(!matches(&[("disk", "NotIn", &["ssd"])], &[]));
        assert!(matches(&[("gpu", "DoesNotExist", &[]), ("gpu", "NotIn", &["a"])], &[]));
        assert!(matches(&[("cpus", "Gt", &["4"]), ("cpus", "Lt", &["9"])], &[]));
        assert!(!matches(&[], &[("metadata.name", "NotIn", &["n1"])]));
    }

    #[test]
    fn an_empty_or_invalid_term_matches_no_node() {
        assert!(!matches(&[], &[]));
        assert!(!matches(&[("disk", "In", &[])], &[]));
        assert!(!matches(&[("cpus", "Gt", &["four"])], &[]));
        assert!(!matches(&[("disk", "Exists", &[])], &[("metadata.uid", "In", &["x"])]));
    }

    #[test]
    fn node_names_are_intersected() {
        let names = |text: &[&str]| text.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let (left, right) = (names(&["a", "b"]), names(&["b", "c"]));
        let field = |values| Expression { key: "metadata.name", operator: "In", values };
        let term = NodeTerm::new([], [field(&left), field(&right)]);
        assert_eq!(term.node_names(), Some(BTreeSet::from(["b".to_owned()])));
        assert_eq!(NodeTerm::new([], []).node_names(), None);
    }
}
