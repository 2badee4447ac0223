//! Operators, `size` and string tests.

use std::cmp::Ordering;

use jiff::{SignedDuration, Timestamp};
use regex_automata::meta::Regex;

use crate::ast::operator;
use crate::error::Error;
use crate::function::{Body, Function, Price, price};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::{Key, Value};

/// The placeholder body of functions that the evaluator implements itself, because they short-circuit.
pub(super) const BUILT_IN: Body = |_, _| Err(Error::no_such_overload());

pub(super) fn functions() -> Vec<Function> {
    let a = Type::param("A");
    let (list, map) = (Type::list(a.clone()), Type::map(a.clone(), Type::param("B")));
    let (yes, int) = (Type::Bool, Type::Int);
    let mut functions = vec![
        Function::new(operator::IF).global(&[Type::Bool, a.clone(), a.clone()], a.clone(), BUILT_IN),
        Function::new(operator::AND).global(&[Type::Bool, Type::Bool], yes.clone(), BUILT_IN),
        Function::new(operator::OR).global(&[Type::Bool, Type::Bool], yes.clone(), BUILT_IN),
        Function::new(operator::NOT_STRICTLY_FALSE).global(&[Type::Bool], yes.clone(), BUILT_IN),
        Function::new(operator::NOT).global(&[Type::Bool], yes.clone(), |args, _| match args {
            [Value::Bool(value)] => Ok(Value::Bool(!value)),
            _ => Err(Error::no_such_overload()),
        }),
        Function::new(operator::EQUALS).global(&[a.clone(), a.clone()], yes.clone(), BUILT_IN),
        Function::new(operator::NOT_EQUALS).global(&[a.clone(), a.clone()], yes.clone(), BUILT_IN),
        Function::new(operator::INDEX).global(&[list.clone(), Type::Int], a.clone(), BUILT_IN).global(
            &[map.clone(), a.clone()],
            Type::param("B"),
            BUILT_IN,
        ),
        Function::new(operator::IN)
            .global(&[a.clone(), list.clone()], yes.clone(), |args, _| match args {
                [item, Value::List(list)] => Ok(Value::Bool(list.iter().any(|one| one.equals(item)))),
                _ => Err(Error::no_such_overload()),
            })
            .priced(|sizes| size(sizes, 1))
            .global(&[a.clone(), map.clone()], yes.clone(), |args, _| match args {
                [key, Value::Map(map)] => Ok(Value::Bool(Key::new(key).is_ok_and(|key| map.get(&key).is_some()))),
                _ => Err(Error::no_such_overload()),
            }),
        add(&list),
        Function::new("matches")
            .global(&[Type::String, Type::String], yes.clone(), BUILT_IN)
            .searching(matches)
            .priced(|sizes| price::matching(size(sizes, 0), size(sizes, 1)))
            .member(&[Type::String, Type::String], yes.clone(), BUILT_IN)
            .searching(matches)
            .priced(|sizes| price::matching(size(sizes, 0), size(sizes, 1))),
        Function::new("contains")
            .member(&[Type::String, Type::String], yes.clone(), |args, _| text(args, |a, b| a.contains(b)))
            .priced(|sizes| price::traverse(size(sizes, 0)).saturating_mul(price::traverse(size(sizes, 1)))),
        Function::new("startsWith")
            .member(&[Type::String, Type::String], yes.clone(), |args, _| text(args, |a, b| a.starts_with(b)))
            .priced(|sizes| price::traverse(size(sizes, 1))),
        Function::new("endsWith")
            .member(&[Type::String, Type::String], yes, |args, _| text(args, |a, b| a.ends_with(b)))
            .priced(|sizes| price::traverse(size(sizes, 1))),
    ];
    functions.push([Type::String, Type::Bytes, list, map].iter().fold(Function::new("size"), |function, ty| {
        function.global(std::slice::from_ref(ty), int.clone(), length).member(
            std::slice::from_ref(ty),
            int.clone(),
            length,
        )
    }));
    functions.extend(orders());
    functions.extend(arithmetic());
    functions
}

/// The size of an argument.
fn size(sizes: &[u64], place: usize) -> u64 {
    sizes.get(place).copied().unwrap_or(1)
}

