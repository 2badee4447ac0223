//! Operators, `size` and string tests.

use std::cmp::Ordering;

use jiff::{SignedDuration, Timestamp};
use regex_automata::meta::Regex;

use crate::ast::operator;
use crate::error::Error;
use crate::function::{Body, CostFn, Function, cost};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::{Key, Value};

/// The placeholder body of functions that the evaluator implements itself, because they short-circuit.
pub(super) const INTRINSIC: Body = |_, _| Err(Error::no_such_overload());

pub(super) fn functions() -> Vec<Function> {
    let a = Type::param("A");
    let (list, map) = (Type::list(a.clone()), Type::map(a.clone(), Type::param("B")));
    let (bool_type, int_type) = (Type::Bool, Type::Int);
    let mut functions = vec![
        Function::new(operator::IF).global(&[Type::Bool, a.clone(), a.clone()], a.clone(), INTRINSIC),
        Function::new(operator::AND).global(&[Type::Bool, Type::Bool], bool_type.clone(), INTRINSIC),
        Function::new(operator::OR).global(&[Type::Bool, Type::Bool], bool_type.clone(), INTRINSIC),
        Function::new(operator::NOT_STRICTLY_FALSE).global(&[Type::Bool], bool_type.clone(), INTRINSIC),
        Function::new(operator::NOT).global(&[Type::Bool], bool_type.clone(), |args, _| match args {
            [Value::Bool(value)] => Ok(Value::Bool(!value)),
            _ => Err(Error::no_such_overload()),
        }),
        Function::new(operator::EQUALS).global(&[a.clone(), a.clone()], bool_type.clone(), INTRINSIC),
        Function::new(operator::NOT_EQUALS).global(&[a.clone(), a.clone()], bool_type.clone(), INTRINSIC),
        Function::new(operator::INDEX).global(&[list.clone(), Type::Int], a.clone(), INTRINSIC).global(
            &[map.clone(), a.clone()],
            Type::param("B"),
            INTRINSIC,
        ),
        Function::new(operator::IN)
            .global(&[a.clone(), list.clone()], bool_type.clone(), |args, _| match args {
                [item, Value::List(list)] => Ok(Value::Bool(list.iter().any(|other| other.equals(item)))),
                _ => Err(Error::no_such_overload()),
            })
            .with_cost(|sizes| arg_size(sizes, 1))
            .global(&[a.clone(), map.clone()], bool_type.clone(), |args, _| match args {
                [key, Value::Map(map)] => Ok(Value::Bool(Key::new(key).is_ok_and(|key| map.get(&key).is_some()))),
                _ => Err(Error::no_such_overload()),
            }),
        addition(&list),
        Function::new("matches")
            .global(&[Type::String, Type::String], bool_type.clone(), INTRINSIC)
            .with_regex_search(matches)
            .with_cost(|sizes| cost::regex_match(arg_size(sizes, 0), arg_size(sizes, 1)))
            .member(&[Type::String, Type::String], bool_type.clone(), INTRINSIC)
            .with_regex_search(matches)
            .with_cost(|sizes| cost::regex_match(arg_size(sizes, 0), arg_size(sizes, 1))),
        Function::new("contains")
            .member(&[Type::String, Type::String], bool_type.clone(), |args, _| {
                string_predicate(args, |a, b| a.contains(b))
            })
            .with_cost(|sizes| cost::traverse(arg_size(sizes, 0)).saturating_mul(cost::traverse(arg_size(sizes, 1)))),
        Function::new("startsWith")
            .member(&[Type::String, Type::String], bool_type.clone(), |args, _| {
                string_predicate(args, |a, b| a.starts_with(b))
            })
            .with_cost(|sizes| cost::traverse(arg_size(sizes, 1))),
        Function::new("endsWith")
            .member(&[Type::String, Type::String], bool_type, |args, _| string_predicate(args, |a, b| a.ends_with(b)))
            .with_cost(|sizes| cost::traverse(arg_size(sizes, 1))),
    ];
    functions.push([Type::String, Type::Bytes, list, map].iter().fold(Function::new("size"), |function, ty| {
        function.global(std::slice::from_ref(ty), int_type.clone(), length).member(
            std::slice::from_ref(ty),
            int_type.clone(),
            length,
        )
    }));
    functions.extend(comparisons());
    functions.extend(arithmetic());
    functions
}

/// The size of an argument.
fn arg_size(sizes: &[u64], index: usize) -> u64 {
    sizes.get(index).copied().unwrap_or(1)
}

