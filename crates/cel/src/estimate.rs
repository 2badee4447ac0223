//! Static cost estimation by cel-go's rules, with which Kubernetes rejects expensive validation rules.

use std::rc::Rc;

use crate::ast::{Access, Call, Expr, Fold, Kind, operator};
use crate::function::ArgEstimate;
use crate::types::{OPTIONAL, Type};
use crate::value::Value;

/// An inclusive range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    /// The minimum.
    pub min: u64,
    /// The maximum.
    pub max: u64,
}

impl Range {
    const ZERO: Self = Self::exactly(0);
    pub(crate) const ONE: Self = Self::exactly(1);
    pub(crate) const UNKNOWN: Self = Self { min: 0, max: u64::MAX };

    pub(crate) const fn exactly(value: u64) -> Self {
        Self { min: value, max: value }
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self { min: self.min.saturating_add(other.min), max: self.max.saturating_add(other.max) }
    }

    pub(crate) fn times(self, other: Self) -> Self {
        Self { min: self.min.saturating_mul(other.min), max: self.max.saturating_mul(other.max) }
    }

    fn union(self, other: Self) -> Self {
        Self { min: self.min.min(other.min), max: self.max.max(other.max) }
    }

    /// Applies `rule` to both ends.
    pub(crate) fn map(self, rule: fn(u64) -> u64) -> Self {
        Self { min: rule(self.min), max: rule(self.max) }
    }
}

/// The size bounds of variables.
pub trait Sizes {
    /// The maximum number of characters, bytes, elements or entries of the value at `path`; `None` if unknown.
    ///
    /// A path is a variable's name followed by fields. `@items` selects a list's elements, and `@keys` and `@values`
    /// those of a map.
    fn max(&self, path: &[Rc<str>]) -> Option<u64>;
}

/// All sizes are unknown.
impl Sizes for () {
    fn max(&self, _: &[Rc<str>]) -> Option<u64> {
        None
    }
}

/// Estimates an expression's minimum and maximum cost.
pub(crate) fn estimate(expr: &Expr, sizes: &dyn Sizes) -> Range {
    Estimator { sizes, locals: Vec::new() }.estimate_expr(expr).cost
}

/// The estimate for a node.
#[derive(Debug, Clone)]
struct Node {
    cost: Range,
    size: Option<Range>,
    /// The sizes of its keys and elements, if the expression itself built it.
    entry_sizes: Option<(Range, Range)>,
    path: Vec<Rc<str>>,
}

impl Node {
    fn with_cost(cost: Range) -> Self {
        Self { cost, size: None, entry_sizes: None, path: Vec::new() }
    }

    fn size(&self) -> Range {
        self.size.unwrap_or(Range::UNKNOWN)
    }

    /// The path of a child. As in cel-go, if the node has no path, the step is used as the variable's name. So an
    /// element of `self.split('/')` is estimated to be as large as `self`, and CRDs rely on that.
    fn child_path(&self, step: &str) -> Vec<Rc<str>> {
        self.path.iter().cloned().chain([step.into()]).collect()
    }
}

struct Estimator<'s> {
    sizes: &'s dyn Sizes,
    locals: Vec<(String, Node)>,
}

