//! List functions: version 3 of cel-go's `ext/lists`, and Kubernetes' own. `includes` is omitted: 1.37 accepts it only
//! in stored expressions, and 1.38 will be the first to accept it from clients.

use std::cmp::Ordering;

use super::standard;
use crate::error::Error;
use crate::estimate::Range;
use crate::function::{Body, CostFn, Estimate, Function, cost};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::{List, Value};

/// The base cost of a call that creates a list, excluding its elements.
const LIST_BASE_COST: u64 = 11;

pub(super) fn functions() -> Vec<Function> {
    let (item_type, list_type) = (Type::param("T"), Type::list(Type::param("T")));
    let mut functions = vec![
        // The cost of these depends on more than their argument sizes, so they charge it themselves.
        Function::new("slice")
            .member(&[list_type.clone(), Type::Int, Type::Int], list_type.clone(), slice)
            .with_cost(|_| 0)
            .with_estimate(SLICE_ESTIMATE),
        Function::new("lists.range")
            .global(&[Type::Int], Type::list(Type::Int), range)
            .with_cost(|_| 0)
            .with_estimate(RANGE_ESTIMATE),
        Function::new("flatten")
            .member(&[Type::list(list_type.clone())], list_type.clone(), |args, _| flatten(args, 1))
            .with_cost(|sizes| LIST_BASE_COST.saturating_add(first_arg_size(sizes)))
            .with_result_size(first_arg_size)
            .member(&[Type::list(Type::Dyn), Type::Int], Type::list(Type::Dyn), |args, meter| match args {
                [list, Value::Int(depth)] => {
                    let depth = u64::try_from(*depth).map_err(|_| Error::evaluate("level must be non-negative"))?;
                    meter.charge(LIST_BASE_COST.saturating_add(list.size().saturating_mul(depth)))?;
                    flatten(std::slice::from_ref(list), depth)
                }
                _ => Err(Error::no_such_overload()),
            })
            .with_cost(|_| 0)
            .with_estimate(FLATTEN_ESTIMATE),
        Function::new("reverse")
            .member(std::slice::from_ref(&list_type), list_type.clone(), |args, _| {
                Ok(Value::list(list_arg(args)?.iter().rev().cloned().collect()))
            })
            .with_cost(|sizes| LIST_BASE_COST.saturating_add(first_arg_size(sizes)))
            .with_result_size(first_arg_size),
        Function::new("distinct")
            .member(std::slice::from_ref(&list_type), list_type.clone(), distinct)
            .with_cost(|sizes| LIST_BASE_COST.saturating_add(size_squared(sizes).saturating_mul(2)))
            .with_result_size(size_squared),
        Function::new("indexOf")
            .member(&[list_type.clone(), item_type.clone()], Type::Int, |args, meter| {
                index_of(args, meter, |list, item| list.iter().position(|other| other.equals(item)))
            })
            .with_cost(|_| 0)
            .with_estimate(TRAVERSAL_ESTIMATE),
        Function::new("lastIndexOf")
            .member(&[list_type.clone(), item_type], Type::Int, |args, meter| {
                index_of(args, meter, |list, item| list.iter().rposition(|other| other.equals(item)))
            })
            .with_cost(|_| 0)
            .with_estimate(TRAVERSAL_ESTIMATE),
    ];
    functions.extend(ordering_functions(&list_type));
    functions.push(sum_function());
    functions
}

