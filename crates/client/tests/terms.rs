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

const LEASE_NAME: &str = "trireme-test-0";

/// Its first reconciliation never returns.
#[derive(Default)]
struct StuckReconciler {
    reconciles: AtomicUsize,
}

#[async_trait::async_trait]
impl Reconciler for StuckReconciler {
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
    let settings = Settings::single(LEASE_NAME, "host").duration(std::time::Duration::from_secs(3));
    let lease = ShardLease::start(&fixture.client, settings, &fixture.tasks);
    let reconciler = Arc::new(StuckReconciler::default());
    let controller = Controller::new("stuck").watch(&maps, |m| vec![m.key()]).lease(&lease);
    fixture.tasks.spawn("controller", controller.run(1, reconciler.clone()));
    poll::until_true("the first reconcile starts", || reconciler.reconciles.load(Ordering::SeqCst) == 1).await.unwrap();

    // Another worker takes the lease and never renews, so it is reacquired.
    let first_term = lease.entered("").await;
    fixture.fake.steal_lease(LEASE_NAME);
    lease.report_fenced_write();
    timeout(TIMEOUT, first_term.lost()).await.unwrap();
    let new_epoch = timeout(TIMEOUT, lease.entered("")).await.unwrap().epoch();
    assert!(new_epoch > first_term.epoch());
    poll::until_true("a reconcile in the next term", || reconciler.reconciles.load(Ordering::SeqCst) > 1)
        .await
        .unwrap();
}

/// A panic in a key function would otherwise go unnoticed.
async fn a_panic_in_a_key_function_fails_the_service(fixture: Fixture) {
    fixture.fake.put("configmaps", "default", "a", "1");
    let maps = Informer::<ConfigMap>::builder(&fixture.client).start(&fixture.tasks);
    let service = trireme_service::tasks::Tasks::new(CancellationToken::new());
    let keys = |_: &ConfigMap| -> Vec<ObjectKey> { panic!("no key") };
    let controller = Controller::new("deaf").watch(&maps, keys);
    Tasks::from(service.clone()).spawn("deaf", controller.run(1, Arc::new(StuckReconciler::default())));
    timeout(TIMEOUT, service.shutdown().cancelled()).await.unwrap();
    assert_eq!(service.failure().as_deref(), Some("task deaf panicked: no key"));
}

impl crate::fake::FakeServer {
    /// Makes another worker the holder of a shard lease.
    fn steal_lease(&self, name: &str) {
        loop {
            let (leases, _) = self.list("leases", "kube-system");
            let record = leases.into_iter().map(|(lease, _)| lease).find(|l| l["metadata"]["name"] == name);
            let mut body = record.unwrap();
            body["spec"]["holderIdentity"] = json!("other_worker");
            let request = crate::fake::ApiRequest {
                verb: "update".into(),
                resource: "leases".into(),
                namespace: "kube-system".into(),
                name: name.into(),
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
