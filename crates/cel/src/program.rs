//! An executable expression, with names resolved and constants folded.
//!
//! Step costs are upstream's (cel-go's `interpreter/runtimecost.go`, with Kubernetes' options): constants are free, and
//! a chain such as `a.b[0].c` costs one, plus one per step.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::ast::{Access, Call, Entry, Expr, Field, Fold, Kind, operator};
use crate::error::Error;
use crate::eval::Evaluator;
use crate::function::Function;
use crate::meter::Meter;
use crate::syntax::MAX_HEIGHT;
use crate::types::ObjectType;
use crate::value::{Index, Key, List, ListKind, Map, Value};

/// The values of an expression's variables.
pub trait Variables {
    /// The value of a variable; `None` if it is unset.
    fn get(&self, name: &str) -> Option<Value>;
}

/// Names and values.
impl<const N: usize> Variables for [(&str, Value); N] {
    fn get(&self, name: &str) -> Option<Value> {
        self.iter().find(|(declared, _)| *declared == name).map(|(_, value)| value.clone())
    }
}

/// An executable expression.
#[derive(Clone)]
pub struct Program {
    source: Arc<str>,
    root: Arc<Node>,
}

impl Program {
    pub(crate) fn new(source: Arc<str>, tree: &Expr) -> Self {
        let mut planner = Planner { locals: Vec::new(), spare_height: MAX_HEIGHT.saturating_sub(tree.height) };
        Self { source, root: Arc::new(planner.plan(tree)) }
    }

    /// Its source text.
    #[must_use]
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Evaluates it with these variables, charging the cost to `meter`.
    pub fn evaluate(&self, variables: &dyn Variables, meter: &mut Meter) -> Result<Value, Error> {
        meter.check_interrupt()?;
        Evaluator::new(variables, meter).eval(&self.root)
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Program").field(&self.source).finish()
    }
}

/// An evaluation step. Loop variables are addressed by their nesting depth.
#[derive(Debug)]
pub(crate) enum Node {
    Constant(Value),
    Variable {
        name: Arc<str>,
        cost: u64,
    },
    Local {
        slot: usize,
        cost: u64,
    },
    Select {
        operand: Box<Node>,
        field: Value,
        access: Access,
        cost: u64,
    },
    Index {
        operand: Box<Node>,
        index: Box<Node>,
        optional: bool,
        cost: u64,
    },
    /// `x in [1, 2]`: whether it is one of these constants.
    InConstants {
        item: Box<Node>,
        list: List,
        index: Index,
    },
    All(Vec<Node>),
    Any(Vec<Node>),
    If(Box<[Node; 3]>),
    /// `==`, or `!=` if `is_eq` is false.
    Equals {
        operands: Box<[Node; 2]>,
        is_eq: bool,
    },
    /// `@not_strictly_false`: errors also continue the loop.
    NotStrictlyFalse(Box<Node>),
    /// `a.or(b)`, or `a.orValue(b)` if it `unwraps`.
    OptionalOr {
        operands: Box<[Node; 2]>,
        unwraps: bool,
    },
    Call {
        function: Arc<Function>,
        overloads: Vec<usize>,
        args: Vec<Node>,
        /// Whether it searches for a literal regular expression.
        has_pattern: bool,
    },
    List(Vec<(Node, bool)>),
    Map {
        entries: Vec<(Node, Node, bool)>,
        object: Option<Arc<ObjectType>>,
    },
    /// Appends to a loop's accumulator list in place, where `+` would copy it.
    Push {
        list: usize,
        item: Box<Node>,
    },
    /// Inserts entries into a loop's accumulator map.
    Insert {
        map: usize,
        entries: Vec<Node>,
    },
    Fold(Box<FoldNode>),
    /// A bound value and the expression that uses it. If it `is_lazy`, it is evaluated on first use.
    Bind {
        parts: Box<[Node; 2]>,
        is_lazy: bool,
    },
}

#[derive(Debug)]
pub(crate) struct FoldNode {
    pub(crate) range: Node,
    /// Whether the key or index is a variable, too.
    pub(crate) has_two_variables: bool,
    pub(crate) init: Node,
    pub(crate) condition: Node,
    pub(crate) step: Node,
    pub(crate) result: Node,
}

// === impl Node ===

impl Node {
    /// The cost of a lookup step on this node, including starting a lookup if it is not one already.
    fn step_cost(&self) -> u64 {
        match self {
            Self::Variable { .. } | Self::Local { .. } | Self::Select { .. } | Self::Index { .. } | Self::If(_) => 1,
            _ => 2,
        }
    }

