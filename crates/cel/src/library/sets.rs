//! Set operations on lists, such as `sets.contains(superset, subset)`, as in cel-go's `ext/sets`.

use crate::error::Error;
use crate::function::{CostFn, Function};
use crate::types::Type;
use crate::value::{List, Value};

/// The cost of comparing all pairs of elements.
const PAIRWISE_COST: CostFn =
    |sizes| sizes.iter().fold(1, |product: u64, size| product.saturating_mul(*size)).saturating_add(1);

pub(super) fn functions() -> Vec<Function> {
    let list = Type::list(Type::param("T"));
    let lists = [list.clone(), list];
    vec![
        Function::new("sets.contains")
            .global(&lists, Type::Bool, |args, _| binary(args, contains_all))
            .with_cost(PAIRWISE_COST),
        Function::new("sets.equivalent")
            .global(&lists, Type::Bool, |args, _| binary(args, |a, b| contains_all(a, b) && contains_all(b, a)))
            .with_cost(|sizes| PAIRWISE_COST(sizes).saturating_mul(2).saturating_sub(1)),
        Function::new("sets.intersects")
            .global(&lists, Type::Bool, |args, _| binary(args, |a, b| a.iter().any(|item| contains_item(b, item))))
            .with_cost(PAIRWISE_COST),
    ]
}

fn binary(args: &[Value], test: fn(&List, &List) -> bool) -> Result<Value, Error> {
    match args {
        [Value::List(a), Value::List(b)] => Ok(Value::Bool(test(a, b))),
        _ => Err(Error::no_such_overload()),
    }
}

fn contains_item(list: &List, item: &Value) -> bool {
    list.iter().any(|other| other.equals(item))
}

fn contains_all(superset: &List, subset: &List) -> bool {
    subset.iter().all(|item| contains_item(superset, item))
}
