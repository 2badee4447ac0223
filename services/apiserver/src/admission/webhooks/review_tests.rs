use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use trireme_kinds::Registry;

use super::*;
use crate::admission::versioned::VersionedObject;
use crate::admission::{Operation, Reinvocation, Versions};
use crate::types::{Context, RequestInfo, UserInfo};
use crate::webhooks::go_json;

const UID: &str = "u-1";

fn verify(version: Version, mutating: bool, response: Value) -> Result<Verdict, String> {
    go_json::from_value::<ReviewResponse>(response).unwrap().verify(version, UID, mutating)
}

#[test]
fn a_patch_is_read_in_every_form_that_go_accepts() {
    for patch in [json!("W3t9XQ=="), json!("W3t9\r\nXQ==\n"), json!("W3t9XR=="), json!(b"[{}]")] {
        let response = json!({"uid": UID, "allowed": true, "patchType": "JSONPatch", "patch": patch});
        let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": KIND, "response": response});
        assert_eq!(verify(Version::V1, true, review).unwrap().patch, b"[{}]", "{patch}");
    }

    let error = go_json::from_value::<ReviewResponse>(json!({"response": {"patch": [256]}})).unwrap_err();
    assert!(error.contains("a base64 string or an array of bytes"), "{error}");
}

/// A denial that failed to decode would admit the write under `failurePolicy: Ignore`.
#[test]
fn a_denial_is_read_with_any_nulls_and_any_code() {
    let details = json!({"name": null, "retryAfterSeconds": null, "causes": [{"reason": null, "message": "m"}]});
    let status = json!({"kind": "", "metadata": null, "reason": null, "code": -1, "details": details});
    let response = json!({"uid": UID, "status": status, "warnings": [null], "auditAnnotations": {"a": null}});
    let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": KIND, "response": response});

    let verdict = verify(Version::V1, false, review).unwrap();
    assert!(!verdict.allowed);
    assert_eq!(verdict.annotations["a"], "");
    let expected =
        json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "details": {"causes": [{"message": "m"}]}});
    assert_eq!(json!(verdict.status), expected);
}

/// The cases and messages of upstream's `TestVerifyAdmissionResponse`.
#[test]
fn invalid_response_errors_match_upstream() {
    let reply = |response: Value| json!({"apiVersion": "admission.k8s.io/v1", "kind": KIND, "response": response});
    let patch = STANDARD.encode("[]");
    for (mutating, response, reason) in [
        (true, json!({}), "webhook response was absent"),
        (true, reply(json!({"uid": "2"})), "expected response.uid=\"u-1\", got \"2\""),
        (
            false,
            json!({"response": {"uid": UID, "allowed": true}}),
            "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got /, Kind=",
        ),
        (
            true,
            reply(json!({"uid": UID, "patch": patch})),
            "webhook returned response.patch but not response.patchType",
        ),
        (
            true,
            reply(json!({"uid": UID, "patchType": "JSONPatch"})),
            "webhook returned response.patchType but not response.patch",
        ),
        (
            true,
            reply(json!({"uid": UID, "patch": patch, "patchType": ""})),
            "webhook returned invalid response.patchType of \"\"",
        ),
        (false, reply(json!({"uid": UID, "patch": patch})), "validating webhook may not return response.patch"),
        (
            false,
            reply(json!({"uid": UID, "patchType": "JSONPatch"})),
            "validating webhook may not return response.patchType",
        ),
    ] {
        assert_eq!(verify(Version::V1, mutating, response).unwrap_err(), reason);
    }
    let allowed = reply(json!({"uid": UID, "allowed": true, "patch": patch, "patchType": "JSONPatch"}));
    let verdict = verify(Version::V1, true, allowed).unwrap();
    assert!(verdict.allowed && verdict.patch == b"[]");
    let rejected =
        reply(json!({"uid": UID, "allowed": null, "status": {"code": 403, "message": null, "details": null}}));
    let verdict = verify(Version::V1, false, rejected).unwrap();
    assert_eq!((verdict.allowed, verdict.status.unwrap().code), (false, 403), "null fields count as absent");
    // v1beta1 accepts a response without kind, uid or patch type.
    let verdict = verify(Version::V1Beta1, true, json!({"response": {"patch": patch}})).unwrap();
    assert_eq!((verdict.allowed, verdict.patch_type.as_str()), (false, "JSONPatch"));
    assert!(verify(Version::V1Beta1, false, json!({"response": {"patch": patch}})).unwrap().patch.is_empty());
}

#[test]
fn review_contains_user_and_operation() {
    let mut user = UserInfo::new("alice", &["devs"]);
    user.extra.insert("scopes".to_owned(), vec!["a".to_owned()]);
    let context = Context::new(RequestInfo::default(), user);
    let kind =
        |version: &str| Registry::builtin().by_resource("autoscaling", version, "horizontalpodautoscalers").unwrap();
    let mut object = json!({"metadata": {"name": "web"}});
    let attributes = Attributes {
        context: &context,
        kind: &kind("v1"),
        operation: Operation::Create,
        subresource: "",
        namespace: "a",
        name: "",
        object: Some(&mut object),
        old: None,
        options: &json!({"kind": "CreateOptions"}),
        dry_run: true,
        reinvocation: Reinvocation::default(),
        versions: Versions::default(),
    };
    let matched = Matched { kind: kind("v2"), gvk: kind("v2").gvk() };
    let rendered = json!({"as": "v2"});
    let objects = VersionedObjects { object: Some(VersionedObject::Original(&rendered)), old: None };
    let review: Value = serde_json::from_slice(&build(Version::V1, UID, &matched, &attributes, &objects)).unwrap();
    let kind = |version: &str| json!({"group": "autoscaling", "version": version, "kind": "HorizontalPodAutoscaler"});
    let resource =
        |version: &str| json!({"group": "autoscaling", "version": version, "resource": "horizontalpodautoscalers"});
    // As upstream's `CreateV1AdmissionReview` fills the fields of `AdmissionRequest`.
    let request = json!({
        "uid": UID,
        "kind": kind("v2"), "resource": resource("v2"),
        "requestKind": kind("v1"), "requestResource": resource("v1"),
        "name": "web", "namespace": "a", "operation": "CREATE",
        "userInfo": {"username": "alice", "groups": ["devs"], "extra": {"scopes": ["a"]}},
        "object": {"as": "v2"}, "oldObject": null,
        "dryRun": true, "options": {"kind": "CreateOptions"},
    });
    assert_eq!(review, json!({"kind": KIND, "apiVersion": "admission.k8s.io/v1", "request": request}));
}
