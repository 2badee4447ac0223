//! Evaluation, with a cost charged for each step.
//!
//! Errors are values for comprehensions and logical operators: `a || b` is true if `b` is, even if `a` fails. Only
//! [`Error::Cost`] and [`Error::Interrupted`] abort.

use std::collections::BTreeMap;

use trireme_machinery::codec::MAX_RETAINED_DEPTH;

use crate::ast::Access;
use crate::error::Error;
use crate::function::{Function, Overload};
use crate::meter::{MAX_REQUEST_SIZE, Meter};
use crate::program::{FoldNode, Node, Variables, map_or_object};
use crate::types::{OPTIONAL, Type};
use crate::value::{Key, ListKind, Value};

/// The costs of creating a list, a map and an object.
const LIST_COST: u64 = 10;
const MAP_COST: u64 = 30;
const OBJECT_COST: u64 = 40;
/// The maximum [weight](Value) that an evaluation may hold at once. Cost does not bound it: `flatten` and `+` create
/// millions of elements almost for free.
const MAX_LIVE_WEIGHT: u64 = 2 * MAX_REQUEST_SIZE;

/// A comprehension variable or a bound value.
enum Local<'a> {
    Ready(Result<Value, Error>),
    /// Not evaluated yet.
    Lazy(&'a Node),
    /// Evaluated, with the weight that was allocated for it.
    Computed(Result<Value, Error>, u64),
}

/// One evaluation.
pub(crate) struct Evaluator<'a> {
    variables: &'a dyn Variables,
    meter: &'a mut Meter,
    /// The variables in scope, innermost last.
    locals: Vec<Local<'a>>,
    /// The weight of the allocated values that the enclosing steps still hold.
    live_weight: u64,
    /// The weight of the values in [`Local::Computed`].
    bound_weight: u64,
}

impl<'a> Evaluator<'a> {
    pub(crate) fn new(variables: &'a dyn Variables, meter: &'a mut Meter) -> Self {
        Self { variables, meter, locals: Vec::new(), live_weight: 0, bound_weight: 0 }
    }

    pub(crate) fn eval(&mut self, node: &'a Node) -> Result<Value, Error> {
        let before = self.live_weight;
        let value = self.compute(node);
        self.release(before, &value);
        if self.live_weight + self.bound_weight > MAX_LIVE_WEIGHT { Err(Error::Cost) } else { value }
    }

    /// Releases the weight allocated since `before`, except what `result` can still hold.
    fn release(&mut self, before: u64, result: &Result<Value, Error>) {
        self.live_weight = self.live_weight.min(before.saturating_add(result.as_ref().map_or(0, Value::weight)));
    }

