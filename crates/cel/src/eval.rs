//! Evaluation, with a cost charged for each step.
//!
//! Errors are values for comprehensions and logical operators: `a || b` is true if `b` is, even if `a` fails. Only
//! [`Error::Cost`] and [`Error::Interrupted`] abort.

use std::collections::BTreeMap;

use trireme_machinery::codec::KEPT_DEPTH;

use crate::ast::Access;
use crate::error::Error;
use crate::function::{Function, Overload};
use crate::meter::{MAX_REQUEST_SIZE, Meter};
use crate::program::{FoldNode, Node, Variables, container};
use crate::types::{OPTIONAL, Type};
use crate::value::{Key, ListKind, Value};

/// The costs of creating a list, a map and an object.
const LIST: u64 = 10;
const MAP: u64 = 30;
const OBJECT: u64 = 40;
/// The maximum [weight](Value) that an evaluation may hold at once. Cost does not bound it: `flatten` and `+` create
/// millions of elements almost for free.
const MAX_HELD: u64 = 2 * MAX_REQUEST_SIZE;

/// A comprehension variable or a bound value.
enum Local<'a> {
    Known(Result<Value, Error>),
    /// Not evaluated yet.
    Waits(&'a Node),
    /// Evaluated, with the weight that was allocated for it.
    Computed(Result<Value, Error>, u64),
}

/// One evaluation.
pub(crate) struct Run<'a> {
    variables: &'a dyn Variables,
    meter: &'a mut Meter,
    /// The variables in scope, innermost last.
    locals: Vec<Local<'a>>,
    /// The weight of the allocated values that the enclosing steps still hold.
    held: u64,
    /// The same for the values in [`Local::Computed`].
    named: u64,
}

impl<'a> Run<'a> {
    pub(crate) fn new(variables: &'a dyn Variables, meter: &'a mut Meter) -> Self {
        Self { variables, meter, locals: Vec::new(), held: 0, named: 0 }
    }

    pub(crate) fn value(&mut self, node: &'a Node) -> Result<Value, Error> {
        let before = self.held;
        let value = self.compute(node);
        self.release(before, &value);
        if self.held + self.named > MAX_HELD { Err(Error::Cost) } else { value }
    }

    /// Releases the weight allocated since `before`, except what `result` can still hold.
    fn release(&mut self, before: u64, result: &Result<Value, Error>) {
        self.held = self.held.min(before.saturating_add(result.as_ref().map_or(0, Value::weight)));
    }

