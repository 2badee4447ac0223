//! The syntax tree, which the checker annotates in place.

use std::sync::Arc;

use crate::function::Function;
use crate::types::{ObjectType, Type};
use crate::value::Value;

/// The operators' names, as they appear in messages.
pub(crate) mod operator {
    pub(crate) const IF: &str = "_?_:_";
    pub(crate) const AND: &str = "_&&_";
    pub(crate) const OR: &str = "_||_";
    pub(crate) const NOT: &str = "!_";
    pub(crate) const NEGATE: &str = "-_";
    pub(crate) const EQUALS: &str = "_==_";
    pub(crate) const NOT_EQUALS: &str = "_!=_";
    pub(crate) const LESS: &str = "_<_";
    pub(crate) const LESS_EQUALS: &str = "_<=_";
    pub(crate) const GREATER: &str = "_>_";
    pub(crate) const GREATER_EQUALS: &str = "_>=_";
    pub(crate) const ADD: &str = "_+_";
    pub(crate) const SUBTRACT: &str = "_-_";
    pub(crate) const MULTIPLY: &str = "_*_";
    pub(crate) const DIVIDE: &str = "_/_";
    pub(crate) const MODULO: &str = "_%_";
    pub(crate) const IN: &str = "@in";
    pub(crate) const INDEX: &str = "_[_]";
    pub(crate) const OPTIONAL_INDEX: &str = "_[?_]";
    pub(crate) const NOT_STRICTLY_FALSE: &str = "@not_strictly_false";
}

/// A node: its kind, its position and, once checked, its type.
#[derive(Debug, Clone)]
pub(crate) struct Expr {
    /// The offset in characters. For an operator or a call, that of the operator or the bracket.
    pub(crate) at: u32,
    pub(crate) kind: Kind,
    pub(crate) ty: Type,
    /// The height of the subtree, including this node. The parser rejects trees that are too deep, so walkers may
    /// recurse.
    pub(crate) height: u16,
    /// The number of nodes in the subtree, including this one.
    pub(crate) node_count: u32,
}

#[derive(Debug, Clone)]
pub(crate) enum Kind {
    Literal(Value),
    /// A variable of the environment or of an enclosing comprehension.
    Ident(Arc<str>),
    Select {
        operand: Box<Expr>,
        field: Arc<str>,
        access: Access,
    },
    Call(Call),
    List(Vec<Item>),
    Map(Vec<Entry>),
    Struct {
        name: Arc<str>,
        fields: Vec<Field>,
        object_type: Option<Arc<ObjectType>>,
    },
    Fold(Box<Fold>),
}

/// How a field is selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// `a.b`
    Value,
    /// `has(a.b)`
    Has,
    /// `a.?b`
    Optional,
}

/// A call of a function or operator, with its arguments.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) function: Arc<str>,
    pub(crate) target: Option<Box<Expr>>,
    pub(crate) args: Vec<Expr>,
    /// The function and its matching overloads, set by the checker.
    pub(crate) resolved: Option<(Arc<Function>, Vec<usize>)>,
}

#[derive(Debug, Clone)]
pub(crate) struct Item {
    pub(crate) value: Expr,
    pub(crate) optional: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) key: Expr,
    pub(crate) value: Expr,
    pub(crate) optional: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Field {
    /// The position of its colon.
    pub(crate) at: u32,
    pub(crate) name: Arc<str>,
    pub(crate) value: Expr,
    pub(crate) optional: bool,
}

/// An expanded macro: while `condition` holds, `step` computes the next accumulator from each element.
#[derive(Debug, Clone)]
pub(crate) struct Fold {
    pub(crate) range: Expr,
    /// The name of the element or, if `second_variable` is set, of the index or key.
    pub(crate) variable: Arc<str>,
    /// Names the element or value in two-variable macros.
    pub(crate) second_variable: Option<Arc<str>>,
    pub(crate) accumulator: Arc<str>,
    pub(crate) init: Expr,
    pub(crate) condition: Expr,
    pub(crate) step: Expr,
    pub(crate) result: Expr,
}

impl Expr {
    pub(crate) fn new(at: u32, kind: Kind) -> Self {
        let mut expr = Self { at, kind, ty: Type::Dyn, height: 1, node_count: 1 };
        let (mut height, mut count) = (0, 1_u32);
        expr.for_each_child(&mut |child| {
            height = child.height.max(height);
            count = count.saturating_add(child.node_count);
        });
        (expr.height, expr.node_count) = (height.saturating_add(1), count);
        expr
    }

    pub(crate) fn literal(at: u32, value: Value) -> Self {
        Self::new(at, Kind::Literal(value))
    }

    pub(crate) fn ident(at: u32, name: &str) -> Self {
        Self::new(at, Kind::Ident(name.into()))
    }

    pub(crate) fn call(at: u32, function: &str, args: Vec<Self>) -> Self {
        Self::new(at, Kind::Call(Call { function: function.into(), target: None, args, resolved: None }))
    }

    pub(crate) fn method(at: u32, function: &str, target: Self, args: Vec<Self>) -> Self {
        let target = Some(Box::new(target));
        Self::new(at, Kind::Call(Call { function: function.into(), target, args, resolved: None }))
    }

    /// Calls `visit` on each child.
    pub(crate) fn for_each_child<'a>(&'a self, visit: &mut dyn FnMut(&'a Self)) {
        match &self.kind {
            Kind::Literal(_) | Kind::Ident(_) => {}
            Kind::Select { operand, .. } => visit(operand),
            Kind::Call(call) => call.target.as_deref().into_iter().chain(&call.args).for_each(visit),
            Kind::List(items) => items.iter().for_each(|item| visit(&item.value)),
            Kind::Map(entries) => entries.iter().for_each(|entry| {
                visit(&entry.key);
                visit(&entry.value);
            }),
            Kind::Struct { fields, .. } => fields.iter().for_each(|field| visit(&field.value)),
            Kind::Fold(fold) => {
                [&fold.range, &fold.init, &fold.condition, &fold.step, &fold.result].into_iter().for_each(visit);
            }
        }
    }
}
