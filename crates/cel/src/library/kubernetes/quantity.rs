//! Quantities: `quantity('1.5Gi').isGreaterThan(quantity('1G'))`.

use std::cmp::Ordering;

use trireme_machinery::quantity::{Format, Quantity};

use super::READ;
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
    let (own, two) = (std::slice::from_ref(&quantity), [quantity.clone(), quantity.clone()]);
    let and_int = [quantity.clone(), Type::Int];
    vec![
        Function::new("quantity")
            .global(&[Type::String], quantity.clone(), |args, _| match args {
                [Value::String(text)] => match Quantity::parse(text) {
                    Ok(quantity) => Ok(Value::opaque(quantity)),
                    Err(error) => Err(Error::evaluate(error.to_string())),
                },
                _ => Err(Error::no_such_overload()),
            })
            .priced(READ),
        Function::new("isQuantity")
            .global(&[Type::String], Type::Bool, |args, _| match args {
                [Value::String(text)] => Ok(Value::Bool(Quantity::parse(text).is_ok())),
                _ => Err(Error::no_such_overload()),
            })
            .priced(READ),
        Function::new("sign")
            .global(own, Type::Int, |args, _| one(args, |quantity| Ok(order(quantity.cmp(&Quantity::zero()))))),
        Function::new("isInteger")
            .member(own, Type::Bool, |args, _| one(args, |quantity| Ok(integer(quantity).is_some().into()))),
        Function::new("asInteger").member(own, Type::Int, |args, _| {
            one(args, |quantity| {
                integer(quantity).map(Value::Int).ok_or_else(|| Error::evaluate("cannot convert value to integer"))
            })
        }),
        Function::new("asApproximateFloat")
            .member(own, Type::Double, |args, _| one(args, |quantity| Ok(Value::Double(quantity.as_f64())))),
        Function::new("isGreaterThan").member(&two, Type::Bool, |args, _| both(args, |a, b| (a > b).into())),
        Function::new("isLessThan").member(&two, Type::Bool, |args, _| both(args, |a, b| (a < b).into())),
        Function::new("compareTo").member(&two, Type::Int, |args, _| both(args, |a, b| order(a.cmp(b)))),
        Function::new("add")
            .member(&two, quantity.clone(), |args, _| both(args, |a, b| Value::opaque(a.add(b))))
            .member(&and_int, quantity.clone(), |args, _| both(args, |a, b| Value::opaque(a.add(b)))),
        Function::new("sub")
            .member(&two, quantity.clone(), |args, _| both(args, |a, b| Value::opaque(a.sub(b))))
            .member(&and_int, quantity.clone(), |args, _| both(args, |a, b| Value::opaque(a.sub(b)))),
    ]
}

/// -1, 0 or 1.
pub(super) fn order(order: Ordering) -> Value {
    Value::Int(order as i64)
}

/// The quantity as a 64-bit integer, if it is one.
fn integer(quantity: &Quantity) -> Option<i64> {
    Some(quantity.value()).filter(|value| Quantity::from_value(*value, Format::DecimalSi) == *quantity)
}

fn one(args: &[Value], function: fn(&Quantity) -> Result<Value, Error>) -> Result<Value, Error> {
    function(args.first().ok_or_else(Error::no_such_overload)?.as_opaque()?)
}

/// Applies `function` to a quantity and a second quantity or an integer.
fn both(args: &[Value], function: fn(&Quantity, &Quantity) -> Value) -> Result<Value, Error> {
    match args {
        [a, Value::Int(b)] => Ok(function(a.as_opaque()?, &Quantity::from_value(*b, Format::DecimalExponent))),
        [a, b] => Ok(function(a.as_opaque()?, b.as_opaque()?)),
        _ => Err(Error::no_such_overload()),
    }
}
