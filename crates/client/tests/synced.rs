//! A component publishes its synced revision in a Lease.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use serde_json::Value;
use trireme_client::{Clock, SyncReporter, synced};
use trireme_testkit::poll;

use crate::{Fixture, over_both_transports};

over_both_transports!(changes_are_published_promptly, a_stuck_component_keeps_renewing);

fn settings() -> synced::Settings {
    synced::Settings { role: "proxy", host: "n1".to_owned(), nodes: None, clock: Clock::system() }
}

/// The proxy's Lease, if it exists.
fn lease(fixture: &Fixture) -> Option<Value> {
    let (leases, _) = fixture.fake.list("leases", "kube-system");
    leases.into_iter().map(|(lease, _)| lease).find(|lease| lease["metadata"]["name"] == "trireme-proxy-n1")
}

fn published_revision(fixture: &Fixture) -> Option<i64> {
    lease(fixture)?["metadata"]["annotations"]["trireme.dev/synced-revision"].as_str()?.parse().ok()
}

async fn changes_are_published_promptly(fixture: Fixture) {
    let revision = Arc::new(AtomicI64::new(7));
    let current = revision.clone();
    let reporter = SyncReporter::start(&fixture.client, settings(), &fixture.tasks, move || {
        std::future::ready(current.load(Ordering::SeqCst))
    });
    poll::until_true("the revision is published", || published_revision(&fixture) == Some(7)).await.unwrap();
    let lease = lease(&fixture).unwrap();
    assert_eq!(lease["metadata"]["labels"]["trireme.dev/lease"], "proxy");
    assert_eq!(lease["spec"]["holderIdentity"], "n1");

    // Many changes are coalesced into a few writes.
    let (writes_before, started) = (fixture.fake.writes(), tokio::time::Instant::now());
    for next in 8..=1000 {
        revision.store(next, Ordering::SeqCst);
        reporter.changed();
    }
    poll::until_true("the last change is published", || published_revision(&fixture) == Some(1000)).await.unwrap();
    assert!(started.elapsed() < std::time::Duration::from_secs(9), "only the regular renewal published it");
    assert!(fixture.fake.writes() - writes_before <= 2);
}

/// A proxy that cannot write its rules still renews its Lease.
async fn a_stuck_component_keeps_renewing(fixture: Fixture) {
    let _reporter = SyncReporter::start(&fixture.client, settings(), &fixture.tasks, std::future::pending);
    poll::until_true("a lease without a revision", || published_revision(&fixture) == Some(0)).await.unwrap();
}
