//! An executable expression, with names resolved and constants folded.
//!
//! Step costs are upstream's (cel-go's `interpreter/runtimecost.go`, with Kubernetes' options): constants are free, and a
//! chain such as `a.b[0].c` costs one, plus one per step.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::ast::{Access, Call, Entry, Expr, Field, Fold, Kind, operator};
use crate::error::Error;
use crate::eval::Run;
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
        self.iter().find(|(known, _)| *known == name).map(|(_, value)| value.clone())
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
        let mut planner = Planner { locals: Vec::new(), spare: MAX_HEIGHT.saturating_sub(tree.height) };
        Self { source, root: Arc::new(planner.node(tree)) }
    }

    /// Its source text.
    #[must_use]
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Evaluates it with these variables, charging the cost to `meter`.
    pub fn evaluate(&self, variables: &dyn Variables, meter: &mut Meter) -> Result<Value, Error> {
        meter.check_interrupt()?;
        Run::new(variables, meter).value(&self.root)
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
        place: usize,
        cost: u64,
    },
    Select {
        operand: Box<Node>,
        field: Value,
        how: Access,
        cost: u64,
    },
    Index {
        operand: Box<Node>,
        index: Box<Node>,
        optional: bool,
        cost: u64,
    },
    /// `x in [1, 2]`: whether it is one of these constants.
    Among {
        item: Box<Node>,
        list: List,
        index: Index,
    },
    All(Vec<Node>),
    Any(Vec<Node>),
    If(Box<[Node; 3]>),
    /// `==`, or `!=` if `same` is false.
    Equals {
        operands: Box<[Node; 2]>,
        same: bool,
    },
    /// `@not_strictly_false`: errors also continue the loop.
    GoesOn(Box<Node>),
    /// `a.or(b)`, or `a.orValue(b)` if `plain`.
    Otherwise {
        operands: Box<[Node; 2]>,
        plain: bool,
    },
    Call {
        function: Arc<Function>,
        fitting: Vec<usize>,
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
    /// A bound value and the expression that uses it. If it `waits`, it is evaluated on first use.
    Named {
        parts: Box<[Node; 2]>,
        waits: bool,
    },
}

#[derive(Debug)]
pub(crate) struct FoldNode {
    pub(crate) range: Node,
    /// Whether the key or index is a variable, too.
    pub(crate) pairs: bool,
    pub(crate) init: Node,
    pub(crate) condition: Node,
    pub(crate) step: Node,
    pub(crate) result: Node,
}

// === impl Node ===

impl Node {
    /// The cost of a lookup step on this node, including starting a lookup if it is not one already.
    fn step(&self) -> u64 {
        match self {
            Self::Variable { .. } | Self::Local { .. } | Self::Select { .. } | Self::Index { .. } | Self::If(_) => 1,
            _ => 2,
        }
    }

    /// Makes this lookup part of another, so that its start is not charged.
    fn join(&mut self) {
        match self {
            Self::Variable { cost, .. } | Self::Local { cost, .. } => *cost = 0,
            Self::Select { operand, cost, .. } | Self::Index { operand, cost, .. } => {
                *cost = 1;
                operand.join();
            }
            _ => {}
        }
    }

    /// Whether it is a lookup in the result of `c ? a : b`.
    fn is_of_choice(&self) -> bool {
        match self {
            Self::If(_) => true,
            Self::Select { operand, .. } | Self::Index { operand, .. } => operand.is_of_choice(),
            _ => false,
        }
    }

    fn is_constant(&self) -> bool {
        matches!(self, Self::Constant(_))
    }

