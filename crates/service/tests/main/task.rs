//! Background tasks.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::time::timeout;
use trireme_service::CancellationToken;
use trireme_service::tasks::{OnPanic, Tasks};
use trireme_testkit::poll::TIMEOUT;

#[tokio::test]
async fn a_panic_is_logged_or_stops_the_service() {
    let tasks = Tasks::new(CancellationToken::new());
    tasks.spawn("spare", OnPanic::Log, async { panic!("not needed") });
    tasks.spawn("needed", OnPanic::Shutdown, async { panic!("can't go on") });
    timeout(TIMEOUT, tasks.shutdown().cancelled()).await.unwrap();
    assert!(tasks.finish(TIMEOUT).await.is_empty());
    assert_eq!(tasks.failure().as_deref(), Some("task needed panicked: can't go on"));
}

#[tokio::test]
async fn a_supervised_task_restarts_until_it_returns() {
    let tasks = Tasks::new(CancellationToken::new());
    let created = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&created);
    tasks.supervise("loop", move || {
        let count = count.fetch_add(1, Ordering::SeqCst);
        async move { assert!(count >= 3, "injected panic {count}") }
    });
    assert!(tasks.finish(TIMEOUT).await.is_empty());
    assert_eq!(created.load(Ordering::SeqCst), 4);
    assert_eq!(tasks.failure(), None);
}

#[tokio::test(start_paused = true)]
async fn unfinished_tasks_are_reported() {
    let tasks = Tasks::new(CancellationToken::new());
    tasks.spawn("stubborn", OnPanic::Log, std::future::pending());
    tasks.spawn_until_shutdown("obedient", OnPanic::Log, std::future::pending());
    tasks.shutdown().cancel();
    assert_eq!(tasks.finish(TIMEOUT).await, ["stubborn"]);
}