    /// Makes this lookup part of another, so that its start is not charged.
    fn waive_start_cost(&mut self) {
        match self {
            Self::Variable { cost, .. } | Self::Local { cost, .. } => *cost = 0,
            Self::Select { operand, cost, .. } | Self::Index { operand, cost, .. } => {
                *cost = 1;
                operand.waive_start_cost();
            }
            _ => {}
        }
    }

    /// Whether it is a lookup in the result of `c ? a : b`.
    fn starts_at_conditional(&self) -> bool {
        match self {
            Self::If(_) => true,
            Self::Select { operand, .. } | Self::Index { operand, .. } => operand.starts_at_conditional(),
            _ => false,
        }
    }

    fn is_constant(&self) -> bool {
        matches!(self, Self::Constant(_))
    }

    /// Folds the node into a constant if it `has_constant_args`. A node that fails is left to fail at evaluation.
    fn constant_fold(self, has_constant_args: bool) -> Self {
        let no_variables: [(&str, Value); 0] = [];
        match has_constant_args.then(|| Evaluator::new(&no_variables, &mut Meter::new(u64::MAX)).eval(&self)) {
            Some(Ok(value)) => Self::Constant(value),
            _ => self,
        }
    }
}

/// The functions that are constant-folded if their argument is constant.
const CONVERSIONS: [&str; 10] =
    ["bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint"];

/// Resolves names.
struct Planner {
    locals: Vec<Arc<str>>,
    /// The remaining height budget for lazy values. Each is evaluated beneath the node that uses it, and the combined
    /// depth must not exceed the maximum tree height.
    spare_height: u16,
}

impl Planner {
    fn plan_boxed(&mut self, expr: &Expr) -> Box<Node> {
        Box::new(self.plan(expr))
    }

