//! Quantities: `quantity('1.5Gi').isGreaterThan(quantity('1G'))`.

use std::cmp::Ordering;

use trireme_machinery::quantity::{Format, Quantity};

use super::READ_COST;
use crate::error::Error;
use crate::function::Function;
use crate::types::Type;
use crate::value::{Named, Value};

const NAME: &str = "kubernetes.Quantity";

impl Named for Quantity {
    fn type_name(&self) -> &'static str {
        NAME
    }
}

pub(super) fn functions() -> Vec<Function> {
    let quantity = Type::opaque(NAME);
    let (target, pair) = (std::slice::from_ref(&quantity), [quantity.clone(), quantity.clone()]);
    let with_int = [quantity.clone(), Type::Int];
    vec![
        Function::new("quantity")
            .global(&[Type::String], quantity.clone(), |args, _| match args {
                [Value::String(text)] => match Quantity::parse(text) {
                    Ok(quantity) => Ok(Value::opaque(quantity)),
                    Err(error) => Err(Error::evaluate(error.to_string())),
                },
                _ => Err(Error::no_such_overload()),
            })
            .with_cost(READ_COST),
        Function::new("isQuantity")
            .global(&[Type::String], Type::Bool, |args, _| match args {
                [Value::String(text)] => Ok(Value::Bool(Quantity::parse(text).is_ok())),
                _ => Err(Error::no_such_overload()),
            })
            .with_cost(READ_COST),
        Function::new("sign").global(target, Type::Int, |args, _| {
            unary(args, |quantity| Ok(ordering_value(quantity.cmp(&Quantity::zero()))))
        }),
        Function::new("isInteger")
            .member(target, Type::Bool, |args, _| unary(args, |quantity| Ok(as_integer(quantity).is_some().into()))),
        Function::new("asInteger").member(target, Type::Int, |args, _| {
            unary(args, |quantity| {
                as_integer(quantity).map(Value::Int).ok_or_else(|| Error::evaluate("cannot convert value to integer"))
            })
        }),
        Function::new("asApproximateFloat")
            .member(target, Type::Double, |args, _| unary(args, |quantity| Ok(Value::Double(quantity.as_f64())))),
        Function::new("isGreaterThan").member(&pair, Type::Bool, |args, _| binary(args, |a, b| (a > b).into())),
        Function::new("isLessThan").member(&pair, Type::Bool, |args, _| binary(args, |a, b| (a < b).into())),
        Function::new("compareTo").member(&pair, Type::Int, |args, _| binary(args, |a, b| ordering_value(a.cmp(b)))),
        Function::new("add")
            .member(&pair, quantity.clone(), |args, _| binary(args, |a, b| Value::opaque(a.add(b))))
            .member(&with_int, quantity.clone(), |args, _| binary(args, |a, b| Value::opaque(a.add(b)))),
        Function::new("sub")
            .member(&pair, quantity.clone(), |args, _| binary(args, |a, b| Value::opaque(a.sub(b))))
            .member(&with_int, quantity.clone(), |args, _| binary(args, |a, b| Value::opaque(a.sub(b)))),
    ]
}

/// -1, 0 or 1.
pub(super) fn ordering_value(ordering: Ordering) -> Value {
    Value::Int(ordering as i64)
}

/// The quantity as a 64-bit integer, if it is one.
fn as_integer(quantity: &Quantity) -> Option<i64> {
    Some(quantity.value()).filter(|value| Quantity::from_value(*value, Format::DecimalSi) == *quantity)
}

fn unary(args: &[Value], function: fn(&Quantity) -> Result<Value, Error>) -> Result<Value, Error> {
    function(args.first().ok_or_else(Error::no_such_overload)?.as_opaque()?)
}

/// Applies `function` to a quantity and a second quantity or an integer.
fn binary(args: &[Value], function: fn(&Quantity, &Quantity) -> Value) -> Result<Value, Error> {
    match args {
        [a, Value::Int(b)] => Ok(function(a.as_opaque()?, &Quantity::from_value(*b, Format::DecimalExponent))),
        [a, b] => Ok(function(a.as_opaque()?, b.as_opaque()?)),
        _ => Err(Error::no_such_overload()),
    }
}
