//! `jsonpatch.escapeKey('a/b')` escapes a key for the path of a JSON patch.

use super::READ_COST;
use crate::error::Error;
use crate::function::Function;
use crate::types::Type;
use crate::value::Value;

pub(super) fn functions() -> Vec<Function> {
    let escape = Function::new("jsonpatch.escapeKey").global(&[Type::String], Type::String, |args, _| match args {
        [Value::String(key)] => Ok(Value::string(key.replace('~', "~0").replace('/', "~1"))),
        _ => Err(Error::no_such_overload()),
    });
    vec![escape.with_cost(READ_COST).with_result_size(|sizes| sizes.first().copied().unwrap_or(1))]
}