    fn compute(&mut self, node: &'a Node) -> Result<Value, Error> {
        match node {
            Node::Constant(value) => Ok(value.clone()),
            Node::Variable { name, cost } => {
                self.meter.charge(*cost)?;
                self.variables.get(name).ok_or_else(|| Error::evaluate(format!("no such attribute(s): {name}")))
            }
            Node::Local { place, cost } => {
                self.meter.charge(*cost)?;
                self.local(*place)
            }
            Node::Select { operand, field, how, cost } => {
                let operand = self.operand(operand, *cost)?;
                if *how == Access::Has {
                    self.meter.charge(*cost)?;
                    let found = self.find(&operand, field, true)?;
                    return Ok(Value::Bool(!matches!(found, None | Some(Value::Optional(None)))));
                }
                self.step(&operand, field, *how == Access::Optional, *cost)
            }
            Node::Index { operand, index, optional, cost } => {
                let operand = self.operand(operand, *cost)?;
                let index = self.value(index);
                let index = index.or_else(|error| self.paid(cost - u64::from(*optional), Err(error)))?;
                self.step(&operand, &index, *optional, *cost)
            }
            Node::Among { item, list, index } => {
                let item = self.value(item)?;
                Ok(Value::Bool(index.find(&ListKind::Set, list.as_slice(), &item).is_some()))
            }
            Node::All(terms) => self.logical(terms, false),
            Node::Any(terms) => self.logical(terms, true),
            Node::If(parts) => {
                let [condition, yes, no] = &**parts;
                if self.value(condition)?.as_bool()? { self.value(yes) } else { self.value(no) }
            }
            Node::Equals { operands, same } => {
                let [a, b] = &**operands;
                let (a, b) = (settled(self.value(a))?, settled(self.value(b))?);
                let size = |side: &Result<Value, Error>| side.as_ref().map_or(1, Value::size);
                let is_named = *same && matches!(a, Ok(Value::Opaque(_)));
                self.meter.charge(if is_named { 1 } else { size(&a).min(size(&b)).div_ceil(10) })?;
                Ok(Value::Bool(a?.equals(&b?) == *same))
            }
            Node::GoesOn(term) => {
                self.meter.charge(1)?;
                match self.value(term) {
                    Err(error) if error.is_final() => Err(error),
                    Ok(Value::Bool(value)) => Ok(Value::Bool(value)),
                    _ => Ok(Value::Bool(true)),
                }
            }
            Node::Otherwise { operands, plain } => {
                let [first, second] = &**operands;
                match self.value(first)? {
                    Value::Optional(None) => self.value(second),
                    Value::Optional(Some(value)) if *plain => Ok(value.as_ref().clone()),
                    value @ Value::Optional(_) => Ok(value),
                    _ => Err(Error::no_such_overload()),
                }
            }
            Node::Call { function, fitting, args, has_pattern } => self.call(function, fitting, args, *has_pattern),
            Node::List(items) => {
                let items = self.items(items);
                let items = self.paid(LIST, items)?;
                self.made(Value::list(items))
            }
            Node::Map { entries, object } => {
                let entries = self.entries(entries);
                let entries = self.paid(if object.is_some() { OBJECT } else { MAP }, entries)?;
                self.made(container(object.as_ref(), entries))
            }
            Node::Push { list, item } => {
                let made = if matches!(**item, Node::Constant(_)) { 0 } else { LIST };
                let item = self.value(item);
                let item = self.paid(2 + made, item)?;
                self.held += item.weight();
                match self.take(*list)? {
                    Value::List(list) => self.grown(Value::List(list.plus(&std::iter::once(item).collect()))),
                    _ => Err(Error::no_such_overload()),
                }
            }
            Node::Insert { map, entries } => {
                let entries = entries.iter().map(|entry| self.value(entry)).collect::<Result<Vec<_>, _>>();
                let entries = self.paid(2, entries)?;
                self.held += entries.iter().map(Value::weight).sum::<u64>();
                let map = match (self.take(*map)?, entries.as_slice()) {
                    (Value::Map(map), [key, value]) => map.insert(Key::new(key)?, value.clone())?,
                    (Value::Map(mut map), [Value::Map(more)]) => {
                        for (key, value) in more.iter() {
                            map = map.insert(key.clone(), value.clone())?;
                        }
                        map
                    }
                    _ => return Err(Error::no_such_overload()),
                };
                self.grown(Value::Map(map))
            }
            Node::Fold(fold) => self.fold(fold),
            Node::Named { parts, waits } => {
                let [value, result] = &**parts;
                let value = if *waits { Local::Waits(value) } else { Local::Known(settled(self.value(value))?) };
                let place = self.locals.len();
                self.locals.push(value);
                let result = self.value(result);
                if let Some(Local::Computed(_, made)) = self.locals.get(place) {
                    (self.named, self.held) = (self.named - made, self.held + made);
                }
                self.locals.truncate(place);
                result
            }
        }
    }

    /// Charges a step's cost whether or not `part` failed, since upstream counts errors like values.
    fn paid<T>(&mut self, cost: u64, part: Result<T, Error>) -> Result<T, Error> {
        if !matches!(&part, Err(error) if error.is_final()) {
            self.meter.charge(cost)?;
        }
        part
    }

    /// Evaluates the operand of a lookup step that costs `cost`. The start of the lookup is charged in any case.
    fn operand(&mut self, node: &'a Node, cost: u64) -> Result<Value, Error> {
        self.value(node).or_else(|error| self.paid(cost.saturating_sub(1), Err(error)))
    }

    fn items(&mut self, items: &'a [(Node, bool)]) -> Result<Vec<Value>, Error> {
        let mut list = Vec::with_capacity(items.len());
        for (item, optional) in items {
            let value = self.value(item)?;
            list.extend(present(value, *optional, "list element")?);
        }
        Ok(list)
    }

    fn entries(&mut self, entries: &'a [(Node, Node, bool)]) -> Result<BTreeMap<Key, Value>, Error> {
        let mut map = BTreeMap::new();
        for (key, value, optional) in entries {
            let key = Key::new(&self.value(key)?)?;
            let value = self.value(value)?;
            if let Some(value) = present(value, *optional, "entry")? {
                map.insert(key, value);
            }
        }
        Ok(map)
    }

    /// Reads a local. A lazy value is evaluated now, in the scope in which it was bound.
    fn local(&mut self, place: usize) -> Result<Value, Error> {
        let node = match self.locals.get(place) {
            Some(Local::Known(value) | Local::Computed(value, _)) => return value.clone(),
            Some(Local::Waits(node)) => *node,
            None => return Err(Error::no_such_overload()),
        };
        let (inside, before) = (self.locals.split_off(place), self.held);
        let value = settled(self.value(node))?;
        self.locals.truncate(place);
        self.locals.extend(inside);
        if let Some(local) = self.locals.get_mut(place) {
            let made = self.held - before;
            (self.named, self.held) = (self.named + made, before);
            *local = Local::Computed(value.clone(), made);
        }
        value
    }

