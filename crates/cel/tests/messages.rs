//! Tests of the error messages that Kubernetes' clients see. The texts are from cel-go's tests and recorded responses.

use trireme_cel::{Env, Error, ObjectType, Type, Value};

const FIRST_TOKENS: &str =
    "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}";

/// An expression's issues, without the source snippets.
fn issues(env: &Env, expression: &str) -> Vec<String> {
    let Err(Error::Compile(issues)) = env.compile(expression) else { panic!("{expression} should not compile") };
    let text = issues.to_string();
    text.lines().filter_map(|line| line.strip_prefix("ERROR: <input>:")).map(str::to_owned).collect()
}

#[test]
fn syntax_errors() {
    let env = Env::kubernetes();
    let mismatched =
        |at: &str, input: &str| format!("{at}: Syntax error: mismatched input '{input}' expecting {FIRST_TOKENS}");
    let extraneous =
        |at: &str, input: &str| format!("{at}: Syntax error: extraneous input '{input}' expecting {FIRST_TOKENS}");
    let single = |text: &str| vec![text.to_owned()];
    for (expression, expected) in [
        ("", vec![mismatched("1:0", "<EOF>")]),
        ("10.0.0.1", single("1:5: Syntax error: mismatched input '.0' expecting <EOF>")),
        ("a b", single("1:3: Syntax error: extraneous input 'b' expecting <EOF>")),
        ("*a", vec![extraneous("1:1", "*")]),
        ("in", vec![mismatched("1:1", "in"), mismatched("1:3", "<EOF>")]),
        ("1 + +", vec![mismatched("1:5", "+"), mismatched("1:6", "<EOF>")]),
        ("1 + $", vec!["1:5: Syntax error: token recognition error at: '$'".to_owned(), mismatched("1:6", "<EOF>")]),
        (
            "a | b",
            vec![
                "1:3: Syntax error: token recognition error at: '| '".to_owned(),
                "1:5: Syntax error: extraneous input 'b' expecting <EOF>".to_owned(),
            ],
        ),
        ("1 + 2\n3 +", single("2:1: Syntax error: mismatched input '3' expecting <EOF>")),
        ("0xFFFFFFFFFFFFFFFFF", single("1:1: invalid int literal")),
        ("0xFFFFFFFFFFFFFFFFFu", single("1:1: invalid uint literal")),
        ("1.99e90000009", single("1:1: invalid double literal")),
        ("while", single("1:1: reserved identifier: while")),
        ("has(m)", single("1:5: invalid argument to has() macro")),
        ("m.filter(a.b, false)", single("1:11: argument is not an identifier")),
        ("m.map(__result__, __result__)", single("1:7: iteration variable overwrites accumulator variable")),
        ("1.all(2, 3)", single("1:7: argument must be a simple name")),
        ("self.true == 1", single("1:6: Syntax error: mismatched input 'true' expecting IDENTIFIER")),
        ("{\"a\": 1}.\"a\"", single("1:10: Syntax error: no viable alternative at input '.\"a\"'")),
        ("{a}", single("1:3: Syntax error: mismatched input '}' expecting ':'")),
        ("'\\udead' == '\\ufffd'", single("1:1: invalid unicode code point")),
    ] {
        assert_eq!(issues(&env, expression), expected, "{expression}");
    }
}

#[test]
fn type_errors() {
    let spec = ObjectType { name: "object".into(), fields: [("count".into(), Type::Int)].into(), open: false };
    let env = Env::kubernetes().variable("self", Type::String).variable("x", Type::Object(spec.into()));
    for (expression, expected) in [
        (
            "a/b",
            &[
                "1:1: undeclared reference to 'a' (in container '')",
                "1:3: undeclared reference to 'b' (in container '')",
            ][..],
        ),
        ("self.foo", &["1:5: type 'string' does not support field selection"]),
        ("x.count == x.undefined", &["1:13: undefined field 'undefined'"]),
        ("x.count != null", &["1:9: found no matching overload for '_!=_' applied to '(int, null)'"]),
        ("[1] + ['a'] == [1]", &["1:5: found no matching overload for '_+_' applied to '(list(int), list(string))'"]),
        ("self.startsWith(1)", &["1:16: found no matching overload for 'startsWith' applied to 'string.(int)'"]),
        ("[1][1u]", &["1:4: found no matching overload for '_[_]' applied to '(list(int), uint)'"]),
        ("[1, 'a']", &["1:5: expected type 'int' but found 'string'"]),
        (
            "x.all(e, 0)",
            &[
                "1:1: expression of type 'object' cannot be range of a comprehension (must be list, map, or dynamic)",
                "1:10: expected type 'bool' but found 'int'",
            ],
        ),
        ("[1].exists(y, y > 10) && y < 5", &["1:26: undeclared reference to 'y' (in container '')"]),
        ("fun()", &["1:4: undeclared reference to 'fun' (in container '')"]),
        ("'string'.fun()", &["1:13: undeclared reference to 'fun' (in container '')"]),
        // Only stored expressions may use `includes`.
        ("[1].includes(1)", &["1:13: undeclared reference to 'includes' (in container '')"]),
        ("int{}", &["1:4: 'int' is not a message type"]),
        ("Msg{}", &["1:4: undeclared reference to 'Msg' (in container '')"]),
        ("[].length", &["1:3: type 'list(_var0)' does not support field selection"]),
        ("[?'value']", &["1:3: expected type 'optional_type(string)' but found 'string'"]),
        ("{?'key': 'hi'}", &["1:10: expected type 'optional_type(string)' but found 'string'"]),
        ("duration('x') > duration('1s')", &["1:10: invalid duration argument"]),
        ("self.matches('(')", &["1:14: invalid matches argument"]),
    ] {
        assert_eq!(issues(&env, expression), expected, "{expression}");
    }
}

