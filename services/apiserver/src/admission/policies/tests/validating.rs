use serde_json::{Value, json};
use trireme_machinery::status::Status;

use super::{GROUP, config_map, evaluator, kind, policy};
use crate::admission::Plugin as _;
use crate::admission::policies::validating::ValidatingAdmissionPolicy;
use crate::admission::testing::Write;
use crate::types::Context;

/// One policy's result for a write, and the request context with its warnings and annotations.
async fn validate_with(
    extra: Vec<Value>,
    spec: Value,
    binding_spec: Value,
    object: Value,
) -> (Result<(), Status>, Context) {
    let mut objects = extra;
    objects.extend(policy("Validating", "p", spec, binding_spec));
    let plugin = ValidatingAdmissionPolicy::new(
        evaluator(objects),
        kind(GROUP, "validatingadmissionpolicies"),
        kind(GROUP, "validatingadmissionpolicybindings"),
    );
    let mut write = Write::create_as_admin(object);
    let result = plugin.validate(&write.attributes()).await;
    (result, write.context)
}

/// The denial message without its prefix.
async fn rejection(spec: Value) -> Option<String> {
    let (result, _) = validate_with(vec![], spec, json!({}), config_map("x", json!({"n": "1"}))).await;
    let rejected = result.err()?;
    let prefix = "configmaps \"x\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'p' denied request: ";
    Some(rejected.message.strip_prefix(prefix).unwrap_or(&rejected.message).to_owned())
}

/// Messages and codes as recorded from Kubernetes 1.37.
#[tokio::test]
async fn denial_has_reason_and_message() {
    let validate = async |validation: Value| {
        let spec = json!({"validations": [{"expression": "true"}, validation]});
        validate_with(vec![], spec, json!({}), config_map("a", json!({}))).await.0.unwrap_err()
    };
    let rejected =
        validate(json!({"expression": "size(object.data) > 3", "message": "more data please", "reason": "Forbidden"}))
            .await;
    let reason = "ValidatingAdmissionPolicy 'p' with binding 'p' denied request: more data please";
    let expected = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "reason": "Forbidden", "code": 403,
        "message": format!("configmaps \"a\" is forbidden: {reason}"),
        "details": {"name": "a", "kind": "configmaps", "causes": [{"message": reason}]},
    });
    assert_eq!(serde_json::to_value(&rejected).unwrap(), expected);
    let rejected = validate(json!({"expression": "object.data.nope == 'x'"})).await;
    assert_eq!((rejected.code, rejected.reason.as_str()), (422, "Invalid"));
    assert!(rejected.message.ends_with("expression 'object.data.nope == 'x'' resulted in error: no such key: nope"));
}

/// Upstream's cases of `TestValidate`.
#[tokio::test]
async fn message_falls_back_in_order() {
    for (message_expression, message, expected) in [
        ("'  n is ' + object.data.n", "not this", "n is 1"),
        ("''", "this", "this"),
        ("'a\\nb'", "this", "this"),
        ("object.data.nope", " this ", "this"),
        ("object.data.nope", "", "failed expression: false"),
    ] {
        let validation = json!({"expression": " false ", "messageExpression": message_expression, "message": message});
        assert_eq!(rejection(json!({"validations": [validation]})).await.unwrap(), expected, "{message_expression}");
    }
}

#[tokio::test]
async fn errors_deny_unless_failure_policy_is_ignore() {
    let reason = |expression: &str| format!("expression '{expression}' resulted in error: no such key: nope");
    let (failing, text) = ("object.nope == 1", "string(object.nope)");
    let condition = json!([{"name": "c", "expression": failing}]);
    let annotation = json!([{"key": "k", "valueExpression": text}]);
    for (mut spec, expected) in [
        (json!({"validations": [{"expression": failing}]}), reason(failing)),
        (json!({"validations": [{"expression": "true"}], "matchConditions": condition}), reason(failing)),
        (json!({"validations": [{"expression": "true"}], "auditAnnotations": annotation}), reason(text)),
    ] {
        assert_eq!(rejection(spec.clone()).await, Some(expected), "{spec}");
        spec["failurePolicy"] = json!("Ignore");
        assert_eq!(rejection(spec.clone()).await, None, "{spec}");
    }
    // A validation that evaluates to false still denies.
    let spec = json!({"validations": [{"expression": failing}, {"expression": "1 > 2"}], "failurePolicy": "Ignore"});
    assert_eq!(rejection(spec).await.unwrap(), "failed expression: 1 > 2");
    let spec =
        json!({"validations": [{"expression": "false"}], "matchConditions": [{"name": "c", "expression": "false"}]});
    assert_eq!(rejection(spec).await, None, "the match condition is false");
}

