use std::sync::Arc;

use serde_json::json;
use trireme_cel::{Meter, Type, Value, limit};
use trireme_kinds::admission::Environment;

use super::*;
use crate::admission::testing::{FakeStore, Write, authorizer};
use crate::admission::versioned::{VersionedObject, VersionedObjects};
use crate::auth::authorizer::{Mode, NamedAuthorizer};
use crate::auth::configuration::{ConnectionInfo, WebhookConfiguration};
use crate::auth::testing::Objects;
use crate::auth::webhook::Webhook;
use crate::types::UserInfo;
use crate::webhooks::Clients;
use crate::webhooks::testing::TestWebhook;

/// The expression variables for a write.
fn activation_of(write: &mut Write) -> Activation {
    let store = FakeStore::cached(vec![
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "look"},
            "rules": [{"apiGroups": [""], "resources": ["endpoints"], "verbs": ["create"]}]}),
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "look"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "look"},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "alice"}]}),
    ]);
    let attributes = write.attributes();
    let objects = VersionedObjects { object: Some(VersionedObject::Original(attributes.object())), old: None };
    Activation::new(&attributes, &attributes.gvk(), &objects, &authorizer(&store))
}

fn endpoints() -> Write {
    Write::create_as_admin(
        json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "endpoints1"}, "subsets": [{}]}),
    )
}

/// Evaluates an expression with the variable `x` and this cost budget.
fn run(variable: &str, expression: &str, budget: u64) -> Result<Value, String> {
    let (variables, env) =
        Variable::compile_all(&json!([{"name": "x", "expression": variable}]), Environment::new(false));
    let mut evaluator = Evaluator::new(activation_of(&mut endpoints()), &variables, Meter::new(budget));
    evaluator.value(&Compiled::new(&env, expression, &[Type::Bool])).map_err(|exceeded| exceeded.to_string())?
}

/// The cases of upstream's `TestCompositedPolicies`, with their costs.
#[test]
fn variables_are_lazy_and_charged_once() {
    let name = "object.metadata.name";
    for (variable, expression, budget) in [
        (name, "variables.x == 'endpoints1'", limit::REQUEST),
        (name, "variables.x == 'endpoints1' && variables.x == 'endpoints1' ", 10),
        ("[1, 2, 3, 4]", "variables.x.sum() == 10", limit::REQUEST),
        ("{\"foo\": \"bar\"}", "variables.x['foo'].contains('bar')", limit::REQUEST),
        ("object.nothing", "object.metadata.name == 'endpoints1'", limit::REQUEST),
    ] {
        let value = run(variable, expression, budget);
        assert!(matches!(value, Ok(Value::Bool(true))), "{expression}: {value:?}");
    }
    let budget_error = "validation failed due to running out of cost budget, no further validation rules will be run";
    for (variable, expression, budget, reason) in [
        (
            "1 == '1'",
            "variables.x == 'y'",
            limit::REQUEST,
            "found no matching overload for '_==_' applied to '(int, string)'",
        ),
        (
            "object.subsets[114514].addresses.size()",
            "variables.x == 810",
            limit::REQUEST,
            "composited variable \"x\" fails to evaluate: index out of bounds: 114514",
        ),
        (name, "variables.x == 'endpoints1'", 4, budget_error),
        ("'abc 123 def 123'.split(' ')", "size(variables.x) > 0", 5, budget_error),
        (
            "[1, 2]",
            "variables.x['a'] == 'b'",
            limit::REQUEST,
            "no matching overload for '_[_]' applied to '(list(int), string)'",
        ),
    ] {
        let rejected = run(variable, expression, budget).unwrap_err();
        assert!(rejected.contains(reason), "{expression}: {rejected}");
    }
}

#[test]
fn evaluates_long_variable_chains() {
    let variable = |n: usize| match n {
        0 => json!({"name": "v0", "expression": "1"}),
        n => json!({"name": format!("v{n}"), "expression": format!("variables.v{} + 1", n - 1)}),
    };
    let (variables, env) = Variable::compile_all(&(0..1000).map(variable).collect(), Environment::new(false));
    let mut evaluator = Evaluator::new(activation_of(&mut endpoints()), &variables, Meter::new(limit::REQUEST));
    let value = evaluator.value(&Compiled::new(&env, "variables.v999 == 1000", &[Type::Bool]));
    assert!(matches!(value, Ok(Ok(Value::Bool(true)))), "{value:?}");
}

