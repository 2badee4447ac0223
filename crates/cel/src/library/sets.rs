//! Lists as sets: `sets.contains(all, some)`, as cel-go's `ext/sets`.

use crate::error::Error;
use crate::function::{Function, Price};
use crate::types::Type;
use crate::value::{List, Value};

/// The cost of comparing all pairs of elements.
const EACH: Price = |sizes| sizes.iter().fold(1, |product: u64, size| product.saturating_mul(*size)).saturating_add(1);

pub(super) fn functions() -> Vec<Function> {
    let list = Type::list(Type::param("T"));
    let lists = [list.clone(), list];
    vec![
        Function::new("sets.contains").global(&lists, Type::Bool, |args, _| both(args, contains)).priced(EACH),
        Function::new("sets.equivalent")
            .global(&lists, Type::Bool, |args, _| both(args, |a, b| contains(a, b) && contains(b, a)))
            .priced(|sizes| EACH(sizes).saturating_mul(2).saturating_sub(1)),
        Function::new("sets.intersects")
            .global(&lists, Type::Bool, |args, _| both(args, |a, b| a.iter().any(|item| has(b, item))))
            .priced(EACH),
    ]
}

fn both(args: &[Value], test: fn(&List, &List) -> bool) -> Result<Value, Error> {
    match args {
        [Value::List(a), Value::List(b)] => Ok(Value::Bool(test(a, b))),
        _ => Err(Error::no_such_overload()),
    }
}

fn has(list: &List, item: &Value) -> bool {
    list.iter().any(|one| one.equals(item))
}

fn contains(all: &List, some: &List) -> bool {
    some.iter().all(|item| has(all, item))
}