#[tokio::test]
async fn binding_actions_handle_failed_validations() {
    let spec = json!({
        "validations": [{"expression": "true"}, {"expression": "false", "message": "<no>"}],
        "auditAnnotations": [
            {"key": "name", "valueExpression": "' ' + object.metadata.name"},
            {"key": "none", "valueExpression": "null"},
        ],
    });
    let binding_spec = json!({"validationActions": ["Warn", "Audit"]});
    let (result, context) = validate_with(vec![], spec, binding_spec, config_map("x", json!({}))).await;
    assert_eq!(result, Ok(()));
    assert_eq!(context.warnings(), ["Validation failed for ValidatingAdmissionPolicy 'p' with binding 'p': <no>"]);
    let failures = r#"[{"message":"\u003cno\u003e","policy":"p","binding":"p","expressionIndex":1,"validationActions":["Warn","Audit"]}]"#;
    let annotations = [("p/name", "x"), ("validation.policy.admission.k8s.io/validation_failure", failures)];
    let annotations = annotations.map(|(key, value)| (key.to_owned(), value.to_owned()));
    assert_eq!(context.audit_annotations(), annotations);
}

/// The client-visible behavior of `CollectParams`.
#[tokio::test]
async fn parameters_come_by_name_or_selector() {
    let limits = |name: &str, max: &str| {
        let mut limits = config_map(name, json!({"most": max}));
        limits["metadata"]["labels"] = json!({"limits": "yes"});
        limits
    };
    let validate = async |reference: Value, object: Value| {
        let spec = json!({
            "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
            "validations": [{"expression": "params == null || !has(object.data) || int(object.data.n) <= int(params.data.most)",
                "messageExpression": "'at most ' + params.data.most"}],
        });
        let objects = vec![limits("one", "1"), limits("two", "2")];
        let result = validate_with(objects, spec, json!({"paramRef": reference}), object).await.0;
        result.err().map(|rejected| rejected.message.rsplit(": ").next().unwrap_or_default().to_owned())
    };
    let by_selector = || json!({"selector": {"matchLabels": {"limits": "yes"}}, "parameterNotFoundAction": "Deny"});
    let with_count = |n: &str| config_map("x", json!({"n": n}));
    assert_eq!(
        validate(json!({"name": "one", "parameterNotFoundAction": "Deny"}), with_count("2")).await.unwrap(),
        "at most 1"
    );
    assert_eq!(validate(json!({"name": "two", "parameterNotFoundAction": "Deny"}), with_count("2")).await, None);
    assert_eq!(validate(by_selector(), with_count("1")).await, None);
    assert_eq!(validate(by_selector(), with_count("2")).await.unwrap(), "at most 1");
    assert_eq!(validate(json!(null), with_count("9")).await, None, "without a paramRef there are no params");
    let not_found_error = "no params found for policy binding with `Deny` parameterNotFoundAction";
    assert_eq!(
        validate(json!({"name": "none", "parameterNotFoundAction": "Deny"}), with_count("1")).await.unwrap(),
        not_found_error
    );
    assert_eq!(validate(json!({"name": "none", "parameterNotFoundAction": "Allow"}), with_count("1")).await, None);
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}});
    let cluster_scoped_error = "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources";
    assert_eq!(validate(by_selector(), node).await.unwrap(), cluster_scoped_error);
}

#[tokio::test]
async fn expressions_see_namespace_and_request() {
    for expression in [
        "namespaceObject.metadata.labels['env'] == 'test'",
        "request.namespace == 'a' && request.name == 'x' && request.resource.resource == 'configmaps'",
        "request.userInfo.groups.exists(group, group == 'system:masters')",
        "variables.n == '1'",
    ] {
        let spec = json!({"variables": [{"name": "n", "expression": "object.data.n"}], "validations": [{"expression": expression}]});
        assert_eq!(rejection(spec).await, None, "{expression}");
    }
    let policies = policy("Validating", "x", json!({}), json!({}));
    let (result, _) =
        validate_with(vec![], json!({"validations": [{"expression": "false"}]}), json!({}), policies[0].clone()).await;
    assert_eq!(result, Ok(()), "policies are exempt");
}

#[tokio::test]
async fn misconfigured_policy_reports_the_error() {
    let spec =
        json!({"paramKind": {"apiVersion": "x.example/v1", "kind": "Limit"}, "validations": [{"expression": "true"}]});
    let reason = "configmaps \"x\" is forbidden: ValidatingAdmissionPolicy 'p' denied request: failed to configure policy: failed to \
               find resource referenced by paramKind: 'x.example/v1, Kind=Limit'";
    assert_eq!(rejection(spec).await.unwrap(), reason);
}
