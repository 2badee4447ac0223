//! Tests of the backends' batching and blocking.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_machinery::status::Status;

use super::backend::{Backend, Destination};
use super::log::Log;
use super::{Audit, Policy, Record, store, webhook};
use crate::auth::testing::Objects;
use crate::config::{BackendOptions, Mode, Rotation};
use crate::contract::{Context, Request, RequestInfo, UserInfo};
use crate::webhooks::testing::Loopback;
use crate::webhooks::{Clients, Remote};

fn manner(mode: Mode) -> BackendOptions {
    BackendOptions { mode, buffer: 2, batch: 1, wait: Duration::ZERO, throttle: None, longest: None }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

fn event(id: &str) -> Value {
    json!({"kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "Request", "auditID": id, "requestObject": "x".repeat(100)})
}

#[tokio::test]
async fn answers_wait_for_the_log_unless_events_may_be_lost() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit");
    let rotation = Rotation { size: u64::MAX, days: 0, files: 0 };
    let end = CancellationToken::new();
    let (outlet, queue) = Backend::new(Destination::Log, &manner(Mode::Blocking), end.clone());
    let writing = tokio::spawn(Log::open(&path, rotation).unwrap().run(queue));
    assert!(outlet.take(&event("a"), soon()).await);
    let text = std::fs::read_to_string(&path).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), event("a"), "it is there when the answer goes out");
    // Events still queued at shutdown are written.
    outlet.leave(&event("b"));
    end.cancel();
    writing.await.unwrap();
    assert_eq!(std::fs::read_to_string(&path).unwrap().lines().count(), 2);

    // Nothing drains the queue, so the third event does not fit.
    let (outlet, mut queue) = Backend::new(Destination::Log, &manner(Mode::Batch), CancellationToken::new());
    for id in ["a", "b", "c"] {
        assert!(outlet.take(&event(id), soon()).await);
    }
    assert_eq!(queue.next().await.unwrap().len(), 2);
}