/// Follows `validation_test.go` in `k8s.io/apiextensions-apiserver`. A computed pattern fails at run time instead.
#[test]
fn literal_patterns_are_compiled_early() {
    let env = Env::kubernetes().variable("self", Type::String);
    for expression in
        ["self.find(')') == ''", "self.findAll(')') == []", "self.findAll(')', 1) == []", "matches(self, ')')"]
    {
        let message = env.compile(expression).unwrap_err().rejection_message();
        assert!(message.starts_with("program instantiation failed: error parsing regexp: "), "{expression}: {message}");
    }
    assert!(env.compile("self.find(self + ')') == ''").is_ok());
    assert!(env.compile("a").unwrap_err().rejection_message().starts_with("compilation failed: ERROR: "));
}

/// The position is marked, with wide markers under wide characters.
#[test]
fn errors_show_their_position() {
    let render = |expression: &str| Env::kubernetes().compile(expression).unwrap_err().to_string();
    assert_eq!(
        render("a/b").lines().take(3).collect::<Vec<_>>(),
        ["ERROR: <input>:1:1: undeclared reference to 'a' (in container '')", " | a/b", " | ^"]
    );
    assert!(render("'é' + x").ends_with(" | 'é' + x\n | .．....^"));
}

/// No input overflows the parser's stack.
#[test]
fn deep_nesting_is_rejected() {
    for expression in
        ["(".repeat(60_000), "[".repeat(60_000), "1+".repeat(40_000) + "1", "a".to_owned() + &".b".repeat(40_000)]
    {
        let error = Env::kubernetes().compile(&expression).unwrap_err().to_string();
        assert!(error.contains("expression recursion limit exceeded: 250"), "{}", &error[..200.min(error.len())]);
    }
    assert!(Env::kubernetes().compile(&("true && ".repeat(5_000) + "true")).is_ok());
    for expression in [
        "(".repeat(240) + "true" + &")".repeat(240),
        "[1].all(x, ".repeat(60) + "true" + &")".repeat(60),
        "1 + ".repeat(480) + "1 > 0",
    ] {
        assert!(matches!(crate::eval(&expression), Ok(Value::Bool(true))), "{expression}");
    }
    let long = "1".repeat(100_001);
    assert!(Env::kubernetes().compile(&long).unwrap_err().to_string().contains("code point size exceeds limit"));
}

/// A map whose keys and values have the same type doubles the size of that type. No input makes the checker expand this
/// repeatedly.
#[test]
fn types_do_not_double() {
    let bound = "[1]".to_owned() + &".map(a, {a: a})".repeat(60);
    // The element type of `e0` is known only once that of `e40` is.
    let mut uninferred = "true".to_owned();
    for i in (1..=40).rev() {
        uninferred = format!("[[]].all(e{i}, e{} == e{i}.map(x, {{x: x}}) && {uninferred})", i - 1);
    }
    for expression in [bound, format!("[[]].all(e0, {uninferred})")] {
        let compiled = Env::kubernetes().compile(&expression);
        assert!(compiled.is_ok(), "{}", compiled.unwrap_err());
    }
}

/// Every copy that a macro makes has a large type.
#[test]
fn large_types_stay_shared() {
    let repeated = |list: &str| {
        let deep = list.to_owned() + &".map(a, [a])".repeat(100);
        let (copies, duplicators) = (["x"; 100].join(", "), ".optMap(v, v)".repeat(10));
        format!("cel.bind(x, {deep}, optional.of([{copies}]){duplicators}.hasValue())")
    };
    let env = Env::kubernetes().bindings();
    assert!(env.compile(&repeated("[1]")).is_ok());
    // These lists' element types are unknown, and must be substituted into each type.
    assert!(env.compile(&repeated("[]")).unwrap_err().to_string().contains("expression is too complex"));
}
