//! Tests against a local webhook, modelled on upstream's.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use serde_json::json;
use trireme_kinds::Registry;

use super::*;
use crate::auth::authorizer::{Authorizer, Mode, NamedAuthorizer};
use crate::auth::configuration::MatchCondition;
use crate::auth::rbac::Rbac;
use crate::auth::testing::Objects;
use crate::types::{Context, Reader, RequestInfo};
use crate::webhooks::testing::TestWebhook;

/// A chain of one webhook at this server, with a short timeout.
fn authorizer(server: &TestWebhook, change: impl FnOnce(&mut WebhookConfiguration)) -> Authorizer {
    let reader: Arc<dyn Reader> = Objects::new(Vec::new());
    let mut hook = WebhookConfiguration {
        subject_access_review_version: "v1".to_owned(),
        failure_policy: "NoOpinion".to_owned(),
        ..WebhookConfiguration::default()
    };
    hook.timeout = Duration::from_secs(30).into();
    hook.connection_info.kube_config_file = Some(server.kubeconfig());
    change(&mut hook);
    let mut webhook = Webhook::new("judge", &hook, &Clients::new(reader.clone())).unwrap();
    webhook.retry.initial_backoff = Duration::from_millis(1);
    let rbac = Arc::new(Rbac::new(reader, Registry::builtin()).unwrap());
    Authorizer::new(vec![NamedAuthorizer { name: "judge".to_owned(), mode: Mode::Webhook(Arc::new(webhook)) }], rbac)
}

fn context_for(user: &str) -> Context {
    Context::new(RequestInfo::default(), UserInfo::new(user, &["g"]))
}

/// The cases of upstream's `TestV1WebhookCache`.
#[tokio::test]
async fn caches_responses_and_retries_failures() {
    let (code, allows) = (Arc::new(AtomicU16::new(200)), Arc::new(AtomicBool::new(false)));
    let (server_code, server_allows) = (code.clone(), allows.clone());
    let server = TestWebhook::start(move |_| {
        (server_code.load(Ordering::Relaxed), json!({"status": {"allowed": server_allows.load(Ordering::Relaxed)}}))
    })
    .await;
    let condition = "has(request.resourceAttributes) && request.resourceAttributes.namespace == 'kittens'";
    let condition = MatchCondition { expression: condition.to_owned() };
    let authorizer = authorizer(&server, |hook| hook.match_conditions = Some(vec![condition]));
    let attributes = Attributes::resource("get", "", "pods").for_object("kittens", "");
    let long = "n".repeat(MAX_CACHED_ATTRIBUTE_BYTES);
    let oversized = Attributes { name: &long, ..attributes };
    for (name, user, attributes, allow, status_code, failed, allowed, calls) in [
        ("server errors are retried", "alice", attributes, false, 500, true, false, 5),
        ("throttled requests are retried", "alice", attributes, false, 429, true, false, 5),
        ("other errors are not retried", "alice", attributes, false, 404, true, false, 1),
        ("an allow", "alice", attributes, true, 200, false, true, 1),
        ("an allow is cached", "alice", attributes, false, 500, false, true, 0),
        ("other requests are not cached", "bob", attributes, false, 200, false, false, 1),
        ("a no-opinion is cached too", "bob", attributes, true, 200, false, false, 0),
        ("oversized attributes are not cached", "alice", oversized, true, 200, false, true, 1),
        ("and are sent again", "alice", oversized, true, 200, false, true, 1),
        ("other requests skip the webhook", "alice", attributes.for_object("puppies", ""), true, 200, false, false, 0),
    ] {
        code.store(status_code, Ordering::Relaxed);
        allows.store(allow, Ordering::Relaxed);
        let before = server.received().len();
        let decision = authorizer.authorize(&context_for(user), &attributes).await;
        assert_eq!((decision.error.is_some(), decision.allowed()), (failed, allowed), "{name}: {decision:?}");
        assert_eq!(server.received().len() - before, calls, "{name}");
    }
}

/// The request body matches upstream's exactly.
#[tokio::test]
async fn sends_a_subject_access_review() {
    let response = json!({"apiVersion": "authorization.k8s.io/v1beta1", "status": {"allowed": false, "denied": true, "reason": "no"}});
    let server = TestWebhook::start(move |_| (200, response.clone())).await;
    let authorizer = authorizer(&server, |hook| hook.subject_access_review_version = "v1beta1".to_owned());
    let selectors = crate::auth::Selectors::parse("spec.nodeName=n1", "app in (a,b),!old");
    let list = Attributes::resource("list", "", "pods").for_object("ns", "").with_selectors(&selectors);
    let decision = authorizer.authorize(&context_for("alice"), &list).await;
    assert_eq!((decision.verdict, decision.reason.as_str()), (Verdict::Deny, "no"));
    let labels = json!([
        {"key": "app", "operator": "In", "values": ["a", "b"]}, {"key": "old", "operator": "DoesNotExist"},
    ]);
    let fields = json!([{"key": "spec.nodeName", "operator": "In", "values": ["n1"]}]);
    let resource_attributes = json!({
        "namespace": "ns", "verb": "list", "version": "*", "resource": "pods",
        "fieldSelector": {"requirements": fields}, "labelSelector": {"requirements": labels},
    });
    let expected = json!({
        "kind": "SubjectAccessReview", "apiVersion": "authorization.k8s.io/v1beta1", "metadata": {},
        "spec": {"user": "alice", "group": ["g"], "resourceAttributes": resource_attributes}, "status": {"allowed": false},
    });
    assert_eq!(server.received(), [expected]);
}

#[tokio::test]
async fn failure_policy_applies_without_a_response() {
    let server = TestWebhook::start(|_| (403, json!({}))).await;
    for (policy, verdict) in [("NoOpinion", Verdict::NoOpinion), ("Deny", Verdict::Deny)] {
        let authorizer = authorizer(&server, |hook| hook.failure_policy = policy.to_owned());
        let (context, path) = (context_for("alice"), Attributes::path("get", "/version"));
        assert_eq!(authorizer.authorize(&context, &path).await.verdict, verdict);
        let status = authorizer.require(&context, &path).await.unwrap_err();
        assert_eq!(status.code, 500, "an authorizer failure is not reported as Forbidden");
    }
}

/// Synchronous callers are rerun, with one more decision fetched each time.
#[tokio::test]
async fn work_repeats_until_all_decisions_are_fetched() {
    let server = TestWebhook::start(|review| {
        let verb = &review["spec"]["resourceAttributes"]["verb"];
        (200, json!({"status": {"allowed": verb != "delete"}}))
    })
    .await;
    // Even an uncached decision is requested only once.
    let authorizer = authorizer(&server, |hook| {
        (hook.cache_authorized_requests, hook.cache_unauthorized_requests) = (false, false);
    });
    let alice = UserInfo::new("alice", &[]);
    let verbs = ["get", "list", "delete", "watch"];
    let decider = authorizer.decider();
    let is_denied = |verb: &&str| !decider.authorize(&alice, &Attributes::resource(verb, "", "pods")).allowed();
    let deadline = Instant::now() + Duration::from_secs(30);
    let found = decider.run_with_webhooks(deadline, || verbs.iter().position(is_denied)).await;
    assert_eq!((found, server.received().len()), (Some(2), 3));
}