    fn compute(&mut self, node: &'a Node) -> Result<Value, Error> {
        match node {
            Node::Constant(value) => Ok(value.clone()),
            Node::Variable { name, cost } => {
                self.meter.charge(*cost)?;
                self.variables.get(name).ok_or_else(|| Error::evaluate(format!("no such attribute(s): {name}")))
            }
            Node::Local { slot, cost } => {
                self.meter.charge(*cost)?;
                self.read_local(*slot)
            }
            Node::Select { operand, field, access, cost } => {
                let operand = self.eval_operand(operand, *cost)?;
                if *access == Access::Has {
                    self.meter.charge(*cost)?;
                    let found = self.find(&operand, field, true)?;
                    return Ok(Value::Bool(!matches!(found, None | Some(Value::Optional(None)))));
                }
                self.select(&operand, field, *access == Access::Optional, *cost)
            }
            Node::Index { operand, index, optional, cost } => {
                let operand = self.eval_operand(operand, *cost)?;
                let index = self.eval(index);
                let index = index.or_else(|error| self.charge_unless_fatal(cost - u64::from(*optional), Err(error)))?;
                self.select(&operand, &index, *optional, *cost)
            }
            Node::InConstants { item, list, index } => {
                let item = self.eval(item)?;
                Ok(Value::Bool(index.find(&ListKind::Set, list.as_slice(), &item).is_some()))
            }
            Node::All(terms) => self.logical(terms, false),
            Node::Any(terms) => self.logical(terms, true),
            Node::If(parts) => {
                let [condition, if_true, if_false] = &**parts;
                if self.eval(condition)?.as_bool()? { self.eval(if_true) } else { self.eval(if_false) }
            }
            Node::Equals { operands, is_eq } => {
                let [a, b] = &**operands;
                let (a, b) = (propagate_fatal(self.eval(a))?, propagate_fatal(self.eval(b))?);
                let size = |side: &Result<Value, Error>| side.as_ref().map_or(1, Value::size);
                let is_opaque_eq = *is_eq && matches!(a, Ok(Value::Opaque(_)));
                self.meter.charge(if is_opaque_eq { 1 } else { size(&a).min(size(&b)).div_ceil(10) })?;
                Ok(Value::Bool(a?.equals(&b?) == *is_eq))
            }
            Node::NotStrictlyFalse(term) => {
                self.meter.charge(1)?;
                match self.eval(term) {
                    Err(error) if error.is_fatal() => Err(error),
                    Ok(Value::Bool(value)) => Ok(Value::Bool(value)),
                    _ => Ok(Value::Bool(true)),
                }
            }
            Node::OptionalOr { operands, unwraps } => {
                let [first, second] = &**operands;
                match self.eval(first)? {
                    Value::Optional(None) => self.eval(second),
                    Value::Optional(Some(value)) if *unwraps => Ok(value.as_ref().clone()),
                    value @ Value::Optional(_) => Ok(value),
                    _ => Err(Error::no_such_overload()),
                }
            }
            Node::Call { function, overloads: matching, args, has_pattern } => {
                self.call(function, matching, args, *has_pattern)
            }
            Node::List(items) => {
                let items = self.eval_items(items);
                let items = self.charge_unless_fatal(LIST_COST, items)?;
                self.track_allocation(Value::list(items))
            }
            Node::Map { entries, object } => {
                let entries = self.eval_entries(entries);
                let entries =
                    self.charge_unless_fatal(if object.is_some() { OBJECT_COST } else { MAP_COST }, entries)?;
                self.track_allocation(map_or_object(object.as_ref(), entries))
            }
            Node::Push { list, item } => {
                let list_cost = if matches!(**item, Node::Constant(_)) { 0 } else { LIST_COST };
                let item = self.eval(item);
                let item = self.charge_unless_fatal(2 + list_cost, item)?;
                self.live_weight += item.weight();
                match self.take_accumulator(*list)? {
                    Value::List(list) => self.check_limits(Value::List(list.plus(&std::iter::once(item).collect()))),
                    _ => Err(Error::no_such_overload()),
                }
            }
            Node::Insert { map, entries } => {
                let entries = entries.iter().map(|entry| self.eval(entry)).collect::<Result<Vec<_>, _>>();
                let entries = self.charge_unless_fatal(2, entries)?;
                self.live_weight += entries.iter().map(Value::weight).sum::<u64>();
                let map = match (self.take_accumulator(*map)?, entries.as_slice()) {
                    (Value::Map(map), [key, value]) => map.insert(Key::new(key)?, value.clone())?,
                    (Value::Map(mut map), [Value::Map(other)]) => {
                        for (key, value) in other.iter() {
                            map = map.insert(key.clone(), value.clone())?;
                        }
                        map
                    }
                    _ => return Err(Error::no_such_overload()),
                };
                self.check_limits(Value::Map(map))
            }
            Node::Fold(fold) => self.fold(fold),
            Node::Bind { parts, is_lazy } => {
                let [value, result] = &**parts;
                let value =
                    if *is_lazy { Local::Lazy(value) } else { Local::Ready(propagate_fatal(self.eval(value))?) };
                let slot = self.locals.len();
                self.locals.push(value);
                let result = self.eval(result);
                if let Some(Local::Computed(_, weight)) = self.locals.get(slot) {
                    (self.bound_weight, self.live_weight) = (self.bound_weight - weight, self.live_weight + weight);
                }
                self.locals.truncate(slot);
                result
            }
        }
    }

    /// Charges a step's cost whether or not `result` is an error, since upstream counts errors like values.
    fn charge_unless_fatal<T>(&mut self, cost: u64, result: Result<T, Error>) -> Result<T, Error> {
        if !matches!(&result, Err(error) if error.is_fatal()) {
            self.meter.charge(cost)?;
        }
        result
    }