/// Functions of lists whose elements can be compared.
fn ordering_functions(list_type: &Type) -> Vec<Function> {
    use Type::{Bool, Bytes, Double, Duration, Int, String, Timestamp, Uint};
    let comparable = [Int, Uint, Double, Bool, Duration, Timestamp, String, Bytes];
    let for_comparable = |name, result: fn(&Type) -> Type, body: Body| {
        comparable.iter().fold(Function::new(name), |function, ty| {
            function
                .member(&[Type::list(ty.clone())], result(ty), body)
                .with_cost(|_| 0)
                .with_estimate(TRAVERSAL_ESTIMATE)
        })
    };
    let mut functions = vec![
        for_comparable(
            "isSorted",
            |_| Type::Bool,
            |args, meter| {
                charge_traversal(args, meter)?;
                Ok(Value::Bool(
                    list_arg(args)?.as_slice().is_sorted_by(|a, b| !a.compare(b).is_ok_and(Ordering::is_gt)),
                ))
            },
        ),
        for_comparable("min", Type::clone, |args, meter| extreme(args, meter, Ordering::Greater, "min")),
        for_comparable("max", Type::clone, |args, meter| extreme(args, meter, Ordering::Less, "max")),
    ];
    let (mut sort, mut sort_by) = (Function::new("sort"), Function::new("@sortByAssociatedKeys"));
    for ty in &comparable {
        // Comparing strings costs more.
        let sort_cost: CostFn = if matches!(ty, String | Bytes) {
            |sizes| LIST_BASE_COST.saturating_add(size_squared(sizes).saturating_mul(21) / 10)
        } else {
            |sizes| LIST_BASE_COST.saturating_add(size_squared(sizes).saturating_mul(2))
        };
        let keys = Type::list(ty.clone());
        sort = sort
            .member(std::slice::from_ref(&keys), keys.clone(), |args, _| sort_by_keys(list_arg(args)?, list_arg(args)?))
            .with_cost(sort_cost)
            .with_result_size(size_squared);
        // Both lists have the same length.
        sort_by = sort_by
            .member(&[list_type.clone(), keys], list_type.clone(), |args, _| match args {
                [Value::List(list), Value::List(keys)] => sort_by_keys(list, keys),
                _ => Err(Error::no_such_overload()),
            })
            .with_cost(sort_cost)
            .with_result_size(size_squared);
    }
    functions.extend([sort, sort_by]);
    functions
}

/// The initial value determines the type of an empty list's sum.
fn sum_function() -> Function {
    let bodies: [(Type, Body); 4] = [
        (Type::Int, |args, meter| sum(args, meter, Value::Int(0))),
        (Type::Uint, |args, meter| sum(args, meter, Value::Uint(0))),
        (Type::Double, |args, meter| sum(args, meter, Value::Double(0.0))),
        (Type::Duration, |args, meter| sum(args, meter, Value::Duration(0))),
    ];
    bodies.into_iter().fold(Function::new("sum"), |function, (ty, body)| {
        function.member(&[Type::list(ty.clone())], ty, body).with_cost(|_| 0).with_estimate(TRAVERSAL_ESTIMATE)
    })
}

/// A cost of one per element, and more for long strings.
const TRAVERSAL_ESTIMATE: Estimate = |args| match args {
    [list, ..] => (
        list.size.times(list.item_size.map_or(Range::ONE, |item_size| Range::ONE.plus(item_size.map(cost::traverse)))),
        None,
    ),
    [] => (Range::UNKNOWN, None),
};

const RANGE_ESTIMATE: Estimate =
    |args| creation_estimate(args.first().and_then(|count| count.literal).unwrap_or(u64::MAX));

const SLICE_ESTIMATE: Estimate = |args| {
    let [list, start, end] = args else { return (Range::UNKNOWN, None) };
    creation_estimate(end.literal.unwrap_or(list.size.max).saturating_sub(start.literal.unwrap_or(0)))
};

const FLATTEN_ESTIMATE: Estimate = |args| {
    let [list, depth] = args else { return (Range::UNKNOWN, None) };
    let cost = list.size.times(Range::exactly(depth.literal.unwrap_or(u64::MAX))).plus(Range::exactly(LIST_BASE_COST));
    (cost, Some(list.size))
};

/// The estimated cost of creating `count` elements.
fn creation_estimate(count: u64) -> (Range, Option<Range>) {
    (Range::exactly(count.saturating_add(LIST_BASE_COST)), Some(Range::exactly(count)))
}

fn first_arg_size(sizes: &[u64]) -> u64 {
    sizes.first().copied().unwrap_or(1)
}

fn size_squared(sizes: &[u64]) -> u64 {
    first_arg_size(sizes).saturating_mul(first_arg_size(sizes))
}

fn list_arg(args: &[Value]) -> Result<&List, Error> {
    args.first().ok_or_else(Error::no_such_overload)?.as_list()
}

/// Charges for traversing the first argument. Short strings are free.
pub(super) fn charge_traversal(args: &[Value], meter: &mut Meter) -> Result<(), Error> {
    fn cost(value: &Value) -> u64 {
        match value {
            Value::String(text) => text.len() as u64 / 10,
            Value::Bytes(bytes) => bytes.len() as u64 / 10,
            Value::List(list) => list.iter().map(cost).fold(0, u64::saturating_add),
            Value::Map(map) => {
                map.iter().fold(0, |sum: u64, (key, value)| sum.saturating_add(cost(&key.value()) + cost(value)))
            }
            _ => 1,
        }
    }
    meter.charge(args.first().map_or(1, cost))
}

