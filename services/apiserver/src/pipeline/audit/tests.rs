//! Tests of the backends' batching and blocking.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_machinery::status::Status;

use super::backend::{Backend, Destination};
use super::event::Event;
use super::log::Log;
use super::{Audit, Policy, Record, record_response, webhook};
use crate::auth::testing::Objects;
use crate::config::{AuditMode, BackendOptions, Rotation};
use crate::types::{Context, Request, RequestInfo, UserInfo};
use crate::webhooks::testing::TestWebhook;
use crate::webhooks::{Clients, RemoteWebhook};

fn options(mode: AuditMode) -> BackendOptions {
    BackendOptions {
        mode,
        buffer_size: 2,
        max_batch_size: 1,
        max_wait: Duration::ZERO,
        throttle: None,
        max_event_bytes: None,
    }
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

fn event(id: &str) -> Event {
    let mut event = Event::default();
    (event.audit_id, event.request_object) = (id.to_owned(), Some(json!("x".repeat(100)).into()));
    event
}

/// The JSON of [`event`], with the field names of `audit.k8s.io/v1`.
fn item(id: &str) -> Value {
    json!({
        "level": "", "auditID": id, "stage": "", "requestURI": "", "verb": "", "user": {}, "sourceIPs": [],
        "userAgent": "", "requestObject": "x".repeat(100), "requestReceivedTimestamp": "", "stageTimestamp": "",
    })
}

/// An event as the log has it.
fn log_line(id: &str) -> Value {
    let mut event = item(id);
    (event["kind"], event["apiVersion"]) = (json!("Event"), json!("audit.k8s.io/v1"));
    event
}

#[tokio::test]
async fn responses_wait_for_the_log_in_blocking_mode() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit");
    let rotation = Rotation { max_bytes: u64::MAX, max_age_days: 0, max_backups: 0 };
    let shutdown = CancellationToken::new();
    let (backend, queue) = Backend::new(Destination::Log, &options(AuditMode::Blocking), shutdown.clone());
    let writer = tokio::spawn(Log::open(&path, rotation).unwrap().run(queue));
    assert!(backend.record(&event("a"), deadline()).await);
    let text = std::fs::read_to_string(&path).unwrap();
    assert_eq!(
        serde_json::from_str::<Value>(&text).unwrap(),
        log_line("a"),
        "the event is written before the response"
    );
    // Events still queued at shutdown are written.
    backend.record_nowait(&event("b"));
    shutdown.cancel();
    writer.await.unwrap();
    assert_eq!(std::fs::read_to_string(&path).unwrap().lines().count(), 2);

    // Nothing drains the queue, so the third event does not fit.
    let (backend, mut queue) = Backend::new(Destination::Log, &options(AuditMode::Batch), CancellationToken::new());
    for id in ["a", "b", "c"] {
        assert!(backend.record(&event(id), deadline()).await);
    }
    assert_eq!(queue.next().await.unwrap().len(), 2);
}

