//! Tests against a local webhook, modelled on upstream's.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use serde_json::json;
use trireme_kinds::Registry;

use super::*;
use crate::auth::authorizer::{Authorizer, Link, Member};
use crate::auth::configuration::MatchCondition;
use crate::auth::rbac::Rbac;
use crate::auth::testing::Objects;
use crate::contract::{Context, Reader, RequestInfo};
use crate::webhooks::testing::Loopback;

/// A chain of one webhook at this server, with a short timeout.
fn authorizer(server: &Loopback, change: impl FnOnce(&mut Hook)) -> Authorizer {
    let reader: Arc<dyn Reader> = Objects::of(Vec::new());
    let mut hook = Hook {
        subject_access_review_version: "v1".to_owned(),
        failure_policy: "NoOpinion".to_owned(),
        ..Hook::default()
    };
    hook.timeout = Duration::from_secs(30).into();
    hook.connection_info.kube_config_file = Some(server.kubeconfig());
    change(&mut hook);
    let mut webhook = Webhook::new("judge", &hook, &Clients::new(reader.clone())).unwrap();
    webhook.retry.pause = Duration::from_millis(1);
    let rbac = Arc::new(Rbac::new(reader, Registry::builtin()).unwrap());
    Authorizer::new(vec![Link { name: "judge".to_owned(), member: Member::Webhook(Arc::new(webhook)) }], rbac)
}

fn by(user: &str) -> Context {
    Context::new(RequestInfo::default(), UserInfo::new(user, &["g"]))
}

/// The cases of upstream's `TestV1WebhookCache`.
#[tokio::test]
async fn caches_responses_and_retries_failures() {
    let (code, allows) = (Arc::new(AtomicU16::new(200)), Arc::new(AtomicBool::new(false)));
    let (saying, allowing) = (code.clone(), allows.clone());
    let server = Loopback::start(move |_| {
        (saying.load(Ordering::Relaxed), json!({"status": {"allowed": allowing.load(Ordering::Relaxed)}}))
    })
    .await;
    let condition = "has(request.resourceAttributes) && request.resourceAttributes.namespace == 'kittens'";
    let condition = MatchCondition { expression: condition.to_owned() };
    let authorizer = authorizer(&server, |hook| hook.match_conditions = Some(vec![condition]));
    let requested = Attributes::resource("get", "", "pods").named("kittens", "");
    let long = "n".repeat(MAX_CACHED_ATTRIBUTE_BYTES);
    let ridiculous = Attributes { name: &long, ..requested };
    for (name, user, requested, allow, status_code, failed, allowed, calls) in [
        ("server errors are tried again", "alice", requested, false, 500, true, false, 5),
        ("so is what is too much", "alice", requested, false, 429, true, false, 5),
        ("other errors are not", "alice", requested, false, 404, true, false, 1),
        ("a yes", "alice", requested, true, 200, false, true, 1),
        ("a yes counts", "alice", requested, false, 500, false, true, 0),
        ("other requests are not cached", "bob", requested, false, 200, false, false, 1),
        ("a no counts, too", "bob", requested, true, 200, false, false, 0),
        ("oversized attributes are not cached", "alice", ridiculous, true, 200, false, true, 1),
        ("and are sent again", "alice", ridiculous, true, 200, false, true, 1),
        ("other requests skip the webhook", "alice", requested.named("puppies", ""), true, 200, false, false, 0),
    ] {
        code.store(status_code, Ordering::Relaxed);
        allows.store(allow, Ordering::Relaxed);
        let before = server.received().len();
        let decision = authorizer.authorize(&by(user), &requested).await;
        assert_eq!((decision.error.is_some(), decision.allowed()), (failed, allowed), "{name}: {decision:?}");
        assert_eq!(server.received().len() - before, calls, "{name}");
    }
}

/// The request body matches upstream's exactly.
#[tokio::test]
async fn sends_a_subject_access_review() {
    let response = json!({"apiVersion": "authorization.k8s.io/v1beta1", "status": {"allowed": false, "denied": true, "reason": "no"}});
    let server = Loopback::start(move |_| (200, response.clone())).await;
    let authorizer = authorizer(&server, |hook| hook.subject_access_review_version = "v1beta1".to_owned());
    let selectors = crate::auth::Selectors::parse("spec.nodeName=n1", "app in (a,b),!old");
    let list = Attributes::resource("list", "", "pods").named("ns", "").selecting(&selectors);
    let decision = authorizer.authorize(&by("alice"), &list).await;
    assert_eq!((decision.verdict, decision.reason.as_str()), (Verdict::Deny, "no"));
    let labels = json!([
        {"key": "app", "operator": "In", "values": ["a", "b"]}, {"key": "old", "operator": "DoesNotExist"},
    ]);
    let fields = json!([{"key": "spec.nodeName", "operator": "In", "values": ["n1"]}]);
    let about = json!({
        "namespace": "ns", "verb": "list", "version": "*", "resource": "pods",
        "fieldSelector": {"requirements": fields}, "labelSelector": {"requirements": labels},
    });
    let expected = json!({
        "kind": "SubjectAccessReview", "apiVersion": "authorization.k8s.io/v1beta1", "metadata": {},
        "spec": {"user": "alice", "group": ["g"], "resourceAttributes": about}, "status": {"allowed": false},
    });
    assert_eq!(server.received(), [expected]);
}

#[tokio::test]
async fn failure_policy_applies_without_a_response() {
    let server = Loopback::start(|_| (403, json!({}))).await;
    for (policy, verdict) in [("NoOpinion", Verdict::NoOpinion), ("Deny", Verdict::Deny)] {
        let authorizer = authorizer(&server, |hook| hook.failure_policy = policy.to_owned());
        let (context, path) = (by("alice"), Attributes::path("get", "/version"));
        assert_eq!(authorizer.authorize(&context, &path).await.verdict, verdict);
        let rejected = authorizer.require(&context, &path).await.unwrap_err();
        assert_eq!(rejected.code, 500, "an authorizer failure is not reported as Forbidden");
    }
}

/// Synchronous code gets one decision at a time.
#[tokio::test]
async fn work_repeats_until_all_decisions_are_fetched() {
    let server = Loopback::start(|review| {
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
    let rejected = |verb: &&str| !decider.authorize(&alice, &Attributes::resource(verb, "", "pods")).allowed();
    let deadline = Instant::now() + Duration::from_secs(30);
    let found = decider.settle(deadline, || verbs.iter().position(rejected)).await;
    assert_eq!((found, server.received().len()), (Some(2), 3));
}
