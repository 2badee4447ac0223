//! Informers, including server and connection failures.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use k8s_openapi::api::core::v1::ConfigMap;
use tokio::time::timeout;
use trireme_client::{Change, Informer, Object, ObjectKey, Subscription};
use trireme_testkit::poll::{self, TIMEOUT};

use crate::{Fixture, Transport, over_both_transports};

over_both_transports!(
    lists_then_watches,
    sees_each_version_once_across_disconnects,
    lists_again_after_a_gap,
    a_restart_yields_the_differences,
    a_panic_in_an_index_loses_no_event,
    subscriptions_close_at_shutdown,
    late_subscribers_get_everything,
    waits_for_a_revision,
    refreshes_up_to_now,
    indexes_are_maintained,
);

fn text(object: &ConfigMap) -> &str {
    object.data.as_ref().map_or("", |d| d["text"].as_str())
}

fn informer(fixture: &Fixture) -> Informer<ConfigMap> {
    Informer::builder(&fixture.client).index("text", |o: &ConfigMap| vec![text(o).to_owned()]).start(&fixture.tasks)
}

async fn lists_then_watches(fixture: Fixture) {
    fixture.fake.put("configmaps", "default", "a", "1");
    let informer = informer(&fixture);
    informer.synced().await;
    assert_eq!(informer.store().len(), 1);
    fixture.fake.put("configmaps", "default", "b", "2");
    fixture.fake.remove("configmaps", "default", "a");
    poll::until_true("only b to remain", || {
        let store = informer.store();
        store.len() == 1 && store.find("default", "b").is_some()
    })
    .await
    .unwrap();
}

/// Replays events, and asserts that each is consistent with the earlier ones.
fn replay(events: &mut Subscription<ConfigMap>, seen: &mut BTreeMap<ObjectKey, i64>) -> usize {
    let mut count = 0;
    while let Ok(event) = events.try_recv() {
        count += 1;
        let key = event.change.object().key();
        let before = seen.get(&key).copied();
        match event.change {
            Change::Added(_) => assert_eq!(before, None, "{key} was added twice"),
            Change::Updated { old, new } => {
                assert_eq!(before, Some(old.revision()), "{key}: a version is missing or duplicated");
                assert!(new.revision() > old.revision(), "{key} went back in time");
            }
            Change::Deleted(_) => {
                assert!(before.is_some(), "{key} was deleted twice");
                seen.remove(&key);
                continue;
            }
        }
        seen.insert(key, event.revision);
    }
    count
}

async fn sees_each_version_once_across_disconnects(fixture: Fixture) {
    let informer = informer(&fixture);
    let mut events = informer.subscribe();
    let mut seen = BTreeMap::new();
    let mut count = 0;
    for round in 0..200u32 {
        fixture.fake.put("configmaps", "default", &format!("m{}", round % 7), &round.to_string());
        if round % 11 == 0 {
            fixture.fake.remove("configmaps", "default", &format!("m{}", round % 5));
        }
        if round % 20 == 19 {
            // The stream must be open for the disconnect to have an effect.
            informer.reached(fixture.fake.revision() - 1).await;
            fixture.fake.disconnect();
        }
    }
    informer.reached(fixture.fake.revision()).await;
    count += replay(&mut events, &mut seen);
    let (objects, _) = fixture.fake.list("configmaps", "");
    assert_eq!(seen.len(), objects.len());
    for (object, _) in objects {
        let key = ObjectKey::new("default", object["metadata"]["name"].as_str().unwrap());
        assert_eq!(seen[&key].to_string(), object["metadata"]["resourceVersion"].as_str().unwrap());
    }
    assert!(count > 0);
}

async fn lists_again_after_a_gap(fixture: Fixture) {
    for name in ["a", "b", "c"] {
        fixture.fake.put("configmaps", "default", name, "1");
    }
    let informer = informer(&fixture);
    let mut events = informer.subscribe();
    informer.synced().await;
    let mut seen = BTreeMap::new();
    fixture.fake.pause_events("configmaps");
    fixture.fake.remove("configmaps", "default", "a");
    fixture.fake.put("configmaps", "default", "b", "2");
    fixture.fake.put("configmaps", "default", "d", "1");
    fixture.fake.compact();
    fixture.fake.resume_events();
    fixture.fake.disconnect();
    poll::until_true("the difference", || {
        let store = informer.store();
        store.find("default", "a").is_none() && store.find("default", "d").is_some()
    })
    .await
    .unwrap();
    informer.reached(fixture.fake.revision()).await;
    replay(&mut events, &mut seen);
    assert_eq!(seen.keys().map(|k| k.name.as_str()).collect::<Vec<_>>(), ["b", "c", "d"]);
}

