//! Static cost estimation by cel-go's rules, with which Kubernetes rejects expensive validation rules.

use std::rc::Rc;

use crate::ast::{Access, Call, Expr, Fold, Kind, operator};
use crate::function::Known;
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

    fn or(self, other: Self) -> Self {
        Self { min: self.min.min(other.min), max: self.max.max(other.max) }
    }

    /// Applies `rule` to both ends.
    pub(crate) fn by(self, rule: fn(u64) -> u64) -> Self {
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
    Estimator { sizes, locals: Vec::new() }.of(expr).cost
}

/// The estimate for a node.
#[derive(Debug, Clone)]
struct Node {
    cost: Range,
    size: Option<Range>,
    /// The sizes of its keys and elements, if the expression itself built it.
    inside: Option<(Range, Range)>,
    path: Vec<Rc<str>>,
}

impl Node {
    fn costs(cost: Range) -> Self {
        Self { cost, size: None, inside: None, path: Vec::new() }
    }

    fn size(&self) -> Range {
        self.size.unwrap_or(Range::UNKNOWN)
    }

    /// The path of a child. As in cel-go, if the node has no path, the step takes the place of the variable's name. So
    /// an element of `self.split('/')` is estimated to be as large as `self`, and CRDs rely on that.
    fn below(&self, step: &str) -> Vec<Rc<str>> {
        self.path.iter().cloned().chain([step.into()]).collect()
    }
}

struct Estimator<'s> {
    sizes: &'s dyn Sizes,
    locals: Vec<(String, Node)>,
}

