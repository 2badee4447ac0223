//! A controller whose lease is lost and reacquired.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::json;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use trireme_client::leases::Settings;
use trireme_client::{Action, Controller, Informer, Object, ObjectKey, ReconcileError, Reconciler, ShardLease, Tasks};
use trireme_testkit::poll::{self, TIMEOUT};

use crate::{Fixture, over_both_transports};

over_both_transports!(an_aborted_key_is_reconciled_in_the_next_term, a_panic_in_a_key_function_fails_the_service,);

const CLAIM: &str = "trireme-test-0";

/// Its first reconciliation never returns.
#[derive(Default)]
struct Stuck {
    reconciles: AtomicUsize,
}

#[async_trait::async_trait]
impl Reconciler for Stuck {
    async fn reconcile(&self, _: &ObjectKey) -> Result<Action, ReconcileError> {
        if self.reconciles.fetch_add(1, Ordering::SeqCst) == 0 {
            std::future::pending::<()>().await;
        }
        Ok(Action::Done)
    }
}

async fn an_aborted_key_is_reconciled_in_the_next_term(fixture: Fixture) {
    fixture.fake.put("configmaps", "default", "a", "1");
    let maps = Informer::<ConfigMap>::builder(&fixture.client).start(&fixture.tasks);
    let settings = Settings::single(CLAIM, "host").duration(std::time::Duration::from_secs(1));
    let claim = ShardLease::start(&fixture.client, settings, &fixture.tasks);
    let stuck = Arc::new(Stuck::default());
    let controller = Controller::new("stuck").watch(&maps, |m| vec![m.key()]).lease(&claim);
    fixture.tasks.spawn("controller", controller.run(1, stuck.clone()));
    poll::holds("the first round begins", || stuck.reconciles.load(Ordering::SeqCst) == 1).await.unwrap();

    // Another worker takes the lease and never renews, so it is reacquired.
    let before = claim.entered("").await;
    fixture.fake.steal_lease(CLAIM);
    claim.report_fenced_write();
    timeout(TIMEOUT, before.lost()).await.unwrap();
    let again = timeout(TIMEOUT, claim.entered("")).await.unwrap().epoch();
    assert!(again > before.epoch());
    poll::holds("a round in the next term", || stuck.reconciles.load(Ordering::SeqCst) > 1).await.unwrap();
}

/// A panic in a key function would otherwise go unnoticed.
async fn a_panic_in_a_key_function_fails_the_service(fixture: Fixture) {
    fixture.fake.put("configmaps", "default", "a", "1");
    let maps = Informer::<ConfigMap>::builder(&fixture.client).start(&fixture.tasks);
    let service = trireme_service::tasks::Tasks::new(CancellationToken::new());
    let keys = |_: &ConfigMap| -> Vec<ObjectKey> { panic!("no key") };
    let controller = Controller::new("deaf").watch(&maps, keys);
    Tasks::from(service.clone()).spawn("deaf", controller.run(1, Arc::new(Stuck::default())));
    timeout(TIMEOUT, service.shutdown().cancelled()).await.unwrap();
    assert_eq!(service.failure().as_deref(), Some("task deaf panicked: no key"));
}

impl crate::fake::FakeServer {
    /// Another worker writes itself into a claim record.
    fn steal_lease(&self, claim: &str) {
        loop {
            let (leases, _) = self.list("leases", "kube-system");
            let record = leases.into_iter().map(|(lease, _)| lease).find(|l| l["metadata"]["name"] == claim);
            let mut body = record.unwrap();
            body["spec"]["holderIdentity"] = json!("other_worker");
            let request = crate::fake::ApiRequest {
                verb: "update".into(),
                resource: "leases".into(),
                namespace: "kube-system".into(),
                name: claim.into(),
                body,
                ..Default::default()
            };
            // The holder may have renewed meanwhile.
            if self.handle(request).is_ok() {
                return;
            }
        }
    }
}