/// The cost of reading two strings up to the shorter one's length.
const SHORTER: Price = |sizes| price::traverse(size(sizes, 0).min(size(sizes, 1)));
/// The cost of copying two strings.
const BOTH: Price = |sizes| price::traverse(size(sizes, 0).saturating_add(size(sizes, 1)));
const SUM: Price = |sizes| size(sizes, 0).saturating_add(size(sizes, 1));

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

fn text(args: &[Value], test: fn(&str, &str) -> bool) -> Result<Value, Error> {
    match args {
        [Value::String(a), Value::String(b)] => Ok(Value::Bool(test(a, b))),
        _ => Err(Error::no_such_overload()),
    }
}

/// `<`, `<=`, `>` and `>=`, for values of one type and for numbers of any two types.
fn orders() -> Vec<Function> {
    fn compared(args: &[Value]) -> Result<Ordering, Error> {
        match args {
            [a, b] => a.compare(b),
            _ => Err(Error::no_such_overload()),
        }
    }
    let bodies: [(&'static str, Body); 4] = [
        (operator::LESS, |args, _| Ok(compared(args)?.is_lt().into())),
        (operator::LESS_EQUALS, |args, _| Ok(compared(args)?.is_le().into())),
        (operator::GREATER, |args, _| Ok(compared(args)?.is_gt().into())),
        (operator::GREATER_EQUALS, |args, _| Ok(compared(args)?.is_ge().into())),
    ];
    let same = [Type::Bool, Type::Timestamp, Type::Duration];
    let numbers = [Type::Int, Type::Uint, Type::Double];
    let order = |(name, body): (&'static str, Body)| {
        let mut function = Function::new(name);
        for ty in [Type::String, Type::Bytes] {
            function = function.global(&[ty.clone(), ty], Type::Bool, body).priced(SHORTER);
        }
        for ty in &same {
            function = function.global(&[ty.clone(), ty.clone()], Type::Bool, body);
        }
        for (a, b) in numbers.iter().flat_map(|a| numbers.iter().map(move |b| (a, b))) {
            function = function.global(&[a.clone(), b.clone()], Type::Bool, body);
        }
        function
    };
    bodies.into_iter().map(order).collect()
}

fn add(list: &Type) -> Function {
    let (duration, timestamp) = (Type::Duration, Type::Timestamp);
    Function::new(operator::ADD)
        .global(&[Type::Int, Type::Int], Type::Int, plus)
        .global(&[Type::Uint, Type::Uint], Type::Uint, plus)
        .global(&[Type::Double, Type::Double], Type::Double, plus)
        .global(&[duration.clone(), duration.clone()], duration.clone(), plus)
        .global(&[duration.clone(), timestamp.clone()], timestamp.clone(), plus)
        .global(&[timestamp.clone(), duration], timestamp, plus)
        .global(&[Type::String, Type::String], Type::String, |args, _| match args {
            [Value::String(a), Value::String(b)] => Ok(Value::string(format!("{a}{b}"))),
            _ => Err(Error::no_such_overload()),
        })
        .priced(BOTH)
        .sized(SUM)
        .global(&[Type::Bytes, Type::Bytes], Type::Bytes, |args, _| match args {
            [Value::Bytes(a), Value::Bytes(b)] => Ok(Value::Bytes([&**a, &**b].concat().into())),
            _ => Err(Error::no_such_overload()),
        })
        .priced(BOTH)
        .sized(SUM)
        .global(&[list.clone(), list.clone()], list.clone(), |args, _| match args {
            [Value::List(a), Value::List(b)] => Ok(Value::List(a.clone().plus(b))),
            _ => Err(Error::no_such_overload()),
        })
        .sized(SUM)
}

/// `-`, `*`, `/`, `%` and negation.
fn arithmetic() -> Vec<Function> {
    let (duration, timestamp) = (Type::Duration, Type::Timestamp);
    let both = |function: Function, types: &[Type], body: Body| {
        types.iter().fold(function, |function, ty| function.global(&[ty.clone(), ty.clone()], ty.clone(), body))
    };
    vec![
        both(Function::new(operator::SUBTRACT), &[Type::Int, Type::Uint, Type::Double, duration.clone()], minus)
            .global(&[timestamp.clone(), duration.clone()], timestamp.clone(), minus)
            .global(&[timestamp.clone(), timestamp], duration, minus),
        both(Function::new(operator::MULTIPLY), &[Type::Int, Type::Uint, Type::Double], |args, _| match args {
            [Value::Int(a), Value::Int(b)] => int(a.checked_mul(*b)),
            [Value::Uint(a), Value::Uint(b)] => uint(a.checked_mul(*b)),
            [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a * b)),
            _ => Err(Error::no_such_overload()),
        }),
        both(Function::new(operator::DIVIDE), &[Type::Int, Type::Uint, Type::Double], |args, _| match args {
            [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => {
                Err(Error::evaluate("division by zero"))
            }
            [Value::Int(a), Value::Int(b)] => int(a.checked_div(*b)),
            [Value::Uint(a), Value::Uint(b)] => uint(a.checked_div(*b)),
            [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a / b)),
            _ => Err(Error::no_such_overload()),
        }),
        both(Function::new(operator::MODULO), &[Type::Int, Type::Uint], |args, _| match args {
            [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => {
                Err(Error::evaluate("modulus by zero"))
            }
            [Value::Int(a), Value::Int(b)] => int(a.checked_rem(*b)),
            [Value::Uint(a), Value::Uint(b)] => uint(a.checked_rem(*b)),
            _ => Err(Error::no_such_overload()),
        }),
        Function::new(operator::NEGATE)
            .global(&[Type::Int], Type::Int, |args, _| match args {
                [Value::Int(value)] => int(value.checked_neg()),
                _ => Err(Error::no_such_overload()),
            })
            .global(&[Type::Double], Type::Double, |args, _| match args {
                [Value::Double(value)] => Ok(Value::Double(-value)),
                _ => Err(Error::no_such_overload()),
            }),
    ]
}

fn int(value: Option<i64>) -> Result<Value, Error> {
    value.map(Value::Int).ok_or_else(|| Error::evaluate("integer overflow"))
}

fn uint(value: Option<u64>) -> Result<Value, Error> {
    value.map(Value::Uint).ok_or_else(|| Error::evaluate("unsigned integer overflow"))
}

fn duration(value: Option<i64>) -> Result<Value, Error> {
    value.map(Value::Duration).ok_or_else(|| Error::evaluate("duration overflow"))
}

/// Shifts a timestamp by `by` nanoseconds.
fn moved(at: Timestamp, by: Option<i64>) -> Result<Value, Error> {
    by.and_then(|by| at.checked_add(SignedDuration::from_nanos(by)).ok())
        .filter(|at| super::in_range(*at))
        .map(Value::Timestamp)
        .ok_or_else(|| Error::evaluate("timestamp overflow"))
}

pub(super) fn plus(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    match args {
        [Value::Int(a), Value::Int(b)] => int(a.checked_add(*b)),
        [Value::Uint(a), Value::Uint(b)] => uint(a.checked_add(*b)),
        [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a + b)),
        [Value::Duration(a), Value::Duration(b)] => duration(a.checked_add(*b)),
        [Value::Timestamp(at), Value::Duration(by)] | [Value::Duration(by), Value::Timestamp(at)] => {
            moved(*at, Some(*by))
        }
        _ => Err(Error::no_such_overload()),
    }
}

fn minus(args: &[Value], _: &mut Meter) -> Result<Value, Error> {
    match args {
        [Value::Int(a), Value::Int(b)] => int(a.checked_sub(*b)),
        [Value::Uint(a), Value::Uint(b)] => uint(a.checked_sub(*b)),
        [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a - b)),
        [Value::Duration(a), Value::Duration(b)] => duration(a.checked_sub(*b)),
        [Value::Timestamp(at), Value::Duration(by)] => moved(*at, by.checked_neg()),
        [Value::Timestamp(a), Value::Timestamp(b)] => duration(i64::try_from(a.duration_since(*b).as_nanos()).ok()),
        _ => Err(Error::no_such_overload()),
    }
}
