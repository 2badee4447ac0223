//! Renders the metrics in Prometheus' text format.

use std::sync::OnceLock;
use std::time::Duration;

use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};

/// The default buckets: seconds, from half a millisecond to a minute.
const BUCKETS: &[f64] =
    &[0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0];

/// The default buckets of Prometheus' Go client.
const GO_BUCKETS: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// Upstream's buckets, on which alerting rules and dashboards depend.
#[rustfmt::skip]
const UPSTREAM_BUCKETS: &[(&str, &[f64])] = &[
    ("apiserver_admission_webhook_admission_duration_seconds", &[0.005, 0.025, 0.1, 0.5, 1., 2.5, 10., 25.]),
    ("apiserver_client_certificate_expiration_seconds",
        &[0., 1800., 3600., 7200., 21600., 43200., 86400., 172_800., 345_600., 604_800., 2_592_000., 7_776_000.,
          15_552_000., 31_104_000.]),
    ("apiserver_request_sli_duration_seconds",
        &[0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1., 1.25, 1.5, 2., 3., 4., 5., 6., 8., 10., 15., 20., 30., 45., 60.]),
    ("kubelet_cgroup_manager_duration_seconds", GO_BUCKETS),
    ("kubelet_pleg_relist_duration_seconds", GO_BUCKETS),
    ("kubelet_pleg_relist_interval_seconds", GO_BUCKETS),
    ("kubelet_pod_start_duration_seconds",
        &[0.5, 1., 2., 3., 4., 5., 6., 8., 10., 20., 30., 45., 60., 120., 180., 240., 300., 360., 480., 600., 900.,
          1200., 1800., 2700., 3600.]),
    ("kubelet_pod_worker_duration_seconds", GO_BUCKETS),
    ("rest_client_request_duration_seconds", &[0.005, 0.025, 0.1, 0.25, 0.5, 1., 2., 4., 8., 15., 30., 60.]),
    ("scheduler_scheduling_attempt_duration_seconds",
        &[0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024, 2.048, 4.096, 8.192, 16.384]),
    ("storage_operation_duration_seconds", &[0.1, 0.25, 0.5, 1., 2.5, 5., 10., 15., 25., 50., 120., 300., 600.]),
];

/// How often histograms are aggregated. Until then they retain every sample, whether or not the metrics are scraped.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(15);

static HANDLE: OnceLock<PrometheusHandle> = OnceLock::new();

/// Installs the recorder for the `metrics` macros, once per process.
pub(crate) fn install() {
    HANDLE.get_or_init(|| {
        // This fails only for empty buckets, and none are empty.
        let recorder = builder().unwrap_or_else(|_| PrometheusBuilder::new()).build_recorder();
        let handle = recorder.handle();
        // An existing recorder, such as a test's, stays in place; this endpoint is then empty.
        let _ = metrics::set_global_recorder(recorder);
        handle
    });
}

fn builder() -> Result<PrometheusBuilder, BuildError> {
    let seconds = (1..60).chain((60..120).step_by(5)).chain((120..=300).step_by(30)).map(f64::from);
    let programming: Vec<f64> = [0.25, 0.5].into_iter().chain(seconds).collect();
    let programming = ("kubeproxy_network_programming_duration_seconds", programming.as_slice());
    let mut builder = PrometheusBuilder::new().set_buckets(BUCKETS)?;
    for (name, buckets) in UPSTREAM_BUCKETS.iter().copied().chain([programming]) {
        builder = builder.set_buckets_for_metric(Matcher::Full(name.to_owned()), buckets)?;
    }
    Ok(builder)
}

/// Aggregates histograms periodically until the process exits.
pub(crate) async fn run_upkeep_loop() {
    loop {
        tokio::time::sleep(UPKEEP_INTERVAL).await;
        if let Some(handle) = HANDLE.get() {
            handle.run_upkeep();
        }
    }
}

/// The metrics of this process in Prometheus' text format. Empty before [`crate::init`].
#[must_use]
pub fn metrics_text() -> String {
    HANDLE.get().map_or_else(String::new, |handle| {
        handle.run_upkeep();
        handle.render()
    })
}