#[tokio::test]
async fn only_the_strict_mode_refuses_what_is_not_recorded() {
    for (mode, goes_on) in [(Mode::Batch, true), (Mode::Blocking, true), (Mode::BlockingStrict, false)] {
        let (outlet, queue) = Backend::new(Destination::Log, &manner(mode), CancellationToken::new());
        drop(queue);
        assert_eq!(outlet.take(&event("a"), soon()).await, goes_on, "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn nobody_waits_for_ever() {
    for (mode, goes_on) in [(Mode::Blocking, true), (Mode::BlockingStrict, false)] {
        // Nothing reads the queue.
        let (outlet, _queue) = Backend::new(Destination::Webhook, &manner(mode), CancellationToken::new());
        let begun = Instant::now();
        assert_eq!(outlet.take(&event("a"), soon()).await, goes_on, "{mode:?}");
        assert!(begun.elapsed() < Duration::from_secs(61));
    }
}

/// Returns the stages and messages that a request leaves in the log.
async fn left(
    user: UserInfo,
    serve: impl FnOnce(&Audit, Context, &Request) -> Option<Record>,
) -> Vec<(String, String)> {
    let (outlet, mut queue) = Backend::new(Destination::Log, &manner(Mode::Batch), CancellationToken::new());
    let audit = Audit { outlets: [outlet].into(), policy: Policy::default() };
    let info = RequestInfo::parse("DELETE", "/api/v1/namespaces/a/pods/p", false, None);
    let mut context = Context::new(info.clone(), user);
    context.audit = audit.terms(Some(&context.user), &context.info);
    let record = serve(&audit, context, &Request { info, ..Request::default() });
    store(record).await;
    drop(audit);
    let mut found = Vec::new();
    while let Some(batch) = queue.next().await {
        for item in batch {
            let event: Value = serde_json::from_slice(&item.text).unwrap();
            let text = |at: &str| event.pointer(at).and_then(Value::as_str).unwrap_or_default().to_owned();
            found.push((text("/stage"), text("/responseStatus/message")));
        }
    }
    found
}

fn complete(message: &str) -> Vec<(String, String)> {
    vec![("ResponseComplete".to_owned(), message.to_owned())]
}

/// Upstream's handlers continue after their client disconnects, and record that.
#[tokio::test]
async fn who_leaves_before_the_answer_is_recorded() {
    let alice = || UserInfo::new("alice", &[]);
    let leaves = left(alice(), |audit, context, request| {
        context.ends_with(audit.abandoned(&context, request));
        None
    });
    assert_eq!(leaves.await, complete("Connection closed early"));
    let stays = left(alice(), |audit, context, request| {
        context.ends_with(audit.abandoned(&context, request));
        context.forget_ending();
        None
    });
    assert_eq!(stays.await, Vec::new());
}

/// A user whose issuer provides no name is still authenticated.
#[tokio::test]
async fn who_has_no_name_is_recorded_as_others() {
    let refused = left(UserInfo::new("", &["system:authenticated"]), |audit, context, request| {
        audit.answered(&context, request, &Err(Status::bad_request("no")), 400, tracing::Span::none())
    });
    assert_eq!(refused.await, complete("no"));
}

/// Based on upstream's `TestTruncatingEvents`.
#[tokio::test]
async fn long_events_lose_their_objects() {
    let longest = Some(event("a").to_string().len());
    let (outlet, mut queue) =
        Backend::new(Destination::Log, &BackendOptions { longest, ..manner(Mode::Batch) }, CancellationToken::new());
    let mut long = event("a");
    long["responseObject"] = json!("y".repeat(100));
    let mut hopeless = event("b");
    hopeless["requestURI"] = json!("z".repeat(1000));
    outlet.leave(&long);
    outlet.leave(&hopeless);
    let batch = queue.next().await.unwrap();
    let left: Vec<Value> = batch.iter().map(|item| serde_json::from_slice(&item.text).unwrap()).collect();
    let expected = json!({
        "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "Request", "auditID": "a",
        "annotations": {"audit.k8s.io/truncated": "true"},
    });
    assert_eq!(left, [expected]);
}

#[tokio::test(start_paused = true)]
async fn batches_fill_and_are_held_back() {
    let second = Duration::from_secs(1);
    let terms =
        BackendOptions { batch: 2, buffer: 10, wait: 30 * second, throttle: Some((0.5, 1)), ..manner(Mode::Batch) };
    let (outlet, mut queue) = Backend::new(Destination::Webhook, &terms, CancellationToken::new());
    for id in ["a", "b", "c", "d", "e"] {
        outlet.leave(&event(id));
    }
    let begun = tokio::time::Instant::now();
    let mut found = Vec::new();
    for _ in 0..3 {
        let batch = queue.next().await.unwrap().len();
        found.push((batch, begun.elapsed().as_secs()));
    }
    assert_eq!(found, [(2, 0), (2, 2), (1, 32)]);
}

#[tokio::test]
async fn a_webhook_gets_lists_of_events_until_it_has_them() {
    let asked = std::sync::atomic::AtomicUsize::new(0);
    let server = Loopback::start(move |_| {
        let is_first = asked.fetch_add(1, std::sync::atomic::Ordering::Relaxed) == 0;
        (if is_first { 400 } else { 200 }, json!({}))
    })
    .await;
    let remote = Remote::load(&Clients::new(Objects::of(Vec::new())), &server.kubeconfig()).unwrap();
    let end = CancellationToken::new();
    let terms = BackendOptions { batch: 2, wait: Duration::from_secs(60), ..manner(Mode::Batch) };
    let (outlet, queue) = Backend::new(Destination::Webhook, &terms, end.clone());
    outlet.leave(&event("a"));
    outlet.leave(&event("b"));
    let sending = tokio::spawn(webhook::run(remote, Duration::from_millis(1), queue));
    end.cancel();
    sending.await.unwrap();
    let item = |id: &str| json!({"level": "Request", "auditID": id, "requestObject": "x".repeat(100)});
    let list = json!({
        "kind": "EventList", "apiVersion": "audit.k8s.io/v1", "metadata": {}, "items": [item("a"), item("b")],
    });
    assert_eq!(server.heard(), [list.clone(), list]);
}
