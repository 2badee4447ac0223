//! Validation messages, with cases from each group's upstream `validation_test.go`.

use serde_json::{Value, json};
use trireme_kinds::{Context, Registry};
use trireme_machinery::schema::decode::Strictness;

/// The errors for a new object, one per line.
fn create_errors(group: &str, kind: &str, mut obj: Value) -> String {
    let kind = Registry::builtin().by_kind(group, "v1", kind).unwrap();
    if obj["metadata"].is_null() {
        obj["metadata"] = json!({"name": "config"});
    }
    let (mut obj, _) = kind.decode(obj, Strictness::Ignore).unwrap();
    kind.default(&mut obj);
    let ctx = Context::internal(jiff::Timestamp::UNIX_EPOCH);
    kind.prepare_create(&mut obj, &ctx);
    let errors = kind.validate_create(&obj, &ctx);
    errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// `base` with `change` merged in.
pub(crate) fn merge_json(base: &Value, change: &Value) -> Value {
    let mut out = base.clone();
    match (&mut out, change) {
        (Value::Object(to), Value::Object(from)) => {
            for (key, value) in from {
                let old = to.get(key).cloned().unwrap_or_default();
                to.insert(key.clone(), merge_json(&old, value));
            }
        }
        (to, from) => *to = from.clone(),
    }
    out
}

#[test]
fn webhooks() {
    let valid = json!({
        "name": "webhook.k8s.io", "clientConfig": {"url": "https://host"}, "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    });
    let errors_for = |change: Value| {
        let hook = merge_json(&valid, &change);
        create_errors("admissionregistration.k8s.io", "ValidatingWebhookConfiguration", json!({"webhooks": [hook]}))
    };
    assert_eq!(errors_for(json!({})), "");
    let rule_errors = |change: Value| {
        let rule = json!({"operations": ["CREATE"], "apiGroups": ["a"], "apiVersions": ["a"], "resources": ["a"]});
        errors_for(json!({"rules": [merge_json(&rule, &change)]}))
    };
    assert_eq!(rule_errors(json!({})), "");
    let service_errors = |change: Value| {
        let service = merge_json(&json!({"namespace": "ns", "name": "n"}), &change);
        errors_for(json!({"clientConfig": {"url": null, "service": service}}))
    };
    assert_eq!(service_errors(json!({})), "");
    let url_errors = |url_errors: &str| errors_for(json!({"clientConfig": {"url": url_errors}}));
    for (actual, expected) in [
        (
            errors_for(json!({"name": "k8s.io"})),
            r#"webhooks[0].name: Invalid value: "k8s.io": should be a domain with at least three segments separated by dots"#,
        ),
        (
            errors_for(json!({"admissionReviewVersions": []})),
            "webhooks[0].admissionReviewVersions: Required value: must specify one of v1, v1beta1",
        ),
        (
            errors_for(json!({"admissionReviewVersions": ["v1beta1", "v1beta1"]})),
            r#"webhooks[0].admissionReviewVersions[1]: Invalid value: "v1beta1": duplicate version"#,
        ),
        (
            errors_for(json!({"admissionReviewVersions": ["invalidversion"]})),
            r#"webhooks[0].admissionReviewVersions: Invalid value: ["invalidversion"]: must include at least one of v1, v1beta1"#,
        ),
        (
            errors_for(json!({"failurePolicy": "other"})),
            r#"webhooks[0].failurePolicy: Unsupported value: "other": supported values: "Fail", "Ignore""#,
        ),
        (
            errors_for(json!({"sideEffects": null})),
            "webhooks[0].sideEffects: Required value: must specify one of None, NoneOnDryRun",
        ),
        (
            errors_for(json!({"sideEffects": "other"})),
            r#"webhooks[0].sideEffects: Unsupported value: "other": supported values: "None", "NoneOnDryRun""#,
        ),
        (
            errors_for(json!({"timeoutSeconds": 31})),
            "webhooks[0].timeoutSeconds: Invalid value: 31: the timeout value must be between 1 and 30 seconds",
        ),
        (
            errors_for(json!({"clientConfig": {"url": null}})),
            "webhooks[0].clientConfig: Required value: exactly one of url or service is required",
        ),
        (
            url_errors("http://host"),
            r#"webhooks[0].clientConfig.url: Invalid value: "http": 'https' is the only allowed URL scheme; desired format: https://host[/path]"#,
        ),
        (
            url_errors("https:///fancy/webhook"),
            r#"webhooks[0].clientConfig.url: Invalid value: "": host must be specified; desired format: https://host[/path]"#,
        ),
        (
            url_errors("https://harry.potter@example.com/"),
            r#"webhooks[0].clientConfig.url: Invalid value: "harry.potter": user information is not permitted in the URL"#,
        ),
        (
            url_errors("https://example.com/#bookmark"),
            r#"webhooks[0].clientConfig.url: Invalid value: "bookmark": fragments are not permitted in the URL"#,
        ),
        (
            url_errors("https://example.com?arg=value"),
            r#"webhooks[0].clientConfig.url: Invalid value: "arg=value": query parameters are not permitted in the URL"#,
        ),
        (
            service_errors(json!({"path": "foo/"})),
            r#"webhooks[0].clientConfig.service.path: Invalid value: "foo/": must start with a '/'"#,
        ),
        (
            service_errors(json!({"path": "//"})),
            r#"webhooks[0].clientConfig.service.path: Invalid value: "//": segment[0] may not be empty"#,
        ),
        (
            service_errors(json!({"path": "/foo//bar/"})),
            r#"webhooks[0].clientConfig.service.path: Invalid value: "/foo//bar/": segment[1] may not be empty"#,
        ),
        (
            service_errors(json!({"path": "/foo/bar//"})),
            r#"webhooks[0].clientConfig.service.path: Invalid value: "/foo/bar//": segment[2] may not be empty"#,
        ),
        (
            service_errors(json!({"port": 65536})),
            "webhooks[0].clientConfig.service.port: Invalid value: 65536: port is not valid: must be between 1 and 65535, inclusive",
        ),
        (rule_errors(json!({"operations": []})), "webhooks[0].rules[0].operations: Required value"),
        (
            rule_errors(json!({"operations": ["PATCH"]})),
            r#"webhooks[0].rules[0].operations[0]: Unsupported value: "PATCH": supported values: "*", "CONNECT", "CREATE", "DELETE", "UPDATE""#,
        ),
        (
            rule_errors(json!({"operations": ["CREATE", "*"]})),
            r#"webhooks[0].rules[0].operations: Invalid value: ["CREATE","*"]: if '*' is present, must not specify other operations"#,
        ),
        (
            rule_errors(json!({"resources": ["*", "a"]})),
            r#"webhooks[0].rules[0].resources: Invalid value: ["*","a"]: if '*' is present, must not specify other resources without subresources"#,
        ),
        (
            rule_errors(json!({"resources": ["a/*", "a/x"]})),
            r#"webhooks[0].rules[0].resources[1]: Invalid value: "a/x": if 'a/*' is present, must not specify a/x"#,
        ),
        (
            rule_errors(json!({"resources": ["*/a", "x/a"]})),
            r#"webhooks[0].rules[0].resources[1]: Invalid value: "x/a": if '*/a' is present, must not specify x/a"#,
        ),
        (
            rule_errors(json!({"resources": ["*/*", "a"]})),
            r#"webhooks[0].rules[0].resources: Invalid value: ["*/*","a"]: if '*/*' is present, must not specify other resources"#,
        ),
        (
            errors_for(json!({"matchConditions": [{"name": "a", "expression": ""}]})),
            "webhooks[0].matchConditions[0].expression: Required value",
        ),
    ] {
        assert_eq!(actual, expected);
    }
}

#[test]
fn policies_and_their_bindings() {
    let valid = json!({"spec": {
        "failurePolicy": "Fail",
        "matchConstraints": {"resourceRules": [{
            "operations": ["CREATE"], "apiGroups": ["a"], "apiVersions": ["a"], "resources": ["a"],
        }]},
        "validations": [{"expression": "true"}],
    }});
    let policy_errors = |spec: Value| {
        create_errors(
            "admissionregistration.k8s.io",
            "ValidatingAdmissionPolicy",
            merge_json(&valid, &json!({"spec": spec})),
        )
    };
    let binding_errors = |spec: Value| {
        let valid = json!({"spec": {
            "policyName": "xyzlimit-scale.example.com",
            "paramRef": {"name": "xyzlimit-scale-setting.example.com", "parameterNotFoundAction": "Deny"},
            "validationActions": ["Deny"],
        }});
        create_errors(
            "admissionregistration.k8s.io",
            "ValidatingAdmissionPolicyBinding",
            merge_json(&valid, &json!({"spec": spec})),
        )
    };
    assert_eq!(policy_errors(json!({})), "");
    assert_eq!(binding_errors(json!({})), "");
    let long = "x".repeat(5 * 1024 + 1);
    for (actual, expected) in [
        (policy_errors(json!({"matchConstraints": null})), "spec.matchConstraints: Required value"),
        (
            policy_errors(json!({"matchConstraints": {"resourceRules": []}})),
            "spec.matchConstraints.resourceRules: Required value",
        ),
        (
            policy_errors(json!({"validations": []})),
            "spec.validations: Required value: validations or auditAnnotations must contain at least one item\n\
             spec.auditAnnotations: Required value: validations or auditAnnotations must contain at least one item",
        ),
        (
            policy_errors(json!({"validations": [{"expression": "true", "reason": "other"}]})),
            "spec.validations[0].reason: Unsupported value: \"other\": supported values: \"Forbidden\", \"Invalid\", \
             \"RequestEntityTooLarge\"",
        ),
        (
            policy_errors(json!({"validations": [{"expression": " "}]})),
            "spec.validations[0].expression: Required value: expression is not specified",
        ),
        (
            policy_errors(json!({"paramKind": {"apiVersion": "rules.example.com/v1"}})),
            "spec.paramKind.kind: Required value",
        ),
        (
            policy_errors(json!({"variables": [{"name": "true", "expression": "1"}]})),
            "spec.variables[0].name: Invalid value: \"true\": must be a valid CEL identifier",
        ),
        (
            policy_errors(json!({"auditAnnotations": [{"key": "k", "valueExpression": long}]})),
            "spec.auditAnnotations[0].valueExpression: Required value: must not exceed 5120 bytes in length",
        ),
        (binding_errors(json!({"policyName": ""})), "spec.policyName: Required value"),
        (
            binding_errors(json!({"paramRef": {"name": null}})),
            "spec.paramRef: Required value: one of name or selector must be specified",
        ),
        (
            binding_errors(json!({"paramRef": {"selector": {}}})),
            "spec.paramRef.name: Forbidden: name and selector are mutually exclusive\n\
             spec.paramRef.selector: Forbidden: name and selector are mutually exclusive",
        ),
        (
            binding_errors(json!({"validationActions": ["Deny", "Warn"]})),
            "spec.validationActions: Invalid value: [\"Deny\",\"Warn\"]: must not contain both Deny and Warn (repeating the \
             same validation failure information in the API response and headers serves no purpose)",
        ),
        (
            binding_errors(json!({"validationActions": ["Deny", "Deny"]})),
            "spec.validationActions[1]: Duplicate value: \"Deny\"",
        ),
    ] {
        assert_eq!(actual, expected);
    }
}

#[test]
fn mutating_policy_rejects_the_delete_operation() {
    let policy = json!({"spec": {
        "matchConstraints": {"resourceRules": [{
            "operations": ["DELETE"], "apiGroups": ["a"], "apiVersions": ["a"], "resources": ["a"],
        }]},
        "mutations": [{"patchType": "JSONPatch"}],
        "reinvocationPolicy": "Never",
    }});
    assert_eq!(
        create_errors("admissionregistration.k8s.io", "MutatingAdmissionPolicy", policy),
        "spec.matchConstraints.resourceRules.operations: Unsupported value: \"DELETE\": supported values: \"*\", \
         \"CONNECT\", \"CREATE\", \"UPDATE\"\n\
         spec.mutations[0].jsonPatch: Required value: must be specified when patchType is JSONPatch"
    );
}

#[test]
fn flow_schemas_and_priority_levels() {
    let valid = json!({"spec": {
        "matchingPrecedence": 50, "priorityLevelConfiguration": {"name": "system"},
        "rules": [{
            "subjects": [{"kind": "User", "user": {"name": "noxu"}}],
            "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
        }],
    }});
    let schema_errors = |spec: Value| {
        create_errors("flowcontrol.apiserver.k8s.io", "FlowSchema", merge_json(&valid, &json!({"spec": spec})))
    };
    let level_errors = |queuing: Value| {
        let limited = json!({"nominalConcurrencyShares": 100, "limitResponse": {"type": "Queue", "queuing": queuing}});
        let level = json!({"spec": {"type": "Limited", "limited": limited}});
        create_errors("flowcontrol.apiserver.k8s.io", "PriorityLevelConfiguration", level)
    };
    assert_eq!(schema_errors(json!({})), "");
    assert_eq!(level_errors(json!({"queues": 128, "handSize": 5, "queueLengthLimit": 100})), "");
    for (actual, expected) in [
        (
            schema_errors(json!({"matchingPrecedence": 1})),
            "spec.matchingPrecedence: Invalid value: 1: only the schema named 'exempt' may have matchingPrecedence 1",
        ),
        (
            schema_errors(json!({"matchingPrecedence": 10001})),
            "spec.matchingPrecedence: Invalid value: 10001: must not be greater than 10000",
        ),
        (
            schema_errors(json!({"priorityLevelConfiguration": {"name": ""}})),
            "spec.priorityLevelConfiguration.name: Required value: must reference a priority level",
        ),
        (
            schema_errors(json!({"rules": [{"subjects": [{"kind": "User", "user": {"name": "noxu"}}]}]})),
            "spec.rules[0]: Required value: at least one of resourceRules and nonResourceRules has to be non-empty",
        ),
        (
            level_errors(json!({"queues": 16, "handSize": 16, "queueLengthLimit": 100})),
            "spec.limited.limitResponse.queuing.handSize: Invalid value: 16: required entropy bits of deckSize 16 and \
             handSize 16 should not be greater than 60",
        ),
        (
            level_errors(json!({"queues": 512, "handSize": 8, "queueLengthLimit": 100})),
            "spec.limited.limitResponse.queuing.handSize: Invalid value: 8: required entropy bits of deckSize 512 and \
             handSize 8 should not be greater than 60",
        ),
        (
            level_errors(json!({"queues": 128, "handSize": 10, "queueLengthLimit": 100})),
            "spec.limited.limitResponse.queuing.handSize: Invalid value: 10: required entropy bits of deckSize 128 and \
             handSize 10 should not be greater than 60",
        ),
    ] {
        assert_eq!(actual, expected);
    }
}

#[test]
fn api_services() {
    let errors_for = |name: &str, spec: Value| {
        let valid = json!({
            "group": "example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100,
            "service": {"namespace": "ns", "name": "n", "port": 443},
        });
        let service = json!({"metadata": {"name": name}, "spec": merge_json(&valid, &spec)});
        create_errors("apiregistration.k8s.io", "APIService", service)
    };
    assert_eq!(errors_for("v1.example.com", json!({})), "");
    for (actual, expected) in [
        (
            errors_for("v2.example.com", json!({})),
            r#"metadata.name: Invalid value: "v2.example.com": must be `spec.version+"."+spec.group`: "v1.example.com""#,
        ),
        (
            errors_for("v1.example.com", json!({"groupPriorityMinimum": 20001})),
            "spec.groupPriorityMinimum: Invalid value: 20001: must be positive and less than 20000",
        ),
        (
            errors_for("v1.example.com", json!({"insecureSkipTLSVerify": true, "caBundle": "YQ=="})),
            "spec.insecureSkipTLSVerify: Invalid value: true: may not be true if caBundle is present",
        ),
        (
            errors_for("v1.example.com", json!({"service": null, "insecureSkipTLSVerify": true})),
            "spec.insecureSkipTLSVerify: Invalid value: true: local APIServices may not have insecureSkipTLSVerify",
        ),
    ] {
        assert_eq!(actual, expected);
    }
}
