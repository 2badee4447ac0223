//! Tests of expression costs and their bounds.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::json;
use trireme_cel::{Env, Error, Interrupt, Meter, Range, Sizes, Type, Value, from_json, limit};

fn cost_of<const N: usize>(expression: &str, variables: &[(&str, Value); N]) -> u64 {
    let env = variables.iter().fold(Env::kubernetes(), |env, (name, value)| env.variable(name, value.type_of()));
    let mut meter = Meter::new(limit::CALL);
    let value = env.compile(expression).unwrap().program().evaluate(variables, &mut meter);
    value.unwrap_or_else(|error| panic!("{expression}: {error}"));
    meter.spent()
}

/// Follows cel-go's `interpreter/runtimecost_test.go`. Unlike those tests, Kubernetes' environment folds constants
/// (`OptOptimize`), so each constant list costs 10 less, each constant map 30 less, and searching one is free.
#[test]
fn runtime_cost() {
    let list = |n: i64| [("x", Value::list((0..n).map(Value::Int).collect()))];
    let text = |n: usize| [("x", Value::string("a".repeat(n)))];
    let map = |value: serde_json::Value| [("x", from_json(&value))];
    let nested = || map(json!({"val": {"f": 0}}));
    for (expression, variables, cost) in [
        ("1 + 2 == 3", list(0), 2),
        ("x == x", text(1000), 102),
        ("x.contains('aaaaaaaaaa')", text(100), 11),
        ("x.matches('aaaa')", text(99), 11),
        ("x.matches('aa' + 'aa')", text(99), 12),
        ("x.startsWith('aaaaaaaaaaaa')", text(100), 3),
        ("x.size() == 3", list(3), 3),
        ("[1, 2, 3].size() == 3", list(0), 12 - 10),
        ("2 in x", list(50), 51),
        ("2 in [1, 2, 3]", list(0), 0),
        ("x[0]", list(1), 2),
        ("x[3-3]", list(1), 3),
        ("x['ke' + 'y']", map(json!({"key": 1})), 3),
        ("has(x.val)", nested(), 1),
        ("has(x.val.f)", nested(), 2),
        // The comparison, and the lookups after the first field.
        ("has((1 > 0 ? x : x).val)", nested(), 1),
        ("has((1 > 0 ? x : x).val.f)", nested(), 2),
        ("x.all(k, x[k].f > 3)", nested(), 9),
        ("true ? false : 1 > 3", list(0), 0),
        ("(1 > 2 ? 5 : 3) > 1", list(0), 2),
        ("[1, 2, 3].all(x, true)", list(0), 20 - 10),
        ("[1,2,3,4,5].filter(x, x % 2 == 0)", list(0), 62 - 20),
        ("[1,2,3,4,5].map(x, x).filter(x, x % 2 == 0)", list(0), 138 - 30),
        ("[1,2,3,4,5].map(x, [x, x]).filter(z, z.size() == 2)", list(0), 232 - 30),
        ("[1,2,3].all(i, i in [1,2,3].map(j, j + j))", list(0), 86 - 30),
        ("[{'k1': 1}, {'k2': 2}].all(x, true)", list(0), 77 - 70),
        // Steps after an absent field are not charged.
        ("x.?val.?g.?h.orValue(1)", nested(), 2),
        ("x[?'none'].hasValue()", nested(), 2),
    ] {
        assert_eq!(cost_of(expression, &variables), cost, "{expression}");
    }
    let [y, x] = [("y", Value::list(vec![Value::Null])), ("x", Value::Int(1))];
    assert_eq!(cost_of("(x > 2 ? y : y).all(z, true)", &[y, x]), 6);
}

/// Follows cel-go's `interpreter/runtimecost.go`: each step is charged when it yields a value, and an error counts as
/// one. A call that fails before all its arguments are evaluated is not charged; `interpretable.go` shows where that
/// happens.
#[test]
fn failed_steps_are_charged() {
    let variables = || [("x", Value::Null)];
    for (expression, cost) in [
        // The division, and the comparison that uses it.
        ("1 / 0 > 0 || true", 2),
        ("!(1 / 0 > 0 && false)", 3),
        ("'a'.startsWith(string(1 / 0)) || true", 3),
        // The other side is evaluated too.
        ("1 / 0 == 1 + 1 || true", 3),
        ("(1 / 0) + (1 + 1) > 0 || true", 4),
        // With three arguments, those after an error are not evaluated, so the call's cost is unknown.
        ("size('abc'.substring(1 / 0, 1 + 1)) > 0 || true", 3),
        ("size('abc'.substring(1 + 1, 1 / 0)) > 0 || true", 5),
        // The same applies to a precompiled pattern.
        ("string(1 / 0).matches('a') || true", 2),
        ("[1 / 0] == [1] || true", 12),
        ("{'a': 1 / 0}.a == 1 || true", 33),
        ("[1, 2].map(i, 1 / (i - i)) == [1] || true", 2 * 16 + 2),
    ] {
        assert_eq!(cost_of(expression, &variables()), cost, "{expression}");
    }
}

