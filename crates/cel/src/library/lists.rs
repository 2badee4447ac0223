//! List functions: version 3 of cel-go's `ext/lists`, and Kubernetes' own. `includes` is omitted: 1.37 accepts it only
//! in stored expressions, and 1.38 will be the first to accept it from clients.

use std::cmp::Ordering;

use super::standard;
use crate::error::Error;
use crate::estimate::Range;
use crate::function::{Body, Estimate, Function, Price, price};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::{List, Value};

/// The base cost of a call that creates a list, excluding its elements.
const MADE: u64 = 11;

pub(super) fn functions() -> Vec<Function> {
    let (one, all) = (Type::param("T"), Type::list(Type::param("T")));
    let mut functions = vec![
        // The cost of these depends on more than their argument sizes.
        Function::new("slice")
            .member(&[all.clone(), Type::Int, Type::Int], all.clone(), slice)
            .priced(|_| 0)
            .estimated(SLICED),
        Function::new("lists.range").global(&[Type::Int], Type::list(Type::Int), range).priced(|_| 0).estimated(RANGED),
        Function::new("flatten")
            .member(&[Type::list(all.clone())], all.clone(), |args, _| flatten(args, 1))
            .priced(|sizes| MADE.saturating_add(size(sizes)))
            .sized(size)
            .member(&[Type::list(Type::Dyn), Type::Int], Type::list(Type::Dyn), |args, meter| match args {
                [list, Value::Int(depth)] => {
                    let depth = u64::try_from(*depth).map_err(|_| Error::evaluate("level must be non-negative"))?;
                    meter.charge(MADE.saturating_add(list.size().saturating_mul(depth)))?;
                    flatten(std::slice::from_ref(list), depth)
                }
                _ => Err(Error::no_such_overload()),
            })
            .priced(|_| 0)
            .estimated(FLATTENED),
        Function::new("reverse")
            .member(std::slice::from_ref(&all), all.clone(), |args, _| {
                Ok(Value::list(list(args)?.iter().rev().cloned().collect()))
            })
            .priced(|sizes| MADE.saturating_add(size(sizes)))
            .sized(size),
        Function::new("distinct")
            .member(std::slice::from_ref(&all), all.clone(), distinct)
            .priced(|sizes| MADE.saturating_add(squared(sizes).saturating_mul(2)))
            .sized(squared),
        Function::new("indexOf")
            .member(&[all.clone(), one.clone()], Type::Int, |args, meter| {
                found(args, meter, |list, item| list.iter().position(|one| one.equals(item)))
            })
            .priced(|_| 0)
            .estimated(READ),
        Function::new("lastIndexOf")
            .member(&[all.clone(), one], Type::Int, |args, meter| {
                found(args, meter, |list, item| list.iter().rposition(|one| one.equals(item)))
            })
            .priced(|_| 0)
            .estimated(READ),
    ];
    functions.extend(ordered(&all));
    functions.push(sums());
    functions
}

/// Functions of lists whose elements can be compared.
fn ordered(all: &Type) -> Vec<Function> {
    use Type::{Bool, Bytes, Double, Duration, Int, String, Timestamp, Uint};
    let comparable = [Int, Uint, Double, Bool, Duration, Timestamp, String, Bytes];
    let of_each = |name, result: fn(&Type) -> Type, body: Body| {
        comparable.iter().fold(Function::new(name), |function, ty| {
            function.member(&[Type::list(ty.clone())], result(ty), body).priced(|_| 0).estimated(READ)
        })
    };
    let mut functions = vec![
        of_each(
            "isSorted",
            |_| Type::Bool,
            |args, meter| {
                read(args, meter)?;
                Ok(Value::Bool(list(args)?.as_slice().is_sorted_by(|a, b| !a.compare(b).is_ok_and(Ordering::is_gt))))
            },
        ),
        of_each("min", Type::clone, |args, meter| extreme(args, meter, Ordering::Greater, "min")),
        of_each("max", Type::clone, |args, meter| extreme(args, meter, Ordering::Less, "max")),
    ];
    let (mut sort, mut sort_by) = (Function::new("sort"), Function::new("@sortByAssociatedKeys"));
    for ty in &comparable {
        // Comparing strings costs more.
        let price: Price = if matches!(ty, String | Bytes) {
            |sizes| MADE.saturating_add(squared(sizes).saturating_mul(21) / 10)
        } else {
            |sizes| MADE.saturating_add(squared(sizes).saturating_mul(2))
        };
        let keys = Type::list(ty.clone());
        sort = sort
            .member(std::slice::from_ref(&keys), keys.clone(), |args, _| sorted(list(args)?, list(args)?))
            .priced(price)
            .sized(squared);
        // Both lists have the same length.
        sort_by = sort_by
            .member(&[all.clone(), keys], all.clone(), |args, _| match args {
                [Value::List(list), Value::List(keys)] => sorted(list, keys),
                _ => Err(Error::no_such_overload()),
            })
            .priced(price)
            .sized(squared);
    }
    functions.extend([sort, sort_by]);
    functions
}

/// The initial value determines the type of an empty list's sum.
fn sums() -> Function {
    let bodies: [(Type, Body); 4] = [
        (Type::Int, |args, meter| sum(args, meter, Value::Int(0))),
        (Type::Uint, |args, meter| sum(args, meter, Value::Uint(0))),
        (Type::Double, |args, meter| sum(args, meter, Value::Double(0.0))),
        (Type::Duration, |args, meter| sum(args, meter, Value::Duration(0))),
    ];
    bodies.into_iter().fold(Function::new("sum"), |function, (ty, body)| {
        function.member(&[Type::list(ty.clone())], ty, body).priced(|_| 0).estimated(READ)
    })
}

