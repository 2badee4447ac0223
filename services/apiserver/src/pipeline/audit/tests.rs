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

fn options(mode: Mode) -> BackendOptions {
    BackendOptions { mode, buffer: 2, batch: 1, wait: Duration::ZERO, throttle: None, max_event_bytes: None }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

fn event(id: &str) -> Value {
    json!({"kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "Request", "auditID": id, "requestObject": "x".repeat(100)})
}

#[tokio::test]
async fn responses_wait_for_the_log_in_blocking_mode() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit");
    let rotation = Rotation { size: u64::MAX, days: 0, files: 0 };
    let end = CancellationToken::new();
    let (backend, queue) = Backend::new(Destination::Log, &options(Mode::Blocking), end.clone());
    let writing = tokio::spawn(Log::open(&path, rotation).unwrap().run(queue));
    assert!(backend.take(&event("a"), soon()).await);
    let text = std::fs::read_to_string(&path).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), event("a"), "the event is written before the response");
    // Events still queued at shutdown are written.
    backend.leave(&event("b"));
    end.cancel();
    writing.await.unwrap();
    assert_eq!(std::fs::read_to_string(&path).unwrap().lines().count(), 2);

    // Nothing drains the queue, so the third event does not fit.
    let (backend, mut queue) = Backend::new(Destination::Log, &options(Mode::Batch), CancellationToken::new());
    for id in ["a", "b", "c"] {
        assert!(backend.take(&event(id), soon()).await);
    }
    assert_eq!(queue.next().await.unwrap().len(), 2);
}

#[tokio::test]
async fn only_strict_mode_rejects_unrecorded_requests() {
    for (mode, goes_on) in [(Mode::Batch, true), (Mode::Blocking, true), (Mode::BlockingStrict, false)] {
        let (backend, queue) = Backend::new(Destination::Log, &options(mode), CancellationToken::new());
        drop(queue);
        assert_eq!(backend.take(&event("a"), soon()).await, goes_on, "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn blocking_is_bounded_by_the_deadline() {
    for (mode, goes_on) in [(Mode::Blocking, true), (Mode::BlockingStrict, false)] {
        // Nothing reads the queue.
        let (backend, _queue) = Backend::new(Destination::Webhook, &options(mode), CancellationToken::new());
        let started = Instant::now();
        assert_eq!(backend.take(&event("a"), soon()).await, goes_on, "{mode:?}");
        assert!(started.elapsed() < Duration::from_secs(61));
    }
}

/// Returns the stages and messages that a request leaves in the log.
async fn left(
    user: UserInfo,
    serve: impl FnOnce(&Audit, Context, &Request) -> Option<Record>,
) -> Vec<(String, String)> {
    let (backend, mut queue) = Backend::new(Destination::Log, &options(Mode::Batch), CancellationToken::new());
    let audit = Audit { backends: [backend].into(), policy: Policy::default() };
    let info = RequestInfo::parse("DELETE", "/api/v1/namespaces/a/pods/p", false, None);
    let mut context = Context::new(info.clone(), user);
    context.audit = audit.settings(Some(&context.user), &context.info);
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
async fn records_requests_of_disconnected_clients() {
    let alice = || UserInfo::new("alice", &[]);
    let leaves = left(alice(), |audit, context, request| {
        context.ends_with(audit.abandoned(&context, request));
        None
    });
    assert_eq!(leaves.await, complete("Connection closed early"));
    let stays = left(alice(), |audit, context, request| {
        context.ends_with(audit.abandoned(&context, request));
        context.disarm_audit_guard();
        None
    });
    assert_eq!(stays.await, Vec::new());
}

/// A user whose issuer provides no name is still authenticated.
#[tokio::test]
async fn records_unauthenticated_requests() {
    let rejected = left(UserInfo::new("", &["system:authenticated"]), |audit, context, request| {
        audit.responded(&context, request, &Err(Status::bad_request("no")), 400, tracing::Span::none())
    });
    assert_eq!(rejected.await, complete("no"));
}

/// Based on upstream's `TestTruncatingEvents`.
#[tokio::test]
async fn oversized_events_are_truncated() {
    let max_event_bytes = Some(event("a").to_string().len());
    let (backend, mut queue) = Backend::new(
        Destination::Log,
        &BackendOptions { max_event_bytes, ..options(Mode::Batch) },
        CancellationToken::new(),
    );
    let mut long = event("a");
    long["responseObject"] = json!("y".repeat(100));
    let mut hopeless = event("b");
    hopeless["requestURI"] = json!("z".repeat(1000));
    backend.leave(&long);
    backend.leave(&hopeless);
    let batch = queue.next().await.unwrap();
    let left: Vec<Value> = batch.iter().map(|item| serde_json::from_slice(&item.text).unwrap()).collect();
    let expected = json!({
        "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "Request", "auditID": "a",
        "annotations": {"audit.k8s.io/truncated": "true"},
    });
    assert_eq!(left, [expected]);
}

#[tokio::test(start_paused = true)]
async fn batches_fill_and_are_throttled() {
    let second = Duration::from_secs(1);
    let settings =
        BackendOptions { batch: 2, buffer: 10, wait: 30 * second, throttle: Some((0.5, 1)), ..options(Mode::Batch) };
    let (backend, mut queue) = Backend::new(Destination::Webhook, &settings, CancellationToken::new());
    for id in ["a", "b", "c", "d", "e"] {
        backend.leave(&event(id));
    }
    let started = tokio::time::Instant::now();
    let mut found = Vec::new();
    for _ in 0..3 {
        let batch = queue.next().await.unwrap().len();
        found.push((batch, started.elapsed().as_secs()));
    }
    assert_eq!(found, [(2, 0), (2, 2), (1, 32)]);
}

#[tokio::test]
async fn webhook_batches_are_retried() {
    let requested = std::sync::atomic::AtomicUsize::new(0);
    let server = Loopback::start(move |_| {
        let is_first = requested.fetch_add(1, std::sync::atomic::Ordering::Relaxed) == 0;
        (if is_first { 400 } else { 200 }, json!({}))
    })
    .await;
    let remote = Remote::load(&Clients::new(Objects::of(Vec::new())), &server.kubeconfig()).unwrap();
    let end = CancellationToken::new();
    let settings = BackendOptions { batch: 2, wait: Duration::from_secs(60), ..options(Mode::Batch) };
    let (backend, queue) = Backend::new(Destination::Webhook, &settings, end.clone());
    backend.leave(&event("a"));
    backend.leave(&event("b"));
    let sending = tokio::spawn(webhook::run(remote, Duration::from_millis(1), queue));
    end.cancel();
    sending.await.unwrap();
    let item = |id: &str| json!({"level": "Request", "auditID": id, "requestObject": "x".repeat(100)});
    let list = json!({
        "kind": "EventList", "apiVersion": "audit.k8s.io/v1", "metadata": {}, "items": [item("a"), item("b")],
    });
    assert_eq!(server.received(), [list.clone(), list]);
}