    /// Evaluates the operand of a lookup step that costs `cost`. The start of the lookup is charged in any case.
    fn eval_operand(&mut self, node: &'a Node, cost: u64) -> Result<Value, Error> {
        self.eval(node).or_else(|error| self.charge_unless_fatal(cost.saturating_sub(1), Err(error)))
    }

    fn eval_items(&mut self, items: &'a [(Node, bool)]) -> Result<Vec<Value>, Error> {
        let mut list = Vec::with_capacity(items.len());
        for (item, optional) in items {
            let value = self.eval(item)?;
            list.extend(entry_value(value, *optional, "list element")?);
        }
        Ok(list)
    }

    fn eval_entries(&mut self, entries: &'a [(Node, Node, bool)]) -> Result<BTreeMap<Key, Value>, Error> {
        let mut map = BTreeMap::new();
        for (key, value, optional) in entries {
            let key = Key::new(&self.eval(key)?)?;
            let value = self.eval(value)?;
            if let Some(value) = entry_value(value, *optional, "entry")? {
                map.insert(key, value);
            }
        }
        Ok(map)
    }

    /// Reads a local. A lazy value is evaluated now, in the scope in which it was bound.
    fn read_local(&mut self, slot: usize) -> Result<Value, Error> {
        let node = match self.locals.get(slot) {
            Some(Local::Ready(value) | Local::Computed(value, _)) => return value.clone(),
            Some(Local::Lazy(node)) => *node,
            None => return Err(Error::no_such_overload()),
        };
        let (inner_scopes, before) = (self.locals.split_off(slot), self.live_weight);
        let value = propagate_fatal(self.eval(node))?;
        self.locals.truncate(slot);
        self.locals.extend(inner_scopes);
        if let Some(local) = self.locals.get_mut(slot) {
            let weight = self.live_weight - before;
            (self.bound_weight, self.live_weight) = (self.bound_weight + weight, before);
            *local = Local::Computed(value.clone(), weight);
        }
        value
    }

    /// Takes a loop's accumulator, so that it can be modified in place. The loop puts the result back.
    fn take_accumulator(&mut self, slot: usize) -> Result<Value, Error> {
        match self.locals.get_mut(slot) {
            Some(Local::Ready(value)) => std::mem::replace(value, Ok(Value::Null)),
            _ => Err(Error::no_such_overload()),
        }
    }