    fn plan_all<'a>(&mut self, exprs: impl IntoIterator<Item = &'a Expr>) -> Vec<Node> {
        exprs.into_iter().map(|expr| self.plan(expr)).collect()
    }

    fn slot_of(&self, name: &str) -> Option<usize> {
        self.locals.iter().rposition(|declared| &**declared == name)
    }

    fn plan(&mut self, expr: &Expr) -> Node {
        match &expr.kind {
            Kind::Literal(value) => Node::Constant(value.clone()),
            Kind::Ident(name) => match self.slot_of(name) {
                Some(slot) => Node::Local { slot, cost: 1 },
                None => Node::Variable { name: name.trim_start_matches('.').into(), cost: 1 },
            },
            Kind::Select { operand, field, access } => {
                let mut operand = self.plan_boxed(operand);
                if *access == Access::Has {
                    operand.waive_start_cost();
                }
                // Upstream refunds the start of the lookup, which costs nothing if it started at a conditional.
                let cost = if *access == Access::Has {
                    u64::from(!operand.starts_at_conditional())
                } else {
                    operand.step_cost()
                };
                Node::Select { operand, field: Value::String(field.clone()), access: *access, cost }
            }
            Kind::Call(call) => self.plan_call(call),
            Kind::List(items) => {
                let items: Vec<_> = items.iter().map(|item| (self.plan(&item.value), item.optional)).collect();
                let has_constant_args = items.iter().all(|(item, optional)| item.is_constant() && !optional);
                Node::List(items).constant_fold(has_constant_args)
            }
            Kind::Map(entries) => {
                let plan_entry = |e: &Entry| (self.plan(&e.key), self.plan(&e.value), e.optional);
                let entries: Vec<_> = entries.iter().map(plan_entry).collect();
                let is_constant_entry =
                    |(key, value, optional): &(Node, Node, bool)| key.is_constant() && value.is_constant() && !optional;
                let has_constant_args = entries.iter().all(is_constant_entry);
                Node::Map { entries, object: None }.constant_fold(has_constant_args)
            }
            Kind::Struct { fields, object_type, .. } => {
                let plan_field =
                    |f: &Field| (Node::Constant(Value::String(f.name.clone())), self.plan(&f.value), f.optional);
                Node::Map { entries: fields.iter().map(plan_field).collect(), object: object_type.clone() }
            }
            Kind::Fold(fold) => self.plan_fold(fold),
        }
    }

    fn plan_call(&mut self, call: &Call) -> Node {
        let args: Vec<&Expr> = call.target.as_deref().into_iter().chain(&call.args).collect();
        match (&*call.function, args.as_slice()) {
            (operator::AND, args) => return Node::All(self.plan_all(args.iter().copied())),
            (operator::OR, args) => return Node::Any(self.plan_all(args.iter().copied())),
            (operator::IF, [condition, if_true, if_false]) => {
                let (condition, mut if_true, mut if_false) =
                    (self.plan(condition), self.plan(if_true), self.plan(if_false));
                if_true.waive_start_cost();
                if_false.waive_start_cost();
                return Node::If(Box::new([condition, if_true, if_false]));
            }
            (name @ (operator::EQUALS | operator::NOT_EQUALS), [a, b]) => {
                return Node::Equals {
                    operands: Box::new([self.plan(a), self.plan(b)]),
                    is_eq: name == operator::EQUALS,
                };
            }
            (operator::NOT_STRICTLY_FALSE, [arg]) => return Node::NotStrictlyFalse(self.plan_boxed(arg)),
            (name @ (operator::INDEX | operator::OPTIONAL_INDEX), [operand, index]) => {
                let (operand, mut index) = (self.plan_boxed(operand), self.plan_boxed(index));
                index.waive_start_cost();
                let cost = operand.step_cost();
                return Node::Index { operand, index, optional: name == operator::OPTIONAL_INDEX, cost };
            }
            (name @ ("or" | "orValue"), [a, b]) => {
                return Node::OptionalOr {
                    operands: Box::new([self.plan(a), self.plan(b)]),
                    unwraps: name == "orValue",
                };
            }
            (operator::ADD, [list, appended]) => {
                if let (Some(list), Kind::List(items)) = (self.accumulator_slot(list), &appended.kind)
                    && let [item] = items.as_slice()
                    && !item.optional
                {
                    return Node::Push { list, item: self.plan_boxed(&item.value) };
                }
            }
            ("cel.@mapInsert", [map, entries @ ..]) => {
                if let Some(map) = self.accumulator_slot(map) {
                    return Node::Insert { map, entries: self.plan_all(entries.iter().copied()) };
                }
            }
            _ => {}
        }
        // The checker has resolved every call.
        let Some((function, matching)) = &call.resolved else { return Node::Constant(Value::Null) };
        let mut args = self.plan_all(args);
        if let (operator::IN, [_], [_, Node::Constant(Value::List(list))]) =
            (function.name, matching.as_slice(), args.as_slice())
            && list.iter().all(is_primitive)
        {
            let (list, index) = (list.clone(), Index::new(&ListKind::Set, list.as_slice()));
            return match list.is_empty() {
                true => Node::Constant(Value::Bool(false)),
                false => Node::InConstants { item: Box::new(args.swap_remove(0)), list, index },
            };
        }
        let has_constant_args = CONVERSIONS.contains(&function.name) && matches!(args.as_slice(), [Node::Constant(_)]);
        let is_literal = matches!(args.get(1), Some(Node::Constant(Value::String(_))));
        let takes_regex = function.overloads.iter().any(|overload| overload.regex_search.is_some());
        let has_pattern = takes_regex && is_literal;
        Node::Call { function: function.clone(), overloads: matching.clone(), args, has_pattern }
            .constant_fold(has_constant_args)
    }

    /// The slot of a macro's accumulator, if `expr` refers to it.
    fn accumulator_slot(&self, expr: &Expr) -> Option<usize> {
        match &expr.kind {
            Kind::Ident(name) if name.starts_with('@') => self.slot_of(name),
            _ => None,
        }
    }

    fn plan_fold(&mut self, fold: &Fold) -> Node {
        if matches!(fold.condition.kind, Kind::Literal(Value::Bool(false))) {
            return self.plan_bind(fold);
        }
        let (range, init) = (self.plan(&fold.range), self.plan(&fold.init));
        self.locals.push(fold.accumulator.clone());
        let outer_len = self.locals.len();
        self.locals.push(fold.variable.clone());
        self.locals.extend(fold.second_variable.clone());
        let (condition, step) = (self.plan(&fold.condition), self.plan(&fold.step));
        self.locals.truncate(outer_len);
        let result = self.plan(&fold.result);
        self.locals.pop();
        Node::Fold(Box::new(FoldNode {
            range,
            has_two_variables: fold.second_variable.is_some(),
            init,
            condition,
            step,
            result,
        }))
    }

    /// A loop with no iterations, which only binds its initial value to a name.
    fn plan_bind(&mut self, fold: &Fold) -> Node {
        let remaining = self.spare_height.checked_sub(fold.init.height);
        self.spare_height = remaining.unwrap_or(self.spare_height);
        let value = self.plan(&fold.init);
        self.locals.push(fold.accumulator.clone());
        let result = self.plan(&fold.result);
        self.locals.pop();
        Node::Bind { parts: Box::new([value, result]), is_lazy: remaining.is_some() }
    }
}

/// Whether cel-go looks this constant up in constant time.
fn is_primitive(value: &Value) -> bool {
    matches!(value, Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::String(_))
}

/// An object if it has a type, or else a map.
pub(crate) fn map_or_object(object: Option<&Arc<ObjectType>>, entries: BTreeMap<Key, Value>) -> Value {
    Value::Map(match object {
        Some(object) => Map::object(entries, object.clone()),
        None => Map::new(entries),
    })
}