/// A bound value is evaluated on first use, as in cel-go's `folder.ResolveName`.
#[test]
fn unused_bindings_are_free() {
    let env = Env::kubernetes().bindings();
    for (expression, cost) in [
        ("cel.bind(a, 1 + 1, true)", 0),
        ("cel.bind(a, 1 + 1, true || a > 0)", 0),
        ("cel.bind(a, 1 + 1, a + a > 0)", 5),
        ("optional.of(1).optMap(v, 2).hasValue()", 4),
    ] {
        let mut meter = Meter::new(limit::CALL);
        let value = env.compile(expression).unwrap().program().evaluate(&[("x", Value::Null)], &mut meter);
        assert!(matches!(value, Ok(Value::Bool(true))), "{expression}: {value:?}");
        assert_eq!(meter.spent(), cost, "{expression}");
    }
}

/// Follows `pkg/admission/plugin/cel/condition_test.go` in k8s.io/apiserver, whose cases run in the server's
/// environment.
#[test]
fn runtime_cost_in_the_server() {
    for (expression, cost) in [
        ("[1,2,3,4].isSorted()", 4),
        ("url('https:://kubernetes.io/').getHostname() == 'kubernetes.io'", 4),
        ("size('abc 123 def 123'.split(' ')) > 0", 5),
        ("size(['aa', 'bb', 'cc', 'd', 'e', 'f', 'g', 'h', 'i', 'j'].join(' ')) > 0", 7),
        ("size('abc 123 def 123'.find('123')) > 0", 4),
        ("quantity(\"200M\") == quantity(\"0.2G\") && quantity(\"0.2G\") == quantity(\"200M\")", 6),
        // This case is from `library/cost.go` instead: only `==` has the same cost for all addresses.
        ("ip('2001:db8::1') == ip('::1')", 2 + 1 + 1),
        ("ip('2001:db8::1') != ip('::1')", 2 + 1 + 2),
    ] {
        assert_eq!(cost_of(expression, &[]), cost, "{expression}");
    }
}

#[test]
fn exceeding_the_cost_limit_aborts() {
    let env = Env::kubernetes().variable("x", Type::list(Type::Int));
    let x = [("x", Value::list((0..1000).map(Value::Int).collect()))];
    for expression in [
        "x.all(a, x.all(b, x.all(c, a + b + c >= 0)))",
        // Logical operators do not absorb the error.
        "x.all(a, x.all(b, x.all(c, a + b + c >= 0))) || true",
        "lists.range(1000000000).size() > 0",
    ] {
        let program = env.compile(expression).unwrap().program();
        assert!(matches!(program.evaluate(&x, &mut Meter::new(limit::CALL)), Err(Error::Cost)), "{expression}");
    }
    // A repeatedly doubled list is small in memory, but too large to traverse.
    let doubled: String = (0..60).map(|i| format!(".map(v{i}, [v{i}, v{i}])")).collect();
    let program = env.compile(&format!("x{doubled} == []")).unwrap().program();
    assert!(matches!(program.evaluate(&x, &mut Meter::new(limit::CALL)), Err(Error::Cost)));
    // Macro expansion is bounded too.
    let mut nested = "optional.of(1)".to_owned();
    for _ in 0..40 {
        nested = format!("{nested}.optMap(v, v)");
    }
    assert!(env.compile(&nested).unwrap_err().to_string().contains("expression recursion limit exceeded"));
}

/// Only the search is charged, whether the pattern is a literal or computed: here 1 of the 5 per iteration.
#[test]
fn compiling_regular_expressions_is_free() {
    let x = [("x", Value::list((0..1000).map(|i| Value::string(i.to_string())).collect()))];
    let cost = |pattern: &str| cost_of(&format!("x.all(s, s.matches({pattern}))"), &x);
    assert_eq!(cost("'^.+'"), 2 + 1000 * 5);
    // One more for the concatenation, and one for `s`.
    assert_eq!(cost("'^' + s"), 2 + 1000 * 7);
}