    /// Folds the node into a constant if it `is_fixed`. A node that fails is left to fail at evaluation.
    fn folded(self, is_fixed: bool) -> Self {
        let nothing: [(&str, Value); 0] = [];
        match is_fixed.then(|| Run::new(&nothing, &mut Meter::new(u64::MAX)).value(&self)) {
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
    spare: u16,
}

impl Planner {
    fn boxed(&mut self, expr: &Expr) -> Box<Node> {
        Box::new(self.node(expr))
    }

    fn nodes<'a>(&mut self, exprs: impl IntoIterator<Item = &'a Expr>) -> Vec<Node> {
        exprs.into_iter().map(|expr| self.node(expr)).collect()
    }

    fn local(&self, name: &str) -> Option<usize> {
        self.locals.iter().rposition(|known| &**known == name)
    }

    fn node(&mut self, expr: &Expr) -> Node {
        match &expr.kind {
            Kind::Literal(value) => Node::Constant(value.clone()),
            Kind::Ident(name) => match self.local(name) {
                Some(place) => Node::Local { place, cost: 1 },
                None => Node::Variable { name: name.trim_start_matches('.').into(), cost: 1 },
            },
            Kind::Select { operand, field, how } => {
                let mut operand = self.boxed(operand);
                if *how == Access::Has {
                    operand.join();
                }
                // Upstream refunds the start of the lookup, which costs nothing if it started at a conditional.
                let cost = if *how == Access::Has { u64::from(!operand.is_of_choice()) } else { operand.step() };
                Node::Select { operand, field: Value::String(field.clone()), how: *how, cost }
            }
            Kind::Call(call) => self.call(call),
            Kind::List(items) => {
                let items: Vec<_> = items.iter().map(|item| (self.node(&item.value), item.optional)).collect();
                let is_fixed = items.iter().all(|(item, optional)| item.is_constant() && !optional);
                Node::List(items).folded(is_fixed)
            }
            Kind::Map(entries) => {
                let entry = |e: &Entry| (self.node(&e.key), self.node(&e.value), e.optional);
                let entries: Vec<_> = entries.iter().map(entry).collect();
                let is_fixed =
                    |(key, value, optional): &(Node, Node, bool)| key.is_constant() && value.is_constant() && !optional;
                let is_fixed = entries.iter().all(is_fixed);
                Node::Map { entries, object: None }.folded(is_fixed)
            }
            Kind::Struct { fields, of, .. } => {
                let field =
                    |f: &Field| (Node::Constant(Value::String(f.name.clone())), self.node(&f.value), f.optional);
                Node::Map { entries: fields.iter().map(field).collect(), object: of.clone() }
            }
            Kind::Fold(fold) => self.fold(fold),
        }
    }

    fn call(&mut self, call: &Call) -> Node {
        let args: Vec<&Expr> = call.target.as_deref().into_iter().chain(&call.args).collect();
        match (&*call.function, args.as_slice()) {
            (operator::AND, args) => return Node::All(self.nodes(args.iter().copied())),
            (operator::OR, args) => return Node::Any(self.nodes(args.iter().copied())),
            (operator::IF, [condition, yes, no]) => {
                let (condition, mut yes, mut no) = (self.node(condition), self.node(yes), self.node(no));
                yes.join();
                no.join();
                return Node::If(Box::new([condition, yes, no]));
            }
            (name @ (operator::EQUALS | operator::NOT_EQUALS), [a, b]) => {
                return Node::Equals {
                    operands: Box::new([self.node(a), self.node(b)]),
                    same: name == operator::EQUALS,
                };
            }
            (operator::NOT_STRICTLY_FALSE, [arg]) => return Node::GoesOn(self.boxed(arg)),
            (name @ (operator::INDEX | operator::OPTIONAL_INDEX), [operand, index]) => {
                let (operand, mut index) = (self.boxed(operand), self.boxed(index));
                index.join();
                let cost = operand.step();
                return Node::Index { operand, index, optional: name == operator::OPTIONAL_INDEX, cost };
            }
            (name @ ("or" | "orValue"), [a, b]) => {
                return Node::Otherwise { operands: Box::new([self.node(a), self.node(b)]), plain: name == "orValue" };
            }
            (operator::ADD, [list, more]) => {
                if let (Some(list), Kind::List(items)) = (self.accumulator(list), &more.kind)
                    && let [item] = items.as_slice()
                    && !item.optional
                {
                    return Node::Push { list, item: self.boxed(&item.value) };
                }
            }
            ("cel.@mapInsert", [map, entries @ ..]) => {
                if let Some(map) = self.accumulator(map) {
                    return Node::Insert { map, entries: self.nodes(entries.iter().copied()) };
                }
            }
            _ => {}
        }
        // The checker leaves none unresolved.
        let Some((function, fitting)) = &call.resolved else { return Node::Constant(Value::Null) };
        let mut args = self.nodes(args);
        if let (operator::IN, [_], [_, Node::Constant(Value::List(list))]) =
            (function.name, fitting.as_slice(), args.as_slice())
            && list.iter().all(is_plain)
        {
            let (list, index) = (list.clone(), Index::new(&ListKind::Set, list.as_slice()));
            return match list.is_empty() {
                true => Node::Constant(Value::Bool(false)),
                false => Node::Among { item: Box::new(args.swap_remove(0)), list, index },
            };
        }
        let is_fixed = CONVERSIONS.contains(&function.name) && matches!(args.as_slice(), [Node::Constant(_)]);
        let is_written = matches!(args.get(1), Some(Node::Constant(Value::String(_))));
        let searches = function.overloads.iter().any(|overload| overload.search.is_some());
        let has_pattern = searches && is_written;
        Node::Call { function: function.clone(), fitting: fitting.clone(), args, has_pattern }.folded(is_fixed)
    }

    /// The slot of a macro's accumulator, if `expr` refers to it.
    fn accumulator(&self, expr: &Expr) -> Option<usize> {
        match &expr.kind {
            Kind::Ident(name) if name.starts_with('@') => self.local(name),
            _ => None,
        }
    }

    fn fold(&mut self, fold: &Fold) -> Node {
        if matches!(fold.condition.kind, Kind::Literal(Value::Bool(false))) {
            return self.named(fold);
        }
        let (range, init) = (self.node(&fold.range), self.node(&fold.init));
        self.locals.push(fold.accumulator.clone());
        let outside = self.locals.len();
        self.locals.push(fold.variable.clone());
        self.locals.extend(fold.second.clone());
        let (condition, step) = (self.node(&fold.condition), self.node(&fold.step));
        self.locals.truncate(outside);
        let result = self.node(&fold.result);
        self.locals.pop();
        Node::Fold(Box::new(FoldNode { range, pairs: fold.second.is_some(), init, condition, step, result }))
    }

    /// A loop with no iterations, which only binds its initial value to a name.
    fn named(&mut self, fold: &Fold) -> Node {
        let left = self.spare.checked_sub(fold.init.height);
        self.spare = left.unwrap_or(self.spare);
        let value = self.node(&fold.init);
        self.locals.push(fold.accumulator.clone());
        let result = self.node(&fold.result);
        self.locals.pop();
        Node::Named { parts: Box::new([value, result]), waits: left.is_some() }
    }
}

/// Whether cel-go looks this constant up in constant time.
fn is_plain(value: &Value) -> bool {
    matches!(value, Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::String(_))
}

/// An object of a type, or a map.
pub(crate) fn container(object: Option<&Arc<ObjectType>>, entries: BTreeMap<Key, Value>) -> Value {
    Value::Map(match object {
        Some(object) => Map::object(entries, object.clone()),
        None => Map::new(entries),
    })
}