    /// Evaluates terms joined by `||` (`decisive` is true) or `&&`. A decisive term determines the result even if
    /// others fail.
    fn logical(&mut self, terms: &'a [Node], decisive: bool) -> Result<Value, Error> {
        let mut first_error = None;
        for term in terms {
            match self.eval(term) {
                Ok(Value::Bool(value)) if value == decisive => return Ok(Value::Bool(decisive)),
                Ok(Value::Bool(_)) => {}
                Err(error) if error.is_fatal() => return Err(error),
                Ok(_) => first_error = first_error.or(Some(Error::no_such_overload())),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        first_error.map_or(Ok(Value::Bool(!decisive)), Err)
    }

    /// One lookup step, which is charged unless it ends at an empty optional.
    fn select(&mut self, operand: &Value, key: &Value, optional: bool, cost: u64) -> Result<Value, Error> {
        if !optional && !matches!(operand, Value::Optional(_)) {
            self.meter.charge(cost)?;
            return self.lookup(operand, key, false);
        }
        let found = self.lookup(operand, key, true)?;
        let is_missing = matches!(found, Value::Optional(None));
        self.meter.charge(if is_missing { cost - 1 } else { cost })?;
        Ok(found)
    }

    /// Looks up a field, key or index of `operand`. Selecting from an optional gives an optional.
    fn lookup(&mut self, operand: &Value, key: &Value, optional: bool) -> Result<Value, Error> {
        match operand {
            Value::Optional(None) => return Ok(Value::Optional(None)),
            Value::Optional(Some(inner)) => return self.lookup(inner, key, true),
            _ => {}
        }
        match self.find(operand, key, optional)? {
            Some(value) if optional => Ok(Value::some(value)),
            Some(value) => Ok(value),
            None if optional => Ok(Value::Optional(None)),
            None if matches!(operand, Value::List(_)) => Err(Error::evaluate(format!("index out of bounds: {key}"))),
            None => Err(Error::NoSuchKey(key.to_string().into())),
        }
    }

    /// Looks up a key; `None` if it is absent. In a `presence_test`, a value that cannot have keys also gives `None`.
    fn find(&mut self, operand: &Value, key: &Value, presence_test: bool) -> Result<Option<Value>, Error> {
        match (operand, key) {
            (Value::Map(map), key) => Ok(map.find(&Key::new(key)?)),
            (Value::Fields(fields), Value::String(name)) => fields.get(name, self.meter).transpose(),
            (Value::List(list), key) => {
                let index = match Key::new(key) {
                    Ok(Key::Int(index)) => index,
                    _ if matches!(key, Value::Double(_) | Value::Uint(_)) => {
                        return Err(Error::evaluate(format!("unsupported index value {key} in list")));
                    }
                    _ => {
                        let ty = key.type_of();
                        return Err(Error::evaluate(format!("unsupported index type '{}' in list", ty.name())));
                    }
                };
                Ok(usize::try_from(index).ok().and_then(|index| list.get(index)).cloned())
            }
            (Value::Optional(Some(inner)), key) => self.find(inner, key, presence_test),
            _ if presence_test => Ok(None),
            _ => Err(Error::NoSuchKey(key.to_string().into())),
        }
    }

    /// Calls the overload that accepts these arguments. A failure before the call is charged like a call.
    fn call(
        &mut self,
        function: &Function,
        matching: &[usize],
        nodes: &'a [Node],
        has_pattern: bool,
    ) -> Result<Value, Error> {
        let stops_early = has_pattern || function.stops_on_arg_error(matching.len(), nodes.len());
        let (mut args, mut sizes, mut first_error) =
            (Vec::with_capacity(nodes.len()), Vec::with_capacity(nodes.len()), None);
        for node in nodes {
            match propagate_fatal(self.eval(node))? {
                Ok(value) => {
                    sizes.push(value.size());
                    args.push(value);
                }
                // The remaining arguments are not evaluated, so the call's cost is unknown.
                Err(error) if stops_early && sizes.len() + 1 < nodes.len() => return Err(error),
                Err(error) => {
                    sizes.push(1);
                    first_error = first_error.or(Some(error));
                }
            }
        }
        let overload_at = |i: &usize| function.overloads.get(*i);
        let overload = match first_error {
            Some(error) => Err(error),
            None => {
                let found = matching.iter().filter_map(overload_at).find(|overload| accepts_args(overload, &args));
                found.ok_or_else(|| no_overload_error(function, &args))
            }
        };
        let cost = match &overload {
            _ if matching.len() > 1 && function.has_overload_cost() => 1,
            Ok(overload) => (overload.cost)(&sizes),
            // At least one, since some overloads charge their cost while they run.
            Err(_) => matching.iter().find_map(overload_at).map_or(1, |overload| (overload.cost)(&sizes).max(1)),
        };
        self.meter.charge(cost)?;
        let overload = overload?;
        let result = match (overload.regex_search, args.as_slice()) {
            (Some(search), [_, Value::String(text), ..]) => {
                // As upstream, compiling adds no cost to the search, so only the deadline bounds it.
                self.meter.check_interrupt()?;
                search(crate::pattern(text).as_deref().map_err(Clone::clone), &args, self.meter)?
            }
            _ => (overload.body)(&args, self.meter)?,
        };
        self.track_allocation(result)
    }

    /// Accounts for a newly allocated value.
    fn track_allocation(&mut self, value: Value) -> Result<Value, Error> {
        self.live_weight = self.live_weight.saturating_add(value.weight());
        self.check_limits(value)
    }

    /// Charges for a value that is larger than any input could be. Depth is limited too, so that walkers may recurse.
    fn check_limits(&mut self, value: Value) -> Result<Value, Error> {
        self.meter.charge_size(value.weight())?;
        if value.height() > MAX_RETAINED_DEPTH {
            return Err(Error::evaluate("exceeded max depth"));
        }
        Ok(value)
    }

    fn fold(&mut self, fold: &'a FoldNode) -> Result<Value, Error> {
        let range = self.eval(&fold.range)?;
        let before = self.live_weight;
        let init = propagate_fatal(self.eval(&fold.init))?;
        let slot = self.locals.len();
        self.locals.push(Local::Ready(init));
        let outcome = match &range {
            Value::List(list) => list.iter().enumerate().try_for_each(|(i, item)| {
                let index = || Value::Int(i64::try_from(i).unwrap_or(i64::MAX));
                let bindings =
                    if fold.has_two_variables { (index(), Some(item.clone())) } else { (item.clone(), None) };
                self.iterate(fold, slot, before, bindings)
            }),
            Value::Map(map) => map.iter().try_for_each(|(key, value)| {
                self.iterate(fold, slot, before, (key.value(), fold.has_two_variables.then(|| value.clone())))
            }),
            other => Err(Some(Error::evaluate(format!("got '{}', expected iterable type", other.type_of().name())))),
        };
        self.locals.truncate(slot + 1);
        let result = match outcome {
            Err(Some(error)) => Err(error),
            _ => self.eval(&fold.result),
        };
        self.locals.truncate(slot);
        result
    }

    /// Runs one loop iteration with these variable values. It ends the loop on an error, or when the condition no
    /// longer holds. `before` is the weight held outside the loop.
    fn iterate(
        &mut self,
        fold: &'a FoldNode,
        slot: usize,
        before: u64,
        bindings: (Value, Option<Value>),
    ) -> Result<(), Option<Error>> {
        self.locals.truncate(slot + 1);
        self.locals.push(Local::Ready(Ok(bindings.0)));
        self.locals.extend(bindings.1.map(|value| Local::Ready(Ok(value))));
        if matches!(propagate_fatal(self.eval(&fold.condition)).map_err(Some)?, Ok(Value::Bool(false))) {
            return Err(None);
        }
        let next = propagate_fatal(self.eval(&fold.step)).map_err(Some)?;
        self.release(before, &next);
        if let Some(accumulator) = self.locals.get_mut(slot) {
            *accumulator = Local::Ready(next);
        }
        self.meter.count_iteration().map_err(Some)
    }
}

/// Separates errors that abort the evaluation from results that a loop can store in its accumulator.
fn propagate_fatal(result: Result<Value, Error>) -> Result<Result<Value, Error>, Error> {
    match result {
        Err(error) if error.is_fatal() => Err(error),
        other => Ok(other),
    }
}

/// The value to put into a list, map or object; `None` for an empty optional.
fn entry_value(value: Value, optional: bool, kind: &str) -> Result<Option<Value>, Error> {
    match value {
        value if !optional => Ok(Some(value)),
        Value::Optional(value) => Ok(value.map(|value| value.as_ref().clone())),
        value => Err(Error::evaluate(format!("cannot initialize optional {kind} from non-optional value {value}"))),
    }
}

/// The error for when no overload accepts these values.
fn no_overload_error(function: &Function, args: &[Value]) -> Error {
    if function.name.starts_with(['_', '!', '-', '@']) {
        return Error::no_such_overload();
    }
    let types: Vec<String> = args.iter().map(|arg| arg.type_of().name().to_owned()).collect();
    Error::NoSuchOverload(Some(format!("{}({})", function.name, types.join(", ")).into()))
}

/// Whether an overload accepts these values.
fn accepts_args(overload: &Overload, args: &[Value]) -> bool {
    overload.params.len() == args.len() && overload.params.iter().zip(args).all(|(param, arg)| has_type(param, arg))
}

/// Whether a value has a type, as far as a shallow check can tell.
fn has_type(ty: &Type, value: &Value) -> bool {
    match (ty, value) {
        (Type::Dyn | Type::Param(_), _)
        | (Type::Null, Value::Null)
        | (Type::Bool, Value::Bool(_))
        | (Type::Int, Value::Int(_))
        | (Type::Uint, Value::Uint(_))
        | (Type::Double, Value::Double(_))
        | (Type::String, Value::String(_))
        | (Type::Bytes, Value::Bytes(_))
        | (Type::Duration, Value::Duration(_))
        | (Type::Timestamp, Value::Timestamp(_))
        | (Type::Type(_), Value::Type(_))
        | (Type::Object(_), Value::Map(_))
        | (Type::Opaque(OPTIONAL, _), Value::Optional(_)) => true,
        (Type::List(item), Value::List(list)) => list.get(0).is_none_or(|first| has_type(item, first)),
        (Type::Map(key, value_type), Value::Map(map)) => {
            map.iter().next().is_none_or(|(first, value)| has_type(key, &first.value()) && has_type(value_type, value))
        }
        (Type::Opaque(name, _), Value::Opaque(value)) => *name == value.type_name(),
        _ => false,
    }
}