/// The cost of reading two strings up to the shorter one's length.
const COMPARE_COST: CostFn = |sizes| cost::traverse(arg_size(sizes, 0).min(arg_size(sizes, 1)));
/// The cost of copying two strings.
const CONCAT_COST: CostFn = |sizes| cost::traverse(arg_size(sizes, 0).saturating_add(arg_size(sizes, 1)));
const CONCAT_SIZE: CostFn = |sizes| arg_size(sizes, 0).saturating_add(arg_size(sizes, 1));

fn length(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    args.first()
        .map(|value| Value::Int(i64::try_from(value.size()).unwrap_or(i64::MAX)))
        .ok_or_else(Error::no_such_overload)
}

fn matches(pattern: Result<&Regex, Error>, args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    match args {
        [Value::String(text), _] => Ok(Value::Bool(pattern?.is_match(&**text))),
        _ => Err(Error::no_such_overload()),
    }
}

fn string_predicate(args: &[Value], test: fn(&str, &str) -> bool) -> Result<Value, Error> {
    match args {
        [Value::String(a), Value::String(b)] => Ok(Value::Bool(test(a, b))),
        _ => Err(Error::no_such_overload()),
    }
}

/// `<`, `<=`, `>` and `>=`, for values of one type and for numbers of any two types.
fn comparisons() -> Vec<Function> {
    fn compare(args: &[Value]) -> Result<Ordering, Error> {
        match args {
            [a, b] => a.compare(b),
            _ => Err(Error::no_such_overload()),
        }
    }
    let bodies: [(&'static str, Body); 4] = [
        (operator::LESS, |args, _| Ok(compare(args)?.is_lt().into())),
        (operator::LESS_EQUALS, |args, _| Ok(compare(args)?.is_le().into())),
        (operator::GREATER, |args, _| Ok(compare(args)?.is_gt().into())),
        (operator::GREATER_EQUALS, |args, _| Ok(compare(args)?.is_ge().into())),
    ];
    let same_type_only = [Type::Bool, Type::Timestamp, Type::Duration];
    let numbers = [Type::Int, Type::Uint, Type::Double];
    let comparison = |(name, body): (&'static str, Body)| {
        let mut function = Function::new(name);
        for ty in [Type::String, Type::Bytes] {
            function = function.global(&[ty.clone(), ty], Type::Bool, body).with_cost(COMPARE_COST);
        }
        for ty in &same_type_only {
            function = function.global(&[ty.clone(), ty.clone()], Type::Bool, body);
        }
        for (a, b) in numbers.iter().flat_map(|a| numbers.iter().map(move |b| (a, b))) {
            function = function.global(&[a.clone(), b.clone()], Type::Bool, body);
        }
        function
    };
    bodies.into_iter().map(comparison).collect()
}

fn addition(list: &Type) -> Function {
    let (duration, timestamp) = (Type::Duration, Type::Timestamp);
    Function::new(operator::ADD)
        .global(&[Type::Int, Type::Int], Type::Int, add)
        .global(&[Type::Uint, Type::Uint], Type::Uint, add)
        .global(&[Type::Double, Type::Double], Type::Double, add)
        .global(&[duration.clone(), duration.clone()], duration.clone(), add)
        .global(&[duration.clone(), timestamp.clone()], timestamp.clone(), add)
        .global(&[timestamp.clone(), duration], timestamp, add)
        .global(&[Type::String, Type::String], Type::String, |args, _| match args {
            [Value::String(a), Value::String(b)] => Ok(Value::string(format!("{a}{b}"))),
            _ => Err(Error::no_such_overload()),
        })
        .with_cost(CONCAT_COST)
        .with_result_size(CONCAT_SIZE)
        .global(&[Type::Bytes, Type::Bytes], Type::Bytes, |args, _| match args {
            [Value::Bytes(a), Value::Bytes(b)] => Ok(Value::Bytes([&**a, &**b].concat().into())),
            _ => Err(Error::no_such_overload()),
        })
        .with_cost(CONCAT_COST)
        .with_result_size(CONCAT_SIZE)
        .global(&[list.clone(), list.clone()], list.clone(), |args, _| match args {
            [Value::List(a), Value::List(b)] => Ok(Value::List(a.clone().plus(b))),
            _ => Err(Error::no_such_overload()),
        })
        .with_result_size(CONCAT_SIZE)
}

/// `-`, `*`, `/`, `%` and negation.
fn arithmetic() -> Vec<Function> {
    let (duration, timestamp) = (Type::Duration, Type::Timestamp);
    let binary_overloads = |function: Function, types: &[Type], body: Body| {
        types.iter().fold(function, |function, ty| function.global(&[ty.clone(), ty.clone()], ty.clone(), body))
    };
    vec![
        binary_overloads(
            Function::new(operator::SUBTRACT),
            &[Type::Int, Type::Uint, Type::Double, duration.clone()],
            subtract,
        )
        .global(&[timestamp.clone(), duration.clone()], timestamp.clone(), subtract)
        .global(&[timestamp.clone(), timestamp], duration, subtract),
        binary_overloads(
            Function::new(operator::MULTIPLY),
            &[Type::Int, Type::Uint, Type::Double],
            |args, _| match args {
                [Value::Int(a), Value::Int(b)] => checked_int(a.checked_mul(*b)),
                [Value::Uint(a), Value::Uint(b)] => checked_uint(a.checked_mul(*b)),
                [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a * b)),
                _ => Err(Error::no_such_overload()),
            },
        ),
        binary_overloads(
            Function::new(operator::DIVIDE),
            &[Type::Int, Type::Uint, Type::Double],
            |args, _| match args {
                [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => {
                    Err(Error::evaluate("division by zero"))
                }
                [Value::Int(a), Value::Int(b)] => checked_int(a.checked_div(*b)),
                [Value::Uint(a), Value::Uint(b)] => checked_uint(a.checked_div(*b)),
                [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a / b)),
                _ => Err(Error::no_such_overload()),
            },
        ),
        binary_overloads(Function::new(operator::MODULO), &[Type::Int, Type::Uint], |args, _| match args {
            [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => {
                Err(Error::evaluate("modulus by zero"))
            }
            [Value::Int(a), Value::Int(b)] => checked_int(a.checked_rem(*b)),
            [Value::Uint(a), Value::Uint(b)] => checked_uint(a.checked_rem(*b)),
            _ => Err(Error::no_such_overload()),
        }),
        Function::new(operator::NEGATE)
            .global(&[Type::Int], Type::Int, |args, _| match args {
                [Value::Int(value)] => checked_int(value.checked_neg()),
                _ => Err(Error::no_such_overload()),
            })
            .global(&[Type::Double], Type::Double, |args, _| match args {
                [Value::Double(value)] => Ok(Value::Double(-value)),
                _ => Err(Error::no_such_overload()),
            }),
    ]
}

fn checked_int(value: Option<i64>) -> Result<Value, Error> {
    value.map(Value::Int).ok_or_else(|| Error::evaluate("integer overflow"))
}

fn checked_uint(value: Option<u64>) -> Result<Value, Error> {
    value.map(Value::Uint).ok_or_else(|| Error::evaluate("unsigned integer overflow"))
}

fn checked_duration(value: Option<i64>) -> Result<Value, Error> {
    value.map(Value::Duration).ok_or_else(|| Error::evaluate("duration overflow"))
}

/// Shifts a timestamp by `nanos` nanoseconds.
fn shift(at: Timestamp, nanos: Option<i64>) -> Result<Value, Error> {
    nanos
        .and_then(|nanos| at.checked_add(SignedDuration::from_nanos(nanos)).ok())
        .filter(|at| super::is_timestamp_in_range(*at))
        .map(Value::Timestamp)
        .ok_or_else(|| Error::evaluate("timestamp overflow"))
}

pub(super) fn add(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    match args {
        [Value::Int(a), Value::Int(b)] => checked_int(a.checked_add(*b)),
        [Value::Uint(a), Value::Uint(b)] => checked_uint(a.checked_add(*b)),
        [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a + b)),
        [Value::Duration(a), Value::Duration(b)] => checked_duration(a.checked_add(*b)),
        [Value::Timestamp(at), Value::Duration(nanos)] | [Value::Duration(nanos), Value::Timestamp(at)] => {
            shift(*at, Some(*nanos))
        }
        _ => Err(Error::no_such_overload()),
    }
}

fn subtract(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    match args {
        [Value::Int(a), Value::Int(b)] => checked_int(a.checked_sub(*b)),
        [Value::Uint(a), Value::Uint(b)] => checked_uint(a.checked_sub(*b)),
        [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a - b)),
        [Value::Duration(a), Value::Duration(b)] => checked_duration(a.checked_sub(*b)),
        [Value::Timestamp(at), Value::Duration(nanos)] => shift(*at, nanos.checked_neg()),
        [Value::Timestamp(a), Value::Timestamp(b)] => {
            checked_duration(i64::try_from(a.duration_since(*b).as_nanos()).ok())
        }
        _ => Err(Error::no_such_overload()),
    }
}
