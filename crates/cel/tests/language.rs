//! Tests of the language's semantics.

use serde_json::json;
use trireme_cel::{Env, ObjectType, Type, Value, from_json, to_json};

use crate::{eval, eval_with};

/// Each expression must be true.
#[test]
fn true_expressions() {
    for expression in [
        "true",
        "1 + 2 * 3 == 7 && -3 - -3 == 0 && 7 / 2 == 3 && -7 % 4 == -3",
        "-9223372036854775808 < 0 && 0x10 == 16 && 2u + 3u == 5u && 1.5e1 == 15.0",
        "'a' + \"b\" == r'ab' && '\\x41\\u00e9\\101' == 'AéA' && b'\\xff' == b'\\377' && '''it's''' == \"it's\"",
        "dyn(1) == 1.0 && dyn(1) == 1u && 1 < 1.5 && 2u > 1 && dyn(1) != '1'",
        "!false && !!true && (false || !(1 > 2)) && (1 > 2 ? false : true)",
        // A decisive operand absorbs errors.
        "(1 / 0 > 1 || true) && !(1 / 0 > 1 && false) && !(false && 1 / 0 > 1)",
        "[1, 2][1] == 2 && {'a': 1}['a'] == 1 && {'a': 1}.a == 1 && 2 in [1, 2] && !('b' in {'a': 1})",
        "[1] + [2] == [1, 2] && size([1, 2]) == 2 && 'héé'.size() == 3 && {'a': 1, 'b': 2}.size() == 2",
        "has({'a': 1}.a) && !has({'a': 1}.b) && has({'a': null}.a)",
        "[1, 2, 3].all(x, x > 0) && [1, 2].exists(x, x == 2) && [1, 2, 2].exists_one(x, x == 1) && ![2, 2].exists_one(x, x == 2)",
        "[1, 2, 3].map(x, x * 2) == [2, 4, 6] && [1, 2, 3].filter(x, x > 1) == [2, 3] && [1, 2, 3].map(x, x > 1, x * 2) == [4, 6]",
        "{'a': 1, 'b': 2}.all(k, k < 'c') && {'a': 1}.map(k, k) == ['a']",
        "[0, 0].exists(x, 1 / x > 0 || true) && ![0, 1].all(x, 1 / x > 5)",
        "[5, 6].all(i, v, v == i + 5) && {'a': 1}.exists(k, v, k == 'a' && v == 1) && [3, 4].existsOne(i, v, i == 1)",
        "[1, 2].transformList(i, v, i + v) == [1, 3] && [1, 2].transformList(i, v, i > 0, v) == [2]",
        "{'a': 1, 'b': 2}.transformMap(k, v, v > 1, v + 1) == {'b': 3} && ['x', 'y'].transformMapEntry(i, v, {v: i}) == {'x': 0, 'y': 1}",
        "[1, 2, 3].map(x, [4, 5].map(y, x * y)) == [[4, 5], [8, 10], [12, 15]]",
        "optional.of(1).value() == 1 && !optional.none().hasValue() && optional.ofNonZeroValue('').orValue('x') == 'x'",
        "{'a': {'b': 2}}.?a.?b.orValue(0) == 2 && {'a': {'b': 2}}.?c.b.orValue(7) == 7 && [1, 2][?5].or(optional.of(9)).value() == 9",
        "{'a': 1}.?a.optMap(x, x + 1).value() == 2 && {'a': 1}.?b.optMap(x, x + 1).orValue(0) == 0",
        "optional.of(3).optFlatMap(x, x > 5 ? optional.of(x) : optional.none()).orValue(1) == 1",
        "[?optional.none(), ?optional.of(2)] == [2] && {?'a': optional.none()} == {}",
        "[3, 1, 2].sortBy(x, -x) == [3, 2, 1]",
        "type(1) == int && type('a') == string && type([1]) == list && type(null) == null_type && type(int) == type",
        "int('42') == 42 && int(3.9) == 3 && double('1.5') == 1.5 && string(1.5) == '1.5' && string(true) == 'true' && uint(4) == 4u",
        "string(1000000.0) == '1e+06' && bool('T') && string(b'a') == 'a' && bytes('a') == b'a'",
        "timestamp('2023-01-31T10:20:30.5Z').getMonth() == 0 && timestamp('2023-01-31T10:20:30.5Z').getDate() == 31",
        "timestamp('2023-01-31T10:20:30Z').getHours('+02:30') == 12 && timestamp('2023-01-01T01:00:00Z').getDayOfWeek() == 0",
        "timestamp('2023-01-01T00:00:00Z') + duration('90m') == timestamp('2023-01-01T01:30:00Z')",
        "timestamp(0) - timestamp('1970-01-01T00:00:10Z') == duration('-10s') && duration('1h30m').getMinutes() == 90",
        "string(duration('1m1.5s')) == '61.5s' && string(timestamp(0)) == '1970-01-01T00:00:00Z'",
        "'abc'.contains('b') && 'abc'.startsWith('ab') && 'abc'.endsWith('bc') && 'abc'.matches('^a.c$') && matches('xabc', 'b')",
    ] {
        match eval(expression) {
            Ok(Value::Bool(true)) => {}
            other => panic!("{expression}: {other:?}"),
        }
    }
}