impl Estimator<'_> {
    fn of(&mut self, expr: &Expr) -> Node {
        let mut node = match &expr.kind {
            Kind::Literal(value) => Node { size: Some(literal_size(value)), ..Node::costs(Range::ZERO) },
            Kind::Ident(name) => match self.locals.iter().rev().find(|(known, _)| known == &**name) {
                Some((_, node)) => Node { cost: Range::ONE, ..node.clone() },
                None => Node { path: vec![name.trim_start_matches('.').into()], ..Node::costs(Range::ONE) },
            },
            Kind::Select { operand, field, how } => {
                let is_free = match how {
                    Access::Has => true,
                    Access::Optional => false,
                    Access::Value => !matches!(operand.ty, Type::Map(..) | Type::Object(_) | Type::Param(_)),
                };
                let operand = self.of(operand);
                let path = if *how == Access::Optional { Vec::new() } else { operand.below(field) };
                Node { path, ..Node::costs(operand.cost.plus(if is_free { Range::ZERO } else { Range::ONE })) }
            }
            Kind::Call(call) => self.call(call),
            Kind::List(items) => {
                let items: Vec<Node> = items.iter().map(|item| self.of(&item.value)).collect();
                let cost = items.iter().fold(Range::exactly(10), |sum, item| sum.plus(item.cost));
                let item = items.iter().map(Node::size).reduce(Range::or).unwrap_or(Range::ZERO);
                let size = Some(Range::exactly(items.len() as u64));
                Node { size, inside: Some((Range::ONE, item)), ..Node::costs(cost) }
            }
            Kind::Map(entries) => {
                let entries: Vec<_> =
                    entries.iter().map(|entry| (self.of(&entry.key), self.of(&entry.value))).collect();
                let cost = entries.iter().fold(Range::exactly(30), |sum, (k, v)| sum.plus(k.cost).plus(v.cost));
                let key = entries.iter().map(|(key, _)| key.size()).reduce(Range::or).unwrap_or(Range::ZERO);
                let value = entries.iter().map(|(_, value)| value.size()).reduce(Range::or).unwrap_or(Range::ZERO);
                let size = Some(Range::exactly(entries.len() as u64));
                Node { size, inside: Some((key, value)), ..Node::costs(cost) }
            }
            Kind::Struct { fields, .. } => {
                let cost = |sum: Range, field| sum.plus(field);
                Node::costs(fields.iter().map(|field| self.of(&field.value).cost).fold(Range::exactly(40), cost))
            }
            Kind::Fold(fold) => self.fold(fold),
        };
        let is_open = node.size.is_none() || matches!(expr.kind, Kind::Ident(_));
        if let Some(max) = self.size_bound(&node.path).filter(|_| is_open) {
            node.size = Some(Range { min: 0, max });
        } else if node.size.is_none() {
            node.size = size_of(&expr.ty);
        }
        node
    }

    /// The size bound given for a path.
    fn size_bound(&self, path: &[Rc<str>]) -> Option<u64> {
        if path.is_empty() { None } else { self.sizes.max(path) }
    }

    fn call(&mut self, call: &Call) -> Node {
        let args: Vec<Node> = call.target.as_deref().into_iter().chain(&call.args).map(|arg| self.of(arg)).collect();
        let paid = args.iter().fold(Range::ZERO, |sum, arg| sum.plus(arg.cost));
        match (&*call.function, args.as_slice()) {
            // Operands after the first may be short-circuited.
            (operator::AND | operator::OR, [first, ..]) => Node::costs(Range { min: first.cost.min, max: paid.max }),
            (operator::IF, [condition, yes, no]) => Node {
                size: Some(yes.size().or(no.size())),
                inside: yes.inside.zip(no.inside).map(|(yes, no)| (yes.0.or(no.0), yes.1.or(no.1))),
                ..Node::costs(condition.cost.plus(yes.cost.or(no.cost)))
            },
            (operator::INDEX | operator::OPTIONAL_INDEX, [target, _]) => {
                let is_list =
                    call.target.as_deref().or(call.args.first()).is_some_and(|arg| matches!(arg.ty, Type::List(_)));
                let step = if is_list { "@items" } else { "@values" };
                let size = target.inside.map(|(_, value)| value);
                let path = if &*call.function == operator::INDEX { target.below(step) } else { Vec::new() };
                Node { size, path, ..Node::costs(paid.plus(Range::ONE)) }
            }
            (operator::EQUALS | operator::NOT_EQUALS, [a, b]) => {
                let max = a.size().max.min(b.size().max);
                let min = u64::from(max > 0);
                Node::costs(paid.plus(Range { min: min.div_ceil(10), max: max.div_ceil(10) }))
            }
            ("dyn", [arg]) => Node { cost: paid.plus(Range::ONE), ..arg.clone() },
            (_, args) => self.overloads(call, args, paid),
        }
    }

    /// The cost range over all overloads that a call may resolve to.
    fn overloads(&self, call: &Call, args: &[Node], paid: Range) -> Node {
        let Some((function, fitting)) = &call.resolved else { return Node::costs(paid) };
        let exprs = call.target.as_deref().into_iter().chain(&call.args);
        let known: Vec<Known> = exprs.zip(args).map(|(expr, arg)| self.known(expr, arg)).collect();
        let sizes = |bound: fn(Range) -> u64| known.iter().map(|arg| bound(arg.size)).collect::<Vec<u64>>();
        let (least, most) = (sizes(|size| size.min), sizes(|size| size.max));
        let range = |rule: fn(&[u64]) -> u64| Range { min: rule(&least), max: rule(&most) };
        let (mut price, mut size): (Option<Range>, Option<Range>) = (None, None);
        for overload in fitting.iter().filter_map(|i| function.overloads.get(*i)) {
            let (costs, grows) = match overload.estimate {
                Some(estimate) => estimate(&known),
                None => (range(overload.price), overload.grows.map(range)),
            };
            price = Some(price.map_or(costs, |price| price.or(costs)));
            size = match (size, grows) {
                (Some(size), Some(grows)) => Some(size.or(grows)),
                (size, grows) => size.or(grows),
            };
        }
        let price = price.unwrap_or(Range::ONE);
        let inside = match (&*call.function, args) {
            (operator::ADD, [a, b]) => a.inside.zip(b.inside).map(|(a, b)| (a.0.or(b.0), a.1.or(b.1))),
            _ => None,
        };
        Node { size, inside, ..Node::costs(paid.plus(price)) }
    }

    /// What is known of an argument of a call.
    fn known(&self, expr: &Expr, arg: &Node) -> Known {
        let texts = match &expr.ty {
            Type::List(item) if matches!(**item, Type::String | Type::Bytes) => {
                let made = arg.inside.map(|(_, item)| item.max);
                let max = made
                    .or_else(|| self.size_bound(&arg.below("@items")).filter(|_| !arg.path.is_empty()))
                    .unwrap_or(u64::MAX);
                Some(Range { min: 0, max })
            }
            _ => None,
        };
        let number = match &expr.kind {
            Kind::Literal(Value::Int(number)) => Some(u64::try_from(*number).unwrap_or(0)),
            _ => None,
        };
        Known { size: arg.size(), texts, number }
    }

    fn fold(&mut self, fold: &Fold) -> Node {
        let range = self.of(&fold.range);
        let init = self.of(&fold.init);
        let paid = range.cost.plus(init.cost);
        let outside = self.locals.len();
        self.locals.push((fold.accumulator.to_string(), init.clone()));
        let is_list = matches!(fold.range.ty, Type::List(_));
        let element =
            |size: Option<Range>, step: &str| Node { size, path: range.below(step), ..Node::costs(Range::ONE) };
        let keys = element(range.inside.map(|(key, _)| key), if is_list { "@indices" } else { "@keys" });
        let values = element(range.inside.map(|(_, value)| value), if is_list { "@items" } else { "@values" });
        match &fold.second {
            Some(second) => {
                self.locals.push((fold.variable.to_string(), keys));
                self.locals.push((second.to_string(), values));
            }
            None => self.locals.push((fold.variable.to_string(), if is_list { values } else { keys })),
        }
        let turn = self.of(&fold.condition).cost;
        let step = self.of(&fold.step);
        self.locals.truncate(outside + 1);
        let result = self.of(&fold.result);
        self.locals.pop();
        let binds = matches!(&fold.range.kind, Kind::List(items) if items.is_empty());
        if binds {
            return Node { cost: paid.plus(result.cost), ..result };
        }
        let cost = paid.plus(result.cost).plus(range.size().times(turn.plus(step.cost)));
        match fold.init.kind {
            // Each iteration adds at most one element.
            Kind::List(_) | Kind::Map(_) => Node { size: Some(range.size()), inside: step.inside, ..Node::costs(cost) },
            _ => Node { size: init.size, ..Node::costs(cost) },
        }
    }
}

fn literal_size(value: &Value) -> Range {
    Range::exactly(value.size())
}

/// The size of a type's values, if the type determines it.
fn size_of(ty: &Type) -> Option<Range> {
    match ty {
        Type::Null
        | Type::Bool
        | Type::Int
        | Type::Uint
        | Type::Double
        | Type::Duration
        | Type::Timestamp
        | Type::Type(_) => Some(Range::ONE),
        Type::Opaque(OPTIONAL, of) => of.first().and_then(size_of),
        Type::Opaque("kubernetes.NamedFormat", _) => Some(Range { min: 1, max: 64 }),
        Type::Opaque(_, _) => Some(Range::ONE),
        _ => None,
    }
}
