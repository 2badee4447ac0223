//! Checks that the trace of an apply is complete.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};
use trireme_testkit::Span;

/// The services that take part in an apply.
const SERVICES: [&str; 6] = ["apiserver", "store", "controllers", "scheduler", "kubelet", "proxy"];

/// The minimum spans for an apply of two Pods.
const EXPECTED_SPANS: [(&str, &str, usize); 6] = [
    ("kubelet", "cri.RunPodSandbox", 2),
    ("kubelet", "cri.CreateContainer", 2),
    ("kubelet", "cri.StartContainer", 2),
    ("scheduler", "schedule ", 2),
    ("proxy", "nft", 1),
    ("store", "mvcc.apply", 2),
];

/// Selects the spans of the trace that created the Deployment.
///
/// # Errors
/// No Deployment was created.
pub fn find_apply_trace(spans: &[Span]) -> anyhow::Result<Vec<Span>> {
    let root = spans
        .iter()
        .find(|s| {
            s.service == "apiserver"
                && (s.parent.is_empty() || s.attributes.contains_key("trireme.part_of"))
                && s.name.starts_with("POST")
                && s.name.contains("deployments")
        })
        .context("no span of the Deployment's creation")?;
    Ok(spans.iter().filter(|s| s.trace == root.trace).cloned().collect())
}

/// Returns the apply's trace if it is complete: it has every service, down to the containers and proxy rules, and no
/// orphans.
///
/// # Errors
/// A span is missing or unexpected.
pub fn require_complete_trace(spans: &[Span]) -> anyhow::Result<Vec<Span>> {
    let trace = find_apply_trace(spans)?;
    let services: BTreeSet<&str> = trace.iter().map(|s| s.service.as_str()).collect();
    for service in SERVICES {
        if !services.contains(service) {
            bail!("{service} is not in the trace: {services:?}");
        }
    }
    check_spans(&trace, &EXPECTED_SPANS)?;
    let status_updates =
        trace.iter().filter(|s| s.service == "apiserver" && s.name.starts_with("PATCH") && s.name.contains("status"));
    if status_updates.count() < 2 {
        bail!("the kubelet's status updates are not in the trace");
    }
    check_no_orphans(&trace)?;
    let roots = Vec::from_iter(trace.iter().filter(|s| s.parent.is_empty()).map(|s| s.name.as_str()));
    if roots != ["kubectl apply"] {
        bail!("the roots are {roots:?}");
    }
    if let Some(inferred) = trace.iter().find(|s| s.attributes.get("cause").is_some_and(|c| c == "inferred")) {
        bail!("inferred: {inferred:?}");
    }
    Ok(trace)
}

/// Checks that every span's parent is in the trace.
///
/// # Errors
/// Lists the spans whose parent is missing.
pub fn check_no_orphans(trace: &[Span]) -> anyhow::Result<()> {
    let ids: BTreeSet<&str> = trace.iter().map(|s| s.id.as_str()).collect();
    let orphans: Vec<&Span> =
        trace.iter().filter(|s| !s.parent.is_empty() && !ids.contains(s.parent.as_str())).collect();
    if !orphans.is_empty() {
        bail!("orphans: {orphans:?}");
    }
    Ok(())
}

/// Checks for the expected spans, each given as a service, a name prefix and a minimum count.
///
/// # Errors
/// Names the first kind of span that has too few occurrences.
pub fn check_spans(spans: &[Span], expected: &[(&str, &str, usize)]) -> anyhow::Result<()> {
    for &(service, name, min) in expected {
        let count = spans.iter().filter(|s| s.service == service && s.name.starts_with(name)).count();
        if count < min {
            bail!("found {count} spans {name} of {service}, expected at least {min}");
        }
    }
    Ok(())
}