/// One for each element, and more for long ones.
const READ: Estimate = |known| match known {
    [list, ..] => {
        (list.size.times(list.texts.map_or(Range::ONE, |text| Range::ONE.plus(text.by(price::traverse)))), None)
    }
    [] => (Range::UNKNOWN, None),
};

const RANGED: Estimate = |known| making(known.first().and_then(|count| count.number).unwrap_or(u64::MAX));

const SLICED: Estimate = |known| {
    let [list, start, end] = known else { return (Range::UNKNOWN, None) };
    making(end.number.unwrap_or(list.size.max).saturating_sub(start.number.unwrap_or(0)))
};

const FLATTENED: Estimate = |known| {
    let [list, depth] = known else { return (Range::UNKNOWN, None) };
    let cost = list.size.times(Range::exactly(depth.number.unwrap_or(u64::MAX))).plus(Range::exactly(MADE));
    (cost, Some(list.size))
};

/// The estimated cost of creating `count` elements.
fn making(count: u64) -> (Range, Option<Range>) {
    (Range::exactly(count.saturating_add(MADE)), Some(Range::exactly(count)))
}

fn size(sizes: &[u64]) -> u64 {
    sizes.first().copied().unwrap_or(1)
}

fn squared(sizes: &[u64]) -> u64 {
    size(sizes).saturating_mul(size(sizes))
}

fn list(args: &[Value]) -> Result<&List, Error> {
    args.first().ok_or_else(Error::no_such_overload)?.as_list()
}

/// Charges for traversing the first argument. Short strings are free.
pub(super) fn read(args: &[Value], meter: &mut Meter) -> Result<(), Error> {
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

fn found(args: &[Value], meter: &mut Meter, find: fn(&List, &Value) -> Option<usize>) -> Result<Value, Error> {
    read(args, meter)?;
    match args {
        [Value::List(list), item] => {
            Ok(Value::Int(find(list, item).and_then(|index| i64::try_from(index).ok()).unwrap_or(-1)))
        }
        _ => Err(Error::no_such_overload()),
    }
}

fn slice(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let [Value::List(list), Value::Int(start), Value::Int(end)] = args else { return Err(Error::no_such_overload()) };
    let wrong = |why: String| Error::evaluate(format!("cannot slice({start}, {end}), {why}"));
    let (Ok(from), Ok(to)) = (usize::try_from(*start), usize::try_from(*end)) else {
        return Err(wrong("negative indexes not supported".to_owned()));
    };
    if from > to {
        return Err(wrong("start index must be less than or equal to end index".to_owned()));
    }
    if to > list.len() {
        return Err(wrong(format!("list is length {}", list.len())));
    }
    meter.charge(MADE.saturating_add((to - from) as u64))?;
    Ok(Value::list((from..to).filter_map(|index| list.get(index)).cloned().collect()))
}

/// `lists.range(3)` is `[0, 1, 2]`.
fn range(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let [Value::Int(count)] = args else { return Err(Error::no_such_overload()) };
    meter.charge(MADE.saturating_add(u64::try_from(*count).unwrap_or(0)))?;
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
    collect(list(args)?, depth, &mut out);
    Ok(Value::list(out))
}

fn distinct(args: &[Value], meter: &mut Meter) -> Result<Value, Error> {
    let list = list(args)?;
    if let Some(Value::String(_) | Value::Bytes(_)) = list.as_slice().first() {
        let size = list.len() as u64;
        meter.charge(size.saturating_mul(size) / 10)?;
    }
    let mut once: Vec<Value> = Vec::new();
    for item in list.iter() {
        if !once.iter().any(|one| one.equals(item)) {
            once.push(item.clone());
        }
    }
    Ok(Value::list(once))
}

/// The elements in the order of their keys.
fn sorted(list: &List, keys: &List) -> Result<Value, Error> {
    if list.len() != keys.len() {
        return Err(Error::evaluate(format!(
            "@sortByAssociatedKeys() expected a list of the same size as the associated keys list, but got {} and {} elements respectively",
            list.len(),
            keys.len()
        )));
    }
    let same = |key: &Value| {
        keys.as_slice().first().is_none_or(|first| std::mem::discriminant(first) == std::mem::discriminant(key))
    };
    if !keys.iter().all(same) {
        return Err(Error::evaluate("list elements must have the same type"));
    }
    let is_nan = |value: &Value| matches!(value, Value::Double(value) if value.is_nan());
    let mut pairs: Vec<(&Value, &Value)> = keys.iter().zip(list.iter()).collect();
    // NaN sorts last.
    pairs.sort_by(|(a, _), (b, _)| a.compare(b).unwrap_or_else(|_| is_nan(a).cmp(&is_nan(b))));
    Ok(Value::list(pairs.into_iter().map(|(_, item)| item.clone()).collect()))
}

/// The first minimum or maximum. `replaced` is how the current extreme compares with an element that replaces it.
fn extreme(args: &[Value], meter: &mut Meter, replaced: Ordering, name: &str) -> Result<Value, Error> {
    read(args, meter)?;
    let best = list(args)?
        .iter()
        .reduce(|best, next| if best.compare(next).is_ok_and(|order| order == replaced) { next } else { best });
    best.cloned().ok_or_else(|| Error::evaluate(format!("{name} called on empty list")))
}

fn sum(args: &[Value], meter: &mut Meter, nothing: Value) -> Result<Value, Error> {
    read(args, meter)?;
    list(args)?.iter().try_fold(nothing, |sum, item| standard::plus(&[sum, item.clone()], meter))
}