impl Estimator<'_> {
    fn estimate_expr(&mut self, expr: &Expr) -> Node {
        let mut node = match &expr.kind {
            Kind::Literal(value) => Node { size: Some(literal_size(value)), ..Node::with_cost(Range::ZERO) },
            Kind::Ident(name) => match self.locals.iter().rev().find(|(local, _)| local == &**name) {
                Some((_, node)) => Node { cost: Range::ONE, ..node.clone() },
                None => Node { path: vec![name.trim_start_matches('.').into()], ..Node::with_cost(Range::ONE) },
            },
            Kind::Select { operand, field, access } => {
                let is_free = match access {
                    Access::Has => true,
                    Access::Optional => false,
                    Access::Value => !matches!(operand.ty, Type::Map(..) | Type::Object(_) | Type::Param(_)),
                };
                let operand = self.estimate_expr(operand);
                let path = if *access == Access::Optional { Vec::new() } else { operand.child_path(field) };
                Node { path, ..Node::with_cost(operand.cost.plus(if is_free { Range::ZERO } else { Range::ONE })) }
            }
            Kind::Call(call) => self.call(call),
            Kind::List(items) => {
                let items: Vec<Node> = items.iter().map(|item| self.estimate_expr(&item.value)).collect();
                let cost = items.iter().fold(Range::exactly(10), |sum, item| sum.plus(item.cost));
                let item_size = items.iter().map(Node::size).reduce(Range::union).unwrap_or(Range::ZERO);
                let size = Some(Range::exactly(items.len() as u64));
                Node { size, entry_sizes: Some((Range::ONE, item_size)), ..Node::with_cost(cost) }
            }
            Kind::Map(entries) => {
                let entries: Vec<_> = entries
                    .iter()
                    .map(|entry| (self.estimate_expr(&entry.key), self.estimate_expr(&entry.value)))
                    .collect();
                let cost = entries.iter().fold(Range::exactly(30), |sum, (k, v)| sum.plus(k.cost).plus(v.cost));
                let key_size = entries.iter().map(|(key, _)| key.size()).reduce(Range::union).unwrap_or(Range::ZERO);
                let value_size =
                    entries.iter().map(|(_, value)| value.size()).reduce(Range::union).unwrap_or(Range::ZERO);
                let size = Some(Range::exactly(entries.len() as u64));
                Node { size, entry_sizes: Some((key_size, value_size)), ..Node::with_cost(cost) }
            }
            Kind::Struct { fields, .. } => {
                let add_cost = |sum: Range, field| sum.plus(field);
                Node::with_cost(
                    fields.iter().map(|field| self.estimate_expr(&field.value).cost).fold(Range::exactly(40), add_cost),
                )
            }
            Kind::Fold(fold) => self.fold(fold),
        };
        let is_unbounded = node.size.is_none() || matches!(expr.kind, Kind::Ident(_));
        if let Some(max) = self.size_bound(&node.path).filter(|_| is_unbounded) {
            node.size = Some(Range { min: 0, max });
        } else if node.size.is_none() {
            node.size = fixed_size(&expr.ty);
        }
        node
    }

    /// The size bound for a path.
    fn size_bound(&self, path: &[Rc<str>]) -> Option<u64> {
        if path.is_empty() { None } else { self.sizes.max(path) }
    }

    fn call(&mut self, call: &Call) -> Node {
        let args: Vec<Node> =
            call.target.as_deref().into_iter().chain(&call.args).map(|arg| self.estimate_expr(arg)).collect();
        let base_cost = args.iter().fold(Range::ZERO, |sum, arg| sum.plus(arg.cost));
        match (&*call.function, args.as_slice()) {
            // Operands after the first may be short-circuited.
            (operator::AND | operator::OR, [first, ..]) => {
                Node::with_cost(Range { min: first.cost.min, max: base_cost.max })
            }
            (operator::IF, [condition, if_true, if_false]) => Node {
                size: Some(if_true.size().union(if_false.size())),
                entry_sizes: if_true
                    .entry_sizes
                    .zip(if_false.entry_sizes)
                    .map(|(if_true, if_false)| (if_true.0.union(if_false.0), if_true.1.union(if_false.1))),
                ..Node::with_cost(condition.cost.plus(if_true.cost.union(if_false.cost)))
            },
            (operator::INDEX | operator::OPTIONAL_INDEX, [target, _]) => {
                let is_list =
                    call.target.as_deref().or(call.args.first()).is_some_and(|arg| matches!(arg.ty, Type::List(_)));
                let step = if is_list { "@items" } else { "@values" };
                let size = target.entry_sizes.map(|(_, value)| value);
                let path = if &*call.function == operator::INDEX { target.child_path(step) } else { Vec::new() };
                Node { size, path, ..Node::with_cost(base_cost.plus(Range::ONE)) }
            }
            (operator::EQUALS | operator::NOT_EQUALS, [a, b]) => {
                let max = a.size().max.min(b.size().max);
                let min = u64::from(max > 0);
                Node::with_cost(base_cost.plus(Range { min: min.div_ceil(10), max: max.div_ceil(10) }))
            }
            ("dyn", [arg]) => Node { cost: base_cost.plus(Range::ONE), ..arg.clone() },
            (_, args) => self.estimate_overloads(call, args, base_cost),
        }
    }

    /// The cost range over all overloads that a call may resolve to.
    fn estimate_overloads(&self, call: &Call, args: &[Node], base_cost: Range) -> Node {
        let Some((function, matching)) = &call.resolved else { return Node::with_cost(base_cost) };
        let exprs = call.target.as_deref().into_iter().chain(&call.args);
        let arg_estimates: Vec<ArgEstimate> = exprs.zip(args).map(|(expr, arg)| self.arg_estimate(expr, arg)).collect();
        let sizes = |bound: fn(Range) -> u64| arg_estimates.iter().map(|arg| bound(arg.size)).collect::<Vec<u64>>();
        let (min_sizes, max_sizes) = (sizes(|size| size.min), sizes(|size| size.max));
        let range = |rule: fn(&[u64]) -> u64| Range { min: rule(&min_sizes), max: rule(&max_sizes) };
        let (mut call_cost, mut size): (Option<Range>, Option<Range>) = (None, None);
        for overload in matching.iter().filter_map(|i| function.overloads.get(*i)) {
            let (overload_cost, result_size) = match overload.estimate {
                Some(estimate) => estimate(&arg_estimates),
                None => (range(overload.cost), overload.result_size.map(range)),
            };
            call_cost = Some(call_cost.map_or(overload_cost, |call_cost| call_cost.union(overload_cost)));
            size = match (size, result_size) {
                (Some(size), Some(result_size)) => Some(size.union(result_size)),
                (size, result_size) => size.or(result_size),
            };
        }
        let call_cost = call_cost.unwrap_or(Range::ONE);
        let entry_sizes = match (&*call.function, args) {
            (operator::ADD, [a, b]) => a.entry_sizes.zip(b.entry_sizes).map(|(a, b)| (a.0.union(b.0), a.1.union(b.1))),
            _ => None,
        };
        Node { size, entry_sizes, ..Node::with_cost(base_cost.plus(call_cost)) }
    }

    /// The estimate for an argument of a call.
    fn arg_estimate(&self, expr: &Expr, arg: &Node) -> ArgEstimate {
        let item_size = match &expr.ty {
            Type::List(item) if matches!(**item, Type::String | Type::Bytes) => {
                let literal_max = arg.entry_sizes.map(|(_, item)| item.max);
                let max = literal_max
                    .or_else(|| self.size_bound(&arg.child_path("@items")).filter(|_| !arg.path.is_empty()))
                    .unwrap_or(u64::MAX);
                Some(Range { min: 0, max })
            }
            _ => None,
        };
        let literal = match &expr.kind {
            Kind::Literal(Value::Int(number)) => Some(u64::try_from(*number).unwrap_or(0)),
            _ => None,
        };
        ArgEstimate { size: arg.size(), item_size, literal }
    }

    fn fold(&mut self, fold: &Fold) -> Node {
        let range = self.estimate_expr(&fold.range);
        let init = self.estimate_expr(&fold.init);
        let base_cost = range.cost.plus(init.cost);
        let outer_len = self.locals.len();
        self.locals.push((fold.accumulator.to_string(), init.clone()));
        let is_list = matches!(fold.range.ty, Type::List(_));
        let element = |size: Option<Range>, step: &str| Node {
            size,
            path: range.child_path(step),
            ..Node::with_cost(Range::ONE)
        };
        let keys = element(range.entry_sizes.map(|(key, _)| key), if is_list { "@indices" } else { "@keys" });
        let values = element(range.entry_sizes.map(|(_, value)| value), if is_list { "@items" } else { "@values" });
        match &fold.second_variable {
            Some(second) => {
                self.locals.push((fold.variable.to_string(), keys));
                self.locals.push((second.to_string(), values));
            }
            None => self.locals.push((fold.variable.to_string(), if is_list { values } else { keys })),
        }
        let condition_cost = self.estimate_expr(&fold.condition).cost;
        let step = self.estimate_expr(&fold.step);
        self.locals.truncate(outer_len + 1);
        let result = self.estimate_expr(&fold.result);
        self.locals.pop();
        let is_bind = matches!(&fold.range.kind, Kind::List(items) if items.is_empty());
        if is_bind {
            return Node { cost: base_cost.plus(result.cost), ..result };
        }
        let cost = base_cost.plus(result.cost).plus(range.size().times(condition_cost.plus(step.cost)));
        match fold.init.kind {
            // Each iteration adds at most one element.
            Kind::List(_) | Kind::Map(_) => {
                Node { size: Some(range.size()), entry_sizes: step.entry_sizes, ..Node::with_cost(cost) }
            }
            _ => Node { size: init.size, ..Node::with_cost(cost) },
        }
    }
}

fn literal_size(value: &Value) -> Range {
    Range::exactly(value.size())
}

/// The size of a type's values, if the type determines it.
fn fixed_size(ty: &Type) -> Option<Range> {
    match ty {
        Type::Null
        | Type::Bool
        | Type::Int
        | Type::Uint
        | Type::Double
        | Type::Duration
        | Type::Timestamp
        | Type::Type(_) => Some(Range::ONE),
        Type::Opaque(OPTIONAL, params) => params.first().and_then(fixed_size),
        Type::Opaque("kubernetes.NamedFormat", _) => Some(Range { min: 1, max: 64 }),
        Type::Opaque(_, _) => Some(Range::ONE),
        _ => None,
    }
}