/// Lazy values are evaluated in the scope in which they were bound, however late that happens.
#[test]
fn bindings_are_lexically_scoped() {
    let env = Env::kubernetes().bindings();
    // If all of these were lazy, their combined depth would exceed the limit.
    let mut chain = "b60 == 1201".to_owned();
    for i in (1..=60).rev() {
        chain = format!("cel.bind(b{i}, b{}{}, {chain})", i - 1, " + 1".repeat(20));
    }
    for expression in [
        "[1, 2].map(x, cel.bind(y, [x].map(z, z + x), [10].map(w, w + y[0] + x))) == [[13], [16]]",
        "cel.bind(a, 1, cel.bind(b, a + 1, cel.bind(a, 5, a + b))) == 7",
        "cel.bind(a, 1 / 0, a > 0 || true) && cel.bind(a, 1 / 0, true)",
        &format!("cel.bind(b0, 1, {chain})"),
    ] {
        assert!(matches!(eval_with(&env, expression, &[]), Ok(Value::Bool(true))), "{expression}");
    }
}

/// The error messages are cel-go's.
#[test]
fn evaluation_errors() {
    for (expression, error) in [
        ("1 / 0 == 1", "division by zero"),
        ("1 % 0 == 1", "modulus by zero"),
        ("9223372036854775807 + 1 == 1", "integer overflow"),
        ("1u - 2u == 1u", "unsigned integer overflow"),
        ("{'a': 1}.b == 1", "no such key: b"),
        ("{'a': 1}['b'] == 1", "no such key: b"),
        ("[1][3] == 1", "index out of bounds: 3"),
        ("int('a') == 1", "type conversion error from 'string' to 'int'"),
        ("dyn('a') + 1 == 1", "no such overload"),
        ("optional.none().value() == 1", "optional.none() dereference"),
        ("[1, 1].transformMapEntry(i, v, {v: i}) == {1: 1}", "insert failed: key 1 already exists"),
        ("[1, 2].all(x, 1 / (x - 1) > 0)", "division by zero"),
    ] {
        assert_eq!(eval(expression).map(|_| ()), Err(error.to_owned()), "{expression}");
    }
}

#[test]
fn variables_objects_and_json() {
    let env = Env::kubernetes().variable("object", Type::Dyn).variable("authorizer.requestResource", Type::Int);
    let object =
        from_json(&json!({"metadata": {"name": "web", "labels": {"a/b": "x"}}, "spec": {"replicas": 3, "ratio": 0.5}}));
    let variables = [("object", object), ("authorizer.requestResource", Value::Int(7))];
    for expression in [
        "object.metadata.name == 'web' && object.spec.replicas > 2 && object.metadata.labels['a/b'] == 'x'",
        "!has(object.status) && has(object.spec.ratio) && object.spec.ratio < 1",
        "authorizer.requestResource == 7",
        "object.metadata.labels.exists(k, object.metadata.labels[k] == 'x')",
    ] {
        assert!(matches!(eval_with(&env, expression, &variables), Ok(Value::Bool(true))), "{expression}");
    }
    let constructed =
        eval_with(&env, "{'name': object.metadata.name, 'list': dyn([dyn(1), dyn(2.5), dyn(null)])}", &variables);
    assert_eq!(to_json(&constructed.unwrap()).unwrap(), json!({"name": "web", "list": [1, 2.5, null]}));
}

/// Constructed objects have the fields of their type.
#[test]
fn objects_are_constructed_by_type_name() {
    fn find(name: &str) -> Option<std::sync::Arc<ObjectType>> {
        let fields = [("op".into(), Type::String), ("value".into(), Type::Dyn)].into();
        (name == "JSONPatch").then(|| ObjectType { name: name.into(), fields, open: false }.into())
    }
    let env = Env::kubernetes().objects(find);
    let constructed = eval_with(&env, "JSONPatch{op: 'add', value: {'a': 1}}", &[]).unwrap();
    assert_eq!(to_json(&constructed).unwrap(), json!({"op": "add", "value": {"a": 1}}));
    assert!(eval_with(&env, "JSONPatch{nope: 1}", &[]).unwrap_err().contains("undefined field 'nope'"));
}
