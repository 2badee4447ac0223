//! What Trireme is for: `docker compose up`, follow a request in Jaeger, and scale the workers.

use std::time::Duration;

use trireme_testkit::poll;
use trireme_tests::trace::require_complete_trace;

use crate::{jaeger, scale::wait_for_balance, stack::Stack};

#[test]
fn one_apply_is_one_trace_in_jaeger_and_added_workers_share_the_work() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    stack.apply_web("traced")?;
    let trace = poll::until("a complete trace", Duration::from_secs(60), || {
        require_complete_trace(&jaeger::latest_deployment_trace()?)
    })?;
    assert!(trace.len() > 50, "only {} spans", trace.len());

    stack.scale_workers(3)?;
    wait_for_balance(&stack, 3)?;
    stack.kubectl("scale deployment/web --namespace traced --replicas=3")?.ok()?;
    stack.wait_for_rollout("traced")?;
    stack.kubectl("delete namespace traced --wait=false")?.ok().map(drop)
}
