//! A single `kubectl apply` produces a single trace.

use anyhow::{Context as _, bail};
use trireme_testkit::{Cluster, Collector, poll};
use trireme_tests::trace::require_complete_trace;

use crate::support::{LONG_TIMEOUT, WEB, http_get, wait_for_ready_pods, without_add_ons};

/// The hops whose propagation can be disabled, and the error that the check then reports.
const HOPS: [(&str, &str); 6] = [
    ("store", "store is not in the trace"),
    ("bus", "controllers is not in the trace"),
    ("watch", "controllers is not in the trace"),
    ("informer", "controllers is not in the trace"),
    ("apiserver", "inferred: "),
    ("cri", "cri.RunPodSandbox of kubelet"),
];

#[test]
fn an_apply_is_one_trace() -> anyhow::Result<()> {
    let trace = require_complete_trace(&trace_apply(&[])?.spans())?;
    assert!(trace.len() > 50, "only {} spans", trace.len());
    Ok(())
}

/// With one hop's propagation disabled the same check must fail, which proves that it covers that hop.
#[test]
fn a_hop_that_drops_the_cause_is_detected() -> anyhow::Result<()> {
    for (hop, expected) in HOPS {
        let Err(error) = require_complete_trace(&trace_apply(&[("TRIREME_TRACE_CUT", hop)])?.spans()) else {
            bail!("with {hop} cut the trace is still complete");
        };
        println!("with {hop} cut: {error:#}");
        assert!(format!("{error:#}").contains(expected), "with {hop} cut: {error:#}");
    }
    Ok(())
}

/// Collects all spans of an apply, once its effects are complete and the services have flushed their spans on shutdown.
fn trace_apply(environment: &[(&str, &str)]) -> anyhow::Result<Collector> {
    let collector = Collector::start()?;
    let mut options = without_add_ons(&format!("--otlp {}", collector.url()));
    for (name, value) in environment {
        options = options.env(name, value);
    }
    apply_and_stop(&Cluster::up(options)?)?;
    Ok(collector)
}

/// Applies the example, waits for all its effects, and stops the instance.
pub(crate) fn apply_and_stop(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.apply(WEB)?;
    wait_for_ready_pods(cluster, "app=web", 2)?;
    let service = cluster.kubectl("get service web -o json")?.json()?;
    let address = service["spec"]["clusterIP"].as_str().context("clusterIP")?;
    poll::until("the Service responds", LONG_TIMEOUT, || http_get(address, 80, "/"))?;
    cluster.stop()
}
