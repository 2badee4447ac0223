//! A component publishes its synced revision in a Lease.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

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
    // Regular renewals, which are ten seconds apart, would not publish four changes by then.
    let deadline = tokio::time::Instant::now() + Duration::from_secs(39);
    poll::until_true("the revision is published", || published_revision(&fixture) == Some(7)).await.unwrap();
    let lease = lease(&fixture).unwrap();
    assert_eq!(lease["metadata"]["labels"]["trireme.dev/lease"], "proxy");
    assert_eq!(lease["spec"]["holderIdentity"], "n1");

    // Many changes are coalesced into a few writes.
    for last in [1000, 2000, 3000, 4000] {
        let writes_before = fixture.fake.writes();
        for next in last - 900..=last {
            revision.store(next, Ordering::SeqCst);
            reporter.changed();
        }
        let published = poll::until_true("the change is published", || published_revision(&fixture) == Some(last));
        let published = tokio::time::timeout_at(deadline, published).await;
        assert!(matches!(published, Ok(Ok(()))), "only regular renewals publish changes");
        assert!(fixture.fake.writes() - writes_before <= 3);
    }
}

/// A proxy that cannot write its rules still renews its Lease.
async fn a_stuck_component_keeps_renewing(fixture: Fixture) {
    let _reporter = SyncReporter::start(&fixture.client, settings(), &fixture.tasks, std::future::pending);
    poll::until_true("a lease without a revision", || published_revision(&fixture) == Some(0)).await.unwrap();
}
