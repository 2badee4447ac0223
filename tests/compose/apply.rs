//! The trace of an apply in Jaeger.

use std::time::Duration;

use anyhow::bail;
use trireme_testkit::poll;
use trireme_tests::trace::require_complete_trace;

use crate::{jaeger, stack::Stack};

/// Covers the path of a request from a Pod: cluster DNS, and its node's proxy rules.
#[test]
fn a_pod_finds_a_service_by_its_name() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    stack.apply_web("named")?;
    poll::until("a response", Duration::from_secs(60), || {
        let output = stack.kubectl("exec --namespace named deployment/web -- /echo get web/who")?.ok()?;
        if output.contains("pod: web-") { Ok(()) } else { bail!("{output}") }
    })?;
    stack.kubectl("delete namespace named --wait=false")?.ok().map(drop)
}

#[test]
fn one_apply_is_one_trace_in_jaeger() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    stack.apply_web("traced")?;
    let trace = poll::until("a complete trace", Duration::from_secs(60), || {
        require_complete_trace(&jaeger::latest_deployment_trace()?)
    })?;
    assert!(trace.len() > 50, "only {} spans", trace.len());
    stack.kubectl("delete namespace traced --wait=false")?.ok().map(drop)
}
