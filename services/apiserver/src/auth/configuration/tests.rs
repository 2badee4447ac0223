use clap::Parser as _;
use serde_json::{Value, json};

use super::*;
use crate::config::Config;

fn read(authorizers: Value) -> Result<Configuration, String> {
    let file = json!({"apiVersion": VERSIONS[0], "kind": "AuthorizationConfiguration", "authorizers": authorizers});
    Configuration::read(file.to_string().as_bytes())
}

/// A valid webhook with this change applied.
fn webhook(kubeconfig: &str, change: Value) -> Value {
    let mut webhook = json!({
        "timeout": "3s", "subjectAccessReviewVersion": "v1", "failurePolicy": "Deny",
        "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": kubeconfig},
    });
    webhook.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
    json!({"type": "Webhook", "name": "a", "webhook": webhook})
}

#[test]
fn applies_upstream_defaults() {
    let kubeconfig = tempfile::NamedTempFile::new().unwrap();
    let path = kubeconfig.path().to_str().unwrap();
    let node = json!({"type": "Node", "name": "node"});
    let configuration =
        read(json!([node, webhook(path, json!({"unauthorizedTTL": "0s", "matchConditions": null}))])).unwrap();
    let hook = configuration.authorizers[1].webhook.as_ref().unwrap();
    assert_eq!(
        (hook.authorized_ttl.to_duration(), hook.unauthorized_ttl.to_duration()),
        (Duration::from_secs(300), Duration::from_secs(30))
    );
    assert!(hook.cache_authorized_requests && hook.cache_unauthorized_requests);
    assert_eq!(hook.timeout.to_duration(), Duration::from_secs(3));
}

/// Based on the cases of upstream's `TestValidateAuthorizationConfiguration` and
/// `TestValidateAndCompileMatchConditions`.
#[test]
fn reports_validation_errors() {
    let kubeconfig = tempfile::NamedTempFile::new().unwrap();
    let path = kubeconfig.path().to_str().unwrap();
    let hook = |change: Value| json!([webhook(path, change)]);
    let conditions = |expressions: &[&str]| {
        let conditions: Vec<Value> = expressions.iter().map(|text| json!({"expression": text})).collect();
        hook(json!({"matchConditions": conditions, "matchConditionSubjectAccessReviewVersion": "v1"}))
    };
    let node = json!({"type": "Node", "name": "node"});
    for (authorizers, reason) in [
        (json!([]), "authorizers: Required value: at least one authorization mode must be defined"),
        (json!([{"name": "a"}]), "authorizers[0].type: Required value"),
        (json!([node, node]), "authorizers[1].type: Duplicate value: \"Node\""),
        (json!([{"type": "Node", "name": "n"}]), "expected name node for authorizer Node instead of n"),
        (
            json!([{"type": "Webhook", "name": "a"}]),
            "authorizers[0].webhook: Required value: required when type=Webhook",
        ),
        (hook(json!({"timeout": "31s"})), "authorizers[0].timeout: Invalid value: \"31s\": must be > 0s and <= 30s"),
        (hook(json!({"authorizedTTL": "-1s"})), "authorizers[0].authorizedTTL: Invalid value: \"-1s\": must be > 0s"),
        (
            hook(json!({"failurePolicy": "Allow"})),
            "authorizers[0].failurePolicy: Unsupported value: \"Allow\": supported values: \"NoOpinion\", \"Deny\"",
        ),
        (
            hook(json!({"matchConditions": [{"expression": "true"}]})),
            "authorizers[0].matchConditionSubjectAccessReviewVersion: Required value: required if match conditions are specified",
        ),
        (
            hook(json!({"connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": "a"}})),
            "authorizers[0].connectionInfo.kubeConfigFile: Invalid value: \"a\": must be an absolute path",
        ),
        (conditions(&[" "]), "authorizers[0].matchConditions[0].expression: Required value"),
        (conditions(&["true", "true"]), "authorizers[0].matchConditions[1].expression: Duplicate value: \"true\""),
        (
            conditions(&["request.user"]),
            "authorizers[0].matchConditions[0].expression: Invalid value: \"request.user\": must evaluate to bool but got string",
        ),
    ] {
        assert_eq!(read(authorizers).unwrap_err(), reason);
    }
    assert!(read(hook(json!({"TTL": "1s"}))).unwrap_err().contains("unknown field `TTL`"));
    let (allow, deny) = ("[{type: AlwaysAllow, name: alwaysallow}]", "[{type: AlwaysDeny, name: alwaysdeny}]");
    let header = format!("apiVersion: {}\nkind: AuthorizationConfiguration", VERSIONS[0]);
    let duplicated = format!("{header}\nauthorizers: {deny}\nauthorizers: {allow}\n");
    assert!(
        Configuration::read(duplicated.as_bytes()).unwrap_err().contains("authorizers"),
        "duplicate keys must be rejected"
    );
}

/// The messages are those of upstream's `BuiltInAuthorizationOptions.Validate`.
#[test]
fn flags_yield_the_same_configuration() {
    let from_flags = |flags: &[&str]| {
        let config = Config::try_parse_from([&["trireme-apiserver"][..], flags].concat()).unwrap();
        Configuration::from_flags(&config.authorization)
    };
    let names = |configuration: Configuration| {
        configuration.authorizers.into_iter().map(|entry| entry.name).collect::<Vec<_>>()
    };
    assert_eq!(names(from_flags(&[]).unwrap()), ["node", "rbac"]);
    let flags = [
        "--authorization-mode=Webhook,AlwaysAllow",
        "--authorization-webhook-config-file=a",
        "--authorization-webhook-cache-authorized-ttl=0s",
    ];
    let configuration = from_flags(&flags).unwrap();
    let hook = configuration.authorizers[0].webhook.clone().unwrap();
    assert!(!hook.cache_authorized_requests && hook.cache_unauthorized_requests);
    assert_eq!((hook.subject_access_review_version.as_str(), hook.failure_policy.as_str()), ("v1beta1", "NoOpinion"));
    assert_eq!(names(configuration), ["default", "alwaysallow"]);
    for (flag, reason) in [
        ("--authorization-mode=Nope", "authorization-mode \"Nope\" is not a valid mode"),
        ("--authorization-mode=RBAC,RBAC", "authorization-mode [\"RBAC\" \"RBAC\"] has mode specified more than once"),
        ("--authorization-mode=Webhook", "authorization-mode Webhook's authorization config file not passed"),
        (
            "--authorization-webhook-config-file=a",
            "cannot specify --authorization-webhook-config-file without mode Webhook",
        ),
    ] {
        assert_eq!(from_flags(&[flag]).unwrap_err(), reason);
    }
}
