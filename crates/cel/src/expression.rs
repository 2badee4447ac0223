//! A type-checked expression.

use std::sync::Arc;

use crate::ast::{Expr, Kind};
use crate::estimate::{Range, Sizes, estimate};
use crate::program::Program;
use crate::types::Type;

/// A type-checked expression, with its result type, references and estimated cost. [`Expression::program`] makes it
/// executable.
#[derive(Debug, Clone)]
pub struct Expression {
    source: Arc<str>,
    tree: Expr,
}

impl Expression {
    pub(crate) fn new(source: &str, tree: Expr) -> Self {
        Self { source: source.into(), tree }
    }

    /// The type of its value.
    #[must_use]
    pub fn output(&self) -> &Type {
        &self.tree.ty
    }

    /// Whether it references this variable.
    #[must_use]
    pub fn uses(&self, variable: &str) -> bool {
        fn references(expr: &Expr, variable: &str) -> bool {
            let mut found = matches!(&expr.kind, Kind::Ident(name) if name.trim_start_matches('.') == variable);
            expr.for_each_child(&mut |child| found = found || references(child, variable));
            found
        }
        references(&self.tree, variable)
    }

    /// Whether it selects this field of this variable: `variable.field`, in any form but an index.
    #[must_use]
    pub fn selects(&self, variable: &str, field: &str) -> bool {
        fn has_selection(expr: &Expr, variable: &str, field: &str) -> bool {
            let is_variable =
                |operand: &Expr| matches!(&operand.kind, Kind::Ident(name) if name.trim_start_matches('.') == variable);
            let mut found = matches!(&expr.kind, Kind::Select { operand, field: name, .. } if **name == *field && is_variable(operand));
            expr.for_each_child(&mut |child| found = found || has_selection(child, variable, field));
            found
        }
        has_selection(&self.tree, variable, field)
    }

    /// The minimum and maximum cost of one evaluation, given the variables' size bounds in `sizes`.
    #[must_use]
    pub fn cost(&self, sizes: &dyn Sizes) -> Range {
        estimate(&self.tree, sizes)
    }

    /// The expression, ready to run.
    #[must_use]
    pub fn program(&self) -> Program {
        Program::new(self.source.clone(), &self.tree)
    }
}