/// Like cel-go's `ContextEval`, which checks every hundred iterations.
#[test]
fn interrupt_aborts_evaluation() {
    let env = Env::kubernetes().variable("x", Type::list(Type::Int));
    let x = [("x", Value::list((0..100).map(Value::Int).collect()))];
    let checks = Arc::new(AtomicUsize::new(0));
    let counter = checks.clone();
    let interrupt = Interrupt::when(move || counter.fetch_add(1, Ordering::Relaxed) == 3);
    // Logical operators do not absorb the error.
    let program = env.compile("x.all(a, x.all(b, a + b >= 0)) || true").unwrap().program();
    let mut meter = Meter::new(limit::CALL).interrupted_by(&interrupt);
    let error = program.evaluate(&x, &mut meter).unwrap_err();
    assert_eq!(error.to_string(), "operation interrupted: context deadline exceeded");
    assert_eq!(checks.load(Ordering::Relaxed), 4);
    let cancelled = Interrupt::when(|| true);
    let program = env.compile("true").unwrap().program();
    let result = program.evaluate(&x, &mut Meter::new(limit::CALL).interrupted_by(&cancelled));
    assert!(matches!(result, Err(Error::Interrupted)));
    for (timeout, is_expired) in [(Duration::ZERO, true), (Duration::MAX, false)] {
        let mut meter = Meter::new(limit::CALL).interrupted_by(&Interrupt::after(timeout));
        assert_eq!(program.evaluate(&x, &mut meter).is_err(), is_expired);
    }
}

/// A policy's variables can nest each other in lists.
#[test]
fn value_depth_is_bounded() {
    let env = Env::kubernetes().variable("x", Type::Dyn);
    let program = env.compile(&("[".repeat(200) + "x" + &"]".repeat(200))).unwrap().program();
    let mut value = Value::Null;
    let error = (0..10).find_map(|_| {
        match program.evaluate(&[("x", value.clone())], &mut Meter::new(limit::CALL)) {
            Ok(next) => value = next,
            Err(error) => return Some(error.to_string()),
        }
        None
    });
    assert_eq!(error.as_deref(), Some("exceeded max depth"));
}

struct Bounds;

impl Sizes for Bounds {
    fn max(&self, path: &[Rc<str>]) -> Option<u64> {
        match path.iter().map(|step| &**step).collect::<Vec<_>>().as_slice() {
            ["x"] => Some(10),
            ["x", "@items"] => Some(100),
            _ => None,
        }
    }
}

/// Follows cel-go's `checker/cost_test.go`.
#[test]
fn estimated_cost() {
    let env = Env::kubernetes().variable("x", Type::list(Type::String)).variable("y", Type::String);
    for (expression, min, max) in [
        ("'a' == 'b'", 1, 1),
        ("x.all(s, s == 'aaaaaaaaaa')", 2, 52),
        ("x.all(s, true)", 2, 32),
        // The length of `y` is unbounded, and each character costs a tenth.
        ("y.contains('a')", 1, u64::MAX / 10 + 2),
        ("true ? 1 > 0 : [1, 2].size() > 1", 1, 12),
    ] {
        assert_eq!(env.compile(expression).unwrap().cost(&Bounds), Range { min, max }, "{expression}");
    }
}

/// Each of these lists has a million elements, and costs a thousand.
#[test]
fn only_live_memory_counts_against_the_limit() {
    let env = Env::kubernetes().variable("x", Type::list(Type::list(Type::Int))).bindings();
    let x = [("x", Value::list(vec![Value::list(vec![Value::Int(0); 1000]); 1000]))];
    let run = |text: &str| env.compile(text).unwrap().program().evaluate(&x, &mut Meter::new(limit::CALL));
    assert!(run("(x + x + x).filter(a, true).size()").is_ok());
    for step in ["[x.flatten()].all(a, ", "cel.bind(a, x.flatten(), a.size() > 0 && "] {
        assert!(matches!(run(&format!("{}true{}", step.repeat(8), ")".repeat(8))), Err(Error::Cost)), "{step}");
        assert!(matches!(run(&format!("lists.range(8).all(i, {step}true))")), Ok(Value::Bool(true))), "{step}");
    }
}

#[test]
fn find_all_is_interruptible() {
    let program = Env::kubernetes().variable("x", Type::String).compile("x.findAll('a')").unwrap().program();
    let checks = AtomicUsize::new(0);
    let interrupt = Interrupt::when(move || checks.fetch_add(1, Ordering::Relaxed) == 5);
    let mut meter = Meter::new(limit::CALL).interrupted_by(&interrupt);
    assert!(matches!(program.evaluate(&[("x", Value::string("a".repeat(1000)))], &mut meter), Err(Error::Interrupted)));
}

/// Compiling is free but takes time. The deadline passes just after the evaluation starts.
#[test]
fn no_regular_expression_is_compiled_after_the_deadline() {
    let program = Env::kubernetes().variable("x", Type::String).compile("x.matches(x)").unwrap().program();
    let checks = AtomicUsize::new(0);
    let interrupt = Interrupt::when(move || checks.fetch_add(1, Ordering::Relaxed) > 0);
    let mut meter = Meter::new(limit::CALL).interrupted_by(&interrupt);
    assert!(matches!(program.evaluate(&[("x", Value::from("a"))], &mut meter), Err(Error::Interrupted)));
}