    /// Takes a loop's accumulator, so that it can be modified in place. The loop puts the result back.
    fn take(&mut self, place: usize) -> Result<Value, Error> {
        match self.locals.get_mut(place) {
            Some(Local::Known(value)) => std::mem::replace(value, Ok(Value::Null)),
            _ => Err(Error::no_such_overload()),
        }
    }

    /// Evaluates terms joined by `||` (`decisive` is true) or `&&`. A decisive term determines the result even if
    /// others fail.
    fn logical(&mut self, terms: &'a [Node], decisive: bool) -> Result<Value, Error> {
        let mut failed = None;
        for term in terms {
            match self.value(term) {
                Ok(Value::Bool(value)) if value == decisive => return Ok(Value::Bool(decisive)),
                Ok(Value::Bool(_)) => {}
                Err(error) if error.is_final() => return Err(error),
                Ok(_) => failed = failed.or(Some(Error::no_such_overload())),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        failed.map_or(Ok(Value::Bool(!decisive)), Err)
    }

    /// One lookup step, which is charged unless it ends at an empty optional.
    fn step(&mut self, operand: &Value, key: &Value, optional: bool, cost: u64) -> Result<Value, Error> {
        if !optional && !matches!(operand, Value::Optional(_)) {
            self.meter.charge(cost)?;
            return self.found(operand, key, false);
        }
        let found = self.found(operand, key, true)?;
        let is_missing = matches!(found, Value::Optional(None));
        self.meter.charge(if is_missing { cost - 1 } else { cost })?;
        Ok(found)
    }

    /// Looks up a field, key or index of `operand`. Selecting from an optional gives an optional.
    fn found(&mut self, operand: &Value, key: &Value, optional: bool) -> Result<Value, Error> {
        match operand {
            Value::Optional(None) => return Ok(Value::Optional(None)),
            Value::Optional(Some(inside)) => return self.found(inside, key, true),
            _ => {}
        }
        match self.find(operand, key, optional)? {
            Some(value) if optional => Ok(Value::some(value)),
            Some(value) => Ok(value),
            None if optional => Ok(Value::Optional(None)),
            None if matches!(operand, Value::List(_)) => Err(Error::evaluate(format!("index out of bounds: {key}"))),
            None => Err(Error::evaluate(format!("no such key: {key}"))),
        }
    }

    /// Looks up a key; `None` if it is absent. If the key is only `tested`, a value that cannot have keys also gives
    /// `None`.
    fn find(&mut self, operand: &Value, key: &Value, tested: bool) -> Result<Option<Value>, Error> {
        match (operand, key) {
            (Value::Map(map), key) => Ok(map.get(&Key::new(key)?).cloned()),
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
            (Value::Optional(Some(inside)), key) => self.find(inside, key, tested),
            _ if tested => Ok(None),
            _ => Err(Error::evaluate(format!("no such key: {key}"))),
        }
    }

    /// Calls the overload that accepts these arguments. A failure before the call is charged like a call.
    fn call(
        &mut self,
        function: &Function,
        fitting: &[usize],
        nodes: &'a [Node],
        has_pattern: bool,
    ) -> Result<Value, Error> {
        let stops = has_pattern || function.stops_early(fitting.len(), nodes.len());
        let (mut args, mut sizes, mut failed) =
            (Vec::with_capacity(nodes.len()), Vec::with_capacity(nodes.len()), None);
        for node in nodes {
            match settled(self.value(node))? {
                Ok(value) => {
                    sizes.push(value.size());
                    args.push(value);
                }
                // The remaining arguments are not evaluated, so the call's cost is unknown.
                Err(error) if stops && sizes.len() + 1 < nodes.len() => return Err(error),
                Err(error) => {
                    sizes.push(1);
                    failed = failed.or(Some(error));
                }
            }
        }
        let known = |i: &usize| function.overloads.get(*i);
        let overload = match failed {
            Some(error) => Err(error),
            None => {
                let found = fitting.iter().filter_map(known).find(|overload| takes(overload, &args));
                found.ok_or_else(|| no_overload(function, &args))
            }
        };
        let cost = match &overload {
            _ if fitting.len() > 1 && function.is_priced_by_overload() => 1,
            Ok(overload) => (overload.price)(&sizes),
            // At least one, since some overloads charge their cost while they run.
            Err(_) => fitting.iter().find_map(known).map_or(1, |overload| (overload.price)(&sizes).max(1)),
        };
        self.meter.charge(cost)?;
        let overload = overload?;
        let result = match (overload.search, args.as_slice()) {
            (Some(search), [_, Value::String(text), ..]) => {
                // As upstream, compiling adds no cost to the search, so only the deadline bounds it.
                self.meter.check_interrupt()?;
                search(crate::pattern(text).as_deref().map_err(Clone::clone), &args, self.meter)?
            }
            _ => (overload.body)(&args, self.meter)?,
        };
        self.made(result)
    }

    /// Accounts for a newly allocated value.
    fn made(&mut self, value: Value) -> Result<Value, Error> {
        self.held = self.held.saturating_add(value.weight());
        self.grown(value)
    }

    /// Charges for a value that is larger than any input could be. Depth is limited too, so that walkers may recurse.
    fn grown(&mut self, value: Value) -> Result<Value, Error> {
        self.meter.grow(value.weight())?;
        if value.height() > KEPT_DEPTH {
            return Err(Error::evaluate("exceeded max depth"));
        }
        Ok(value)
    }

    fn fold(&mut self, fold: &'a FoldNode) -> Result<Value, Error> {
        let range = self.value(&fold.range)?;
        let before = self.held;
        let init = settled(self.value(&fold.init))?;
        let place = self.locals.len();
        self.locals.push(Local::Known(init));
        let ended = match &range {
            Value::List(list) => list.iter().enumerate().try_for_each(|(i, item)| {
                let index = || Value::Int(i64::try_from(i).unwrap_or(i64::MAX));
                let names = if fold.pairs { (index(), Some(item.clone())) } else { (item.clone(), None) };
                self.turn(fold, place, before, names)
            }),
            Value::Map(map) => map.iter().try_for_each(|(key, value)| {
                self.turn(fold, place, before, (key.value(), fold.pairs.then(|| value.clone())))
            }),
            other => Err(Some(Error::evaluate(format!("got '{}', expected iterable type", other.type_of().name())))),
        };
        self.locals.truncate(place + 1);
        let result = match ended {
            Err(Some(error)) => Err(error),
            _ => self.value(&fold.result),
        };
        self.locals.truncate(place);
        result
    }

    /// Runs one loop iteration with these variable values. It ends the loop on an error, or when the condition no
    /// longer holds. `before` is the weight held outside the loop.
    fn turn(
        &mut self,
        fold: &'a FoldNode,
        place: usize,
        before: u64,
        names: (Value, Option<Value>),
    ) -> Result<(), Option<Error>> {
        self.locals.truncate(place + 1);
        self.locals.push(Local::Known(Ok(names.0)));
        self.locals.extend(names.1.map(|value| Local::Known(Ok(value))));
        if matches!(settled(self.value(&fold.condition)).map_err(Some)?, Ok(Value::Bool(false))) {
            return Err(None);
        }
        let next = settled(self.value(&fold.step)).map_err(Some)?;
        self.release(before, &next);
        if let Some(accumulator) = self.locals.get_mut(place) {
            *accumulator = Local::Known(next);
        }
        self.meter.turn().map_err(Some)
    }
}

/// Separates errors that abort the evaluation from results that a loop can carry.
fn settled(result: Result<Value, Error>) -> Result<Result<Value, Error>, Error> {
    match result {
        Err(error) if error.is_final() => Err(error),
        other => Ok(other),
    }
}

/// The value to put into a list, map or object; `None` for an empty optional.
fn present(value: Value, optional: bool, what: &str) -> Result<Option<Value>, Error> {
    match value {
        value if !optional => Ok(Some(value)),
        Value::Optional(value) => Ok(value.map(|value| value.as_ref().clone())),
        value => Err(Error::evaluate(format!("cannot initialize optional {what} from non-optional value {value}"))),
    }
}

/// The error for when no overload accepts these values.
fn no_overload(function: &Function, args: &[Value]) -> Error {
    if function.name.starts_with(['_', '!', '-', '@']) {
        return Error::no_such_overload();
    }
    let types: Vec<String> = args.iter().map(|arg| arg.type_of().name().to_owned()).collect();
    Error::evaluate(format!("no such overload: {}({})", function.name, types.join(", ")))
}

/// Whether an overload accepts these values.
fn takes(overload: &Overload, args: &[Value]) -> bool {
    overload.params.len() == args.len() && overload.params.iter().zip(args).all(|(param, arg)| admits(param, arg))
}

/// Whether a value has a type, as far as a shallow check can tell.
fn admits(ty: &Type, value: &Value) -> bool {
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
        (Type::List(item), Value::List(list)) => list.get(0).is_none_or(|first| admits(item, first)),
        (Type::Map(key, of), Value::Map(map)) => {
            map.iter().next().is_none_or(|(first, value)| admits(key, &first.value()) && admits(of, value))
        }
        (Type::Opaque(name, _), Value::Opaque(value)) => *name == value.type_name(),
        _ => false,
    }
}
