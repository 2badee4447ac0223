//! Kubernetes' `workqueue_*` metrics.

use trireme_client::Controller;
use trireme_testkit::poll;

use crate::restarts::start;
use crate::{Fixture, Transport};

fn metric(name: &str) -> f64 {
    let series = format!(r#"workqueue_{name}{{name="measured"}} "#);
    let text = trireme_telemetry::metrics_text();
    text.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).unwrap_or(f64::NAN)
}

async fn wait_for_metric(name: &str, value: f64) {
    poll::until_true(&format!("workqueue_{name} is {value}"), || metric(name) == value).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_update_while_all_workers_hang() {
    crate::init_telemetry();
    let fixture = Fixture::new(Transport::Grpc).await;
    fixture.fake.put("configmaps", "default", "slow-1", "1");
    let (_, reconciler) = start(&fixture, Controller::new("measured"), 2);
    poll::until_true("the first key hangs", || reconciler.started("slow-1") == 1).await.unwrap();
    for name in ["slow-2", "waits", "waits", "fails-once"] {
        fixture.fake.put("configmaps", "default", name, "1");
    }
    wait_for_metric("depth", 2.0).await;
    wait_for_metric("adds_total", 4.0).await;
    wait_for_metric("queue_duration_seconds_count", 2.0).await;
    poll::until_true("the oldest key ages", || metric("longest_running_processor_seconds") > 1.0).await.unwrap();
    let counts_both_keys = || metric("unfinished_work_seconds") > metric("longest_running_processor_seconds") + 0.5;
    poll::until_true("both keys count as unfinished", counts_both_keys).await.unwrap();

    reconciler.open();
    wait_for_metric("work_duration_seconds_count", 5.0).await;
    wait_for_metric("unfinished_work_seconds", 0.0).await;
    wait_for_metric("longest_running_processor_seconds", 0.0).await;
    assert_eq!(["depth", "adds_total", "retries_total"].map(metric), [0.0, 5.0, 1.0]);
    assert!(metric("work_duration_seconds_sum") > 1.0);
}
