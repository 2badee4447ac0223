//! Adapts the rules of [`trireme_machinery::placement`] to typed objects.

use k8s_openapi::api::core::v1::{NodeSelectorRequirement, NodeSelectorTerm, Taint, Toleration};
use trireme_machinery::placement::{self, Expression, NodeTerm};

/// Parses a node selector term.
#[must_use]
pub fn node_term(term: &NodeSelectorTerm) -> NodeTerm {
    fn expressions(requirements: Option<&Vec<NodeSelectorRequirement>>) -> impl Iterator<Item = Expression<'_>> {
        requirements.into_iter().flatten().map(|requirement| Expression {
            key: &requirement.key,
            operator: &requirement.operator,
            values: requirement.values.as_deref().unwrap_or_default(),
        })
    }
    NodeTerm::new(expressions(term.match_expressions.as_ref()), expressions(term.match_fields.as_ref()))
}

/// Converts a typed taint.
#[must_use]
pub fn taint(taint: &Taint) -> placement::Taint<'_> {
    placement::Taint { key: &taint.key, value: taint.value.as_deref().unwrap_or_default(), effect: &taint.effect }
}

/// Whether the toleration tolerates the taint.
#[must_use]
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let toleration = placement::Toleration {
        key: toleration.key.as_deref().unwrap_or_default(),
        operator: toleration.operator.as_deref().unwrap_or_default(),
        value: toleration.value.as_deref().unwrap_or_default(),
        effect: toleration.effect.as_deref().unwrap_or_default(),
    };
    toleration.tolerates(self::taint(taint))
}
