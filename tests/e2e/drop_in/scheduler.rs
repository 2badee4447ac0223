//! A stock kube-scheduler.

use std::{path::Path, process::Command};

use anyhow::{Context as _, bail};
use trireme_testkit::{Cluster, Collector, Options, Span};
use trireme_tests::trace::{has_all, no_orphans, of_apply};

use super::{instead_of, last_words};
use crate::trace::follow_up;

const PROGRAM: &str = "kube-scheduler";

/// The minimum spans that the other services emit for an apply.
const SPANS: [(&str, &str, usize); 6] = [
    ("apiserver", "POST /api/v1/namespaces/{namespace}/pods/{name}/binding", 2),
    ("controllers", "reconcile", 3),
    ("kubelet", "cri.StartContainer", 2),
    ("proxy", "nft", 1),
    ("store", "mvcc.apply", 8),
    ("apiserver", "PATCH /api/v1/namespaces/{namespace}/pods/{name}/status", 2),
];

/// It does not propagate traces, so its work joins the apply's trace through inferred causes.
#[test]
#[ignore = "KUBE_SCHEDULER names a stock kube-scheduler, which is built for minutes"]
fn an_apply_is_one_trace_with_a_stock_scheduler() -> anyhow::Result<()> {
    let collector = Collector::start()?;
    let options = Options::new(&format!("--otlp {}", collector.url()));
    let (cluster, _scheduler) = instead_of("scheduler", PROGRAM, options, command)?;
    follow_up(&cluster).with_context(|| last_words(&cluster, PROGRAM))?;

    let trace = of_apply(&collector.spans())?;
    if let Some(ours) = trace.iter().find(|span| span.service == "scheduler") {
        bail!("our scheduler was there: {ours:?}");
    }
    has_all(&trace, &SPANS)?;
    no_orphans(&trace)?;
    let inferred = |span: &&Span| span.attributes.get("cause").is_some_and(|cause| cause == "inferred");
    let names: Vec<&str> = trace.iter().filter(inferred).map(|span| span.name.as_str()).collect();
    assert!(names.iter().filter(|name| name.ends_with("/binding")).count() == 2, "{names:?}");
    println!("{} spans, inferred: {names:?}", trace.len());
    Ok(())
}

fn command(cluster: &Cluster, program: &Path) -> anyhow::Result<Command> {
    let kubeconfig = cluster.state().join("pki/scheduler.kubeconfig");
    let mut scheduler = Command::new(program);
    scheduler.arg(format!("--kubeconfig={}", kubeconfig.display())).arg("--secure-port=0");
    Ok(scheduler)
}