#[tokio::test]
async fn only_strict_mode_rejects_unrecorded_requests() {
    for (mode, may_proceed) in
        [(AuditMode::Batch, true), (AuditMode::Blocking, true), (AuditMode::BlockingStrict, false)]
    {
        let (backend, queue) = Backend::new(Destination::Log, &options(mode), CancellationToken::new());
        drop(queue);
        assert_eq!(backend.record(&event("a"), deadline()).await, may_proceed, "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn blocking_is_bounded_by_the_deadline() {
    for (mode, may_proceed) in [(AuditMode::Blocking, true), (AuditMode::BlockingStrict, false)] {
        // Nothing reads the queue.
        let (backend, _queue) = Backend::new(Destination::Webhook, &options(mode), CancellationToken::new());
        let started = Instant::now();
        assert_eq!(backend.record(&event("a"), deadline()).await, may_proceed, "{mode:?}");
        assert!(started.elapsed() < Duration::from_secs(61));
    }
}

/// Returns the stages and messages that a request leaves in the log.
async fn logged_events(
    user: UserInfo,
    serve: impl FnOnce(&Audit, Context, &Request) -> Option<Record>,
) -> Vec<(String, String)> {
    let (backend, mut queue) = Backend::new(Destination::Log, &options(AuditMode::Batch), CancellationToken::new());
    let audit = Audit { backends: [backend].into(), policy: Policy::default() };
    let info = RequestInfo::parse("DELETE", "/api/v1/namespaces/a/pods/p", false, None);
    let mut context = Context::new(info.clone(), user);
    context.audit = audit.settings(Some(&context.user), &context.info);
    let record = serve(&audit, context, &Request { info, ..Request::default() });
    record_response(record).await;
    drop(audit);
    let mut found = Vec::new();
    while let Some(batch) = queue.next().await {
        for item in batch {
            let event: Value = serde_json::from_slice(&item.text).unwrap();
            let text = |pointer: &str| event.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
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
    let disconnected = logged_events(alice(), |audit, context, request| {
        context.set_audit_guard(audit.disconnect_guard(&context, request));
        None
    });
    assert_eq!(disconnected.await, complete("Connection closed early"));
    let connected = logged_events(alice(), |audit, context, request| {
        context.set_audit_guard(audit.disconnect_guard(&context, request));
        context.disarm_audit_guard();
        None
    });
    assert_eq!(connected.await, Vec::new());
}

/// A user whose issuer provides no name is still authenticated.
#[tokio::test]
async fn records_authenticated_user_without_a_name() {
    let rejected = logged_events(UserInfo::new("", &["system:authenticated"]), |audit, context, request| {
        audit.response_record(&context, request, &Err(Status::bad_request("no")), 400)
    });
    assert_eq!(rejected.await, complete("no"));
}

/// Based on upstream's `TestTruncatingEvents`.
#[tokio::test]
async fn oversized_events_are_truncated() {
    let max_event_bytes = Some(log_line("a").to_string().len());
    let (backend, mut queue) = Backend::new(
        Destination::Log,
        &BackendOptions { max_event_bytes, ..options(AuditMode::Batch) },
        CancellationToken::new(),
    );
    let mut long = event("a");
    long.response_object = Some(json!("y".repeat(100)).into());
    let mut too_large = event("b");
    too_large.request_uri = "z".repeat(1000);
    backend.record_nowait(&long);
    backend.record_nowait(&too_large);
    let batch = queue.next().await.unwrap();
    let recorded: Vec<Value> = batch.iter().map(|item| serde_json::from_slice(&item.text).unwrap()).collect();
    let mut expected = log_line("a");
    expected.as_object_mut().unwrap().remove("requestObject");
    expected["annotations"] = json!({"audit.k8s.io/truncated": "true"});
    assert_eq!(recorded, [expected]);
}

#[tokio::test(start_paused = true)]
async fn batches_fill_and_are_throttled() {
    let second = Duration::from_secs(1);
    let settings = BackendOptions {
        max_batch_size: 2,
        buffer_size: 10,
        max_wait: 30 * second,
        throttle: Some((0.5, 1)),
        ..options(AuditMode::Batch)
    };
    let (backend, mut queue) = Backend::new(Destination::Webhook, &settings, CancellationToken::new());
    for id in ["a", "b", "c", "d", "e"] {
        backend.record_nowait(&event(id));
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
    let calls = std::sync::atomic::AtomicUsize::new(0);
    let server = TestWebhook::start(move |_| {
        let is_first = calls.fetch_add(1, std::sync::atomic::Ordering::Relaxed) == 0;
        (if is_first { 400 } else { 200 }, json!({}))
    })
    .await;
    let remote = RemoteWebhook::load(&Clients::new(Objects::new(Vec::new())), &server.kubeconfig()).unwrap();
    let shutdown = CancellationToken::new();
    let settings = BackendOptions { max_batch_size: 2, max_wait: Duration::from_secs(60), ..options(AuditMode::Batch) };
    let (backend, queue) = Backend::new(Destination::Webhook, &settings, shutdown.clone());
    backend.record_nowait(&event("a"));
    backend.record_nowait(&event("b"));
    let sender = tokio::spawn(webhook::run(remote, Duration::from_millis(1), queue));
    shutdown.cancel();
    sender.await.unwrap();
    let list = json!({
        "kind": "EventList", "apiVersion": "audit.k8s.io/v1", "metadata": {}, "items": [item("a"), item("b")],
    });
    assert_eq!(server.received(), [list.clone(), list]);
}
