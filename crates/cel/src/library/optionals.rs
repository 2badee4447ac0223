//! Optional values: `object.?spec.?replicas.orValue(1)`.

use super::standard::INTRINSIC;
use crate::ast::operator;
use crate::error::Error;
use crate::function::{Body, Function};
use crate::types::Type;
use crate::value::Value;

pub(super) fn functions() -> Vec<Function> {
    let (k, v) = (Type::param("K"), Type::param("V"));
    let (optional, list, map) = (Type::optional(v.clone()), Type::list(v.clone()), Type::map(k.clone(), v.clone()));
    let (optional_list, optional_map) = (Type::optional(list.clone()), Type::optional(map.clone()));
    let unwrap: Body = |args, _| match args {
        [Value::List(list)] => list
            .iter()
            .filter_map(|item| match item {
                Value::Optional(value) => value.as_deref().cloned().map(Ok),
                other => Some(Err(Error::evaluate(format!("value {other} is not optional")))),
            })
            .collect::<Result<_, _>>()
            .map(Value::list),
        _ => Err(Error::no_such_overload()),
    };
    vec![
        Function::new("optional.of").global(std::slice::from_ref(&v), optional.clone(), |args, _| match args {
            [value] => Ok(Value::some(value.clone())),
            _ => Err(Error::no_such_overload()),
        }),
        Function::new("optional.ofNonZeroValue").global(
            std::slice::from_ref(&v),
            optional.clone(),
            |args, _| match args {
                [value] if value.is_zero() => Ok(Value::Optional(None)),
                [value] => Ok(Value::some(value.clone())),
                _ => Err(Error::no_such_overload()),
            },
        ),
        Function::new("optional.none").global(&[], optional.clone(), |_, _| Ok(Value::Optional(None))),
        Function::new("value").member(std::slice::from_ref(&optional), v.clone(), |args, _| match args {
            [Value::Optional(Some(value))] => Ok(value.as_ref().clone()),
            [Value::Optional(None)] => Err(Error::evaluate("optional.none() dereference")),
            _ => Err(Error::no_such_overload()),
        }),
        Function::new("hasValue").member(std::slice::from_ref(&optional), Type::Bool, |args, _| match args {
            [Value::Optional(value)] => Ok(Value::Bool(value.is_some())),
            _ => Err(Error::no_such_overload()),
        }),
        Function::new("or").member(&[optional.clone(), optional.clone()], optional.clone(), INTRINSIC),
        Function::new("orValue").member(&[optional.clone(), v.clone()], v, INTRINSIC),
        Function::new(operator::OPTIONAL_INDEX)
            .global(&[list.clone(), Type::Int], optional.clone(), INTRINSIC)
            .global(&[optional_list.clone(), Type::Int], optional.clone(), INTRINSIC)
            .global(&[map.clone(), k.clone()], optional.clone(), INTRINSIC)
            .global(&[optional_map.clone(), k.clone()], optional.clone(), INTRINSIC),
        Function::new(operator::INDEX).global(&[optional_list, Type::Int], optional.clone(), INTRINSIC).global(
            &[optional_map, k.clone()],
            optional.clone(),
            INTRINSIC,
        ),
        Function::new("first").member(std::slice::from_ref(&list), optional.clone(), |args, _| match args {
            [Value::List(list)] => Ok(Value::Optional(list.get(0).cloned().map(Into::into))),
            _ => Err(Error::no_such_overload()),
        }),
        Function::new("last").member(std::slice::from_ref(&list), optional.clone(), |args, _| match args {
            [Value::List(list)] => {
                let last = list.len().checked_sub(1).and_then(|last| list.get(last));
                Ok(Value::Optional(last.cloned().map(Into::into)))
            }
            _ => Err(Error::no_such_overload()),
        }),
        Function::new("optional.unwrap").global(&[Type::list(optional.clone())], list.clone(), unwrap),
        Function::new("unwrapOpt").member(&[Type::list(optional)], list, unwrap),
        // Called by `transformMap` and `transformMapEntry`, and implemented by the evaluator.
        Function::new("cel.@mapInsert").global(&[map.clone(), k, Type::param("V")], map.clone(), INTRINSIC).global(
            &[map.clone(), map.clone()],
            map,
            INTRINSIC,
        ),
    ]
}