/// Based on upstream's `TestMatcher`: a false condition wins, and errors count only if there is none.
#[test]
fn conditions_skip_or_fail() {
    let activation = activation_of(&mut endpoints());
    let evaluate = |expressions: &[&str], fail_open: bool| {
        let conditions = expressions.iter().map(|text| json!({"name": "c", "expression": text})).collect();
        let conditions = Conditions::compile(&conditions, &Environment::new(false).with_authorizer(), fail_open);
        conditions.matches(&activation, &Arc::default())
    };
    let failing = "object.nope == 1";
    assert_eq!(evaluate(&[], false), Ok(true));
    assert_eq!(evaluate(&["true", "request.operation == 'CREATE'"], false), Ok(true));
    assert_eq!(evaluate(&["true", failing, "false", failing], false), Ok(false));
    assert_eq!(evaluate(&["true", failing], true), Ok(false));
    let reason = "expression 'object.nope == 1' resulted in error: no such key: nope";
    assert_eq!(evaluate(&["true", failing, failing], false), Err(reason.to_owned()));
    let other = "object.none == 1";
    let reported = format!("[{reason}, expression 'object.none == 1' resulted in error: no such key: none]");
    assert_eq!(evaluate(&[failing, other], false), Err(reported));
}

/// The authorizer checks of upstream's `TestCondition`.
#[test]
fn authorizer_checks_the_caller() {
    let mut write = endpoints();
    write.context.user = UserInfo::new("alice", &[]);
    let activation = activation_of(&mut write);
    let env = Environment::new(false).with_authorizer();
    for (expression, expected) in [
        ("authorizer.group('').resource('endpoints').check('create').allowed()", true),
        ("authorizer.group('').resource('endpoints').check('create').errored()", false),
        ("authorizer.group('').resource('endpoints').namespace('a').name('x').check('delete').allowed()", false),
        ("authorizer.requestResource.check('create').allowed()", true),
        ("authorizer.requestResource.check('custom-verb').allowed()", false),
        ("authorizer.path('/healthz').check('get').allowed()", false),
        ("authorizer.serviceAccount('a', 'b').group('').resource('endpoints').check('create').allowed()", false),
    ] {
        let mut evaluator = Evaluator::new(activation.clone(), &Arc::default(), Meter::new(limit::REQUEST));
        let value = evaluator.value(&Compiled::new(&env, expression, &[Type::Bool])).unwrap();
        assert!(matches!(value, Ok(Value::Bool(value)) if value == expected), "{expression}: {value:?}");
    }
}

/// An expression cannot block, so it is evaluated again once the webhook has responded.
#[tokio::test]
async fn authorizer_checks_reach_the_webhook() {
    let server = TestWebhook::start(|review| {
        let verb = &review["spec"]["resourceAttributes"]["verb"];
        (200, json!({"status": {"allowed": verb == "list"}}))
    })
    .await;
    let connection_info = ConnectionInfo { kube_config_file: Some(server.kubeconfig()), ..ConnectionInfo::default() };
    let hook = WebhookConfiguration {
        timeout: std::time::Duration::from_secs(30).into(),
        subject_access_review_version: "v1".to_owned(),
        connection_info,
        ..WebhookConfiguration::default()
    };
    let webhook = Webhook::new("judge", &hook, &Clients::new(Objects::new(Vec::new()))).unwrap();
    let authorizer = authorizer(&FakeStore::cached(vec![]));
    authorizer
        .replace_chain(vec![NamedAuthorizer { name: "judge".to_owned(), mode: Mode::Webhook(Arc::new(webhook)) }]);
    let mut write = endpoints();
    write.context.user = UserInfo::new("alice", &[]);
    let attributes = write.attributes();
    let activation =
        Activation::new(&attributes, &attributes.gvk(), &VersionedObjects { object: None, old: None }, &authorizer);
    let check = |verb: &str| format!("authorizer.requestResource.check('{verb}').allowed()");
    let either = format!("{} || {}", check("get"), check("list"));
    let either = Compiled::new(&Environment::new(false).with_authorizer(), &either, &[Type::Bool]);
    let evaluate = || Evaluator::new(activation.clone(), &Arc::default(), Meter::new(limit::REQUEST)).value(&either);
    let value = activation.run_with_authz_webhooks(evaluate).await;
    assert!(matches!(value, Ok(Ok(Value::Bool(true)))), "{value:?}");
    assert_eq!(server.received().len(), 2);
}

/// As upstream's `ContextEval` with an expired context.
#[test]
fn nothing_is_evaluated_after_the_deadline() {
    let mut write = endpoints();
    write.context.deadline = tokio::time::Instant::now();
    let mut evaluator = Evaluator::new(activation_of(&mut write), &Arc::default(), Meter::new(limit::REQUEST));
    let value = evaluator.value(&Compiled::new(&Environment::new(false), "true", &[Type::Bool])).unwrap();
    let reason = "expression 'true' resulted in error: operation interrupted: context deadline exceeded";
    assert_eq!(value.unwrap_err(), reason);
}