fn index_of(args: &[Value], meter: &mut Meter, find: fn(&List, &Value) -> Option<usize>) -> Result<Value, Error> {
    charge_traversal(args, meter)?;
    match args {
        [Value::List(list), item] => {
            Ok(Value::Int(find(list, item).and_then(|index| i64::try_from(index).ok()).unwrap_or(-1)))
        }
        _ => Err(Error::no_such_overload()),
    }
}

fn slice(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let [Value::List(list), Value::Int(start), Value::Int(end)] = args else { return Err(Error::no_such_overload()) };
    let error = |reason: String| Error::evaluate(format!("cannot slice({start}, {end}), {reason}"));
    let (Ok(from), Ok(to)) = (usize::try_from(*start), usize::try_from(*end)) else {
        return Err(error("negative indexes not supported".to_owned()));
    };
    if from > to {
        return Err(error("start index must be less than or equal to end index".to_owned()));
    }
    if to > list.len() {
        return Err(error(format!("list is length {}", list.len())));
    }
    meter.charge(LIST_BASE_COST.saturating_add((to - from) as u64))?;
    Ok(Value::list((from..to).filter_map(|index| list.get(index)).cloned().collect()))
}

/// `lists.range(3)` is `[0, 1, 2]`.
fn range(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let [Value::Int(count)] = args else { return Err(Error::no_such_overload()) };
    meter.charge(LIST_BASE_COST.saturating_add(u64::try_from(*count).unwrap_or(0)))?;
    Ok(Value::list((0..*count).map(Value::Int).collect()))
}

/// Flattens nested lists, `depth` levels deep.
fn flatten(args: &[Value], depth: u64) -> Result<Value, Error> {
    fn collect(list: &List, depth: u64, out: &mut Vec<Value>) {
        for item in list.iter() {
            match item {
                Value::List(inner) if depth > 0 => collect(inner, depth - 1, out),
                other => out.push(other.clone()),
            }
        }
    }
    let mut out = Vec::new();
    collect(list_arg(args)?, depth, &mut out);
    Ok(Value::list(out))
}

fn distinct(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let list = list_arg(args)?;
    if let Some(Value::String(_) | Value::Bytes(_)) = list.as_slice().first() {
        let size = list.len() as u64;
        meter.charge(size.saturating_mul(size) / 10)?;
    }
    let mut unique: Vec<Value> = Vec::new();
    for item in list.iter() {
        if !unique.iter().any(|other| other.equals(item)) {
            unique.push(item.clone());
        }
    }
    Ok(Value::list(unique))
}

/// The elements in the order of their keys.
fn sort_by_keys(list: &List, keys: &List) -> Result<Value, Error> {
    if list.len() != keys.len() {
        return Err(Error::evaluate(format!(
            "@sortByAssociatedKeys() expected a list of the same size as the associated keys list, but got {} and {} elements respectively",
            list.len(),
            keys.len()
        )));
    }
    let has_same_type = |key: &Value| {
        keys.as_slice().first().is_none_or(|first| std::mem::discriminant(first) == std::mem::discriminant(key))
    };
    if !keys.iter().all(has_same_type) {
        return Err(Error::evaluate("list elements must have the same type"));
    }
    let is_nan = |value: &Value| matches!(value, Value::Double(value) if value.is_nan());
    let mut pairs: Vec<(&Value, &Value)> = keys.iter().zip(list.iter()).collect();
    // NaN sorts last.
    pairs.sort_by(|(a, _), (b, _)| a.compare(b).unwrap_or_else(|_| is_nan(a).cmp(&is_nan(b))));
    Ok(Value::list(pairs.into_iter().map(|(_, item)| item.clone()).collect()))
}

/// The first minimum or maximum. `replace_if` is how the current extreme compares with an element that replaces it.
fn extreme(args: &[Value], meter: &mut Meter, replace_if: Ordering, name: &str) -> Result<Value, Error> {
    charge_traversal(args, meter)?;
    let best = list_arg(args)?
        .iter()
        .reduce(|best, next| if best.compare(next).is_ok_and(|order| order == replace_if) { next } else { best });
    best.cloned().ok_or_else(|| Error::evaluate(format!("{name} called on empty list")))
}

fn sum(args: &[Value], meter: &mut Meter, zero: Value) -> Result<Value, Error> {
    charge_traversal(args, meter)?;
    list_arg(args)?.iter().try_fold(zero, |sum, item| standard::add(&[sum, item.clone()], meter))
}