async fn a_restart_yields_the_differences(fixture: Fixture) {
    for name in ["deleted", "changed", "unchanged"] {
        fixture.fake.put("configmaps", "default", name, "1");
    }
    let informer = informer(&fixture);
    let mut events = informer.subscribe();
    informer.synced().await;
    let mut seen = BTreeMap::new();
    assert_eq!(replay(&mut events, &mut seen), 3);

    fixture.fake.pause_events("configmaps");
    fixture.fake.block_lists(true);
    fixture.fake.remove("configmaps", "default", "deleted");
    fixture.fake.put("configmaps", "default", "changed", "2");
    fixture.fake.put("configmaps", "default", "added", "2");
    let mut waiting = pin!(informer.reached(fixture.fake.revision()));
    let reached_early = futures::poll!(&mut waiting).is_ready();
    timeout(TIMEOUT, informer.inject_panic()).await.unwrap();
    assert!(informer.has_synced());
    assert!(informer.store().find("default", "unchanged").is_some(), "readers keep the last snapshot");

    fixture.fake.block_lists(false);
    fixture.fake.resume_events();
    // A watch that was just being opened may not have been held back.
    if !reached_early {
        timeout(TIMEOUT, waiting).await.unwrap();
    }
    assert_eq!(replay(&mut events, &mut seen), 3);
    assert_eq!(seen.keys().map(|key| key.name.as_str()).collect::<Vec<_>>(), ["added", "changed", "unchanged"]);
    assert_eq!(informer.store().by_index("text", "2").len(), 2);
}

async fn a_panic_in_an_index_loses_no_event(fixture: Fixture) {
    let first_call = AtomicBool::new(true);
    let panics_once = move |map: &ConfigMap| {
        assert!(!first_call.swap(false, Ordering::SeqCst), "injected panic");
        vec![text(map).to_owned()]
    };
    let informer = Informer::builder(&fixture.client).index("text", panics_once).start(&fixture.tasks);
    let mut events = informer.subscribe();
    informer.synced().await;
    fixture.fake.put("configmaps", "default", "a", "1");
    let event = timeout(TIMEOUT, events.recv()).await.unwrap().unwrap();
    assert!(matches!(event.change, Change::Added(_)) && !event.initial);
    assert_eq!(informer.store().by_index("text", "1").len(), 1);
}

async fn subscriptions_close_at_shutdown(fixture: Fixture) {
    let informer = informer(&fixture);
    let mut events = informer.subscribe();
    informer.synced().await;
    fixture.tasks.shutdown().await;
    assert!(timeout(TIMEOUT, events.recv()).await.unwrap().is_none());
    assert!(timeout(TIMEOUT, informer.subscribe().recv()).await.unwrap().is_none());
}

async fn late_subscribers_get_everything(fixture: Fixture) {
    fixture.fake.put("configmaps", "default", "a", "1");
    let informer = informer(&fixture);
    informer.synced().await;
    let mut events = informer.subscribe();
    let first = events.recv().await.unwrap();
    assert!(first.initial && matches!(first.change, Change::Added(_)));
    fixture.fake.put("configmaps", "default", "a", "2");
    assert!(matches!(events.recv().await.unwrap().change, Change::Updated { .. }));
}

async fn waits_for_a_revision(fixture: Fixture) {
    let informer = informer(&fixture);
    informer.synced().await;
    // A revision of another resource: only a progress request or a list shows that it has passed.
    fixture.fake.put("secrets", "default", "s", "1");
    timeout(TIMEOUT, informer.reached(fixture.fake.revision())).await.unwrap();
    // Progress reports do not release a waiter for a future revision.
    let future_revision = fixture.fake.revision() + 1;
    let mut waiting = pin!(informer.reached(future_revision));
    for _ in 0..3 {
        assert!(futures::poll!(&mut waiting).is_pending());
        informer.refresh().await;
    }
    assert!(futures::poll!(&mut waiting).is_pending());
    fixture.fake.put("configmaps", "default", "a", "1");
    timeout(TIMEOUT, waiting).await.unwrap();
}

async fn refreshes_up_to_now(fixture: Fixture) {
    let informer = informer(&fixture);
    informer.synced().await;
    for round in 0..20 {
        fixture.fake.put("configmaps", "default", "a", &round.to_string());
        let revision = informer.refresh().await;
        assert!(revision >= fixture.fake.revision());
        assert_eq!(text(&informer.store().find("default", "a").unwrap()), round.to_string());
    }
    if fixture.transport == Transport::Grpc {
        fixture.fake.pause_events("configmaps");
        fixture.fake.put("configmaps", "default", "a", "late");
        let progress_requests = fixture.fake.progress_requests();
        let mut waiting = pin!(informer.refresh());
        assert!(futures::poll!(&mut waiting).is_pending());
        poll::until_true("the progress request", || fixture.fake.progress_requests() > progress_requests)
            .await
            .unwrap();
        assert!(futures::poll!(&mut waiting).is_pending(), "the held event has not been seen");
        // The stream breaks, so the progress request is repeated.
        fixture.fake.disconnect();
        fixture.fake.resume_events();
        timeout(TIMEOUT, waiting).await.unwrap();
        assert_eq!(text(&informer.store().find("default", "a").unwrap()), "late");
    }
}

async fn indexes_are_maintained(fixture: Fixture) {
    fixture.fake.put("configmaps", "default", "a", "red");
    fixture.fake.put("configmaps", "default", "b", "red");
    let informer = informer(&fixture);
    informer.synced().await;
    assert_eq!(informer.store().by_index("text", "red").len(), 2);
    fixture.fake.put("configmaps", "default", "b", "blue");
    informer.reached(fixture.fake.revision()).await;
    assert_eq!(informer.store().by_index("text", "red").len(), 1);
    assert_eq!(informer.store().by_index("text", "blue")[0].metadata.name.as_deref(), Some("b"));
}
