//! The example, as its own Pods see it.

use std::time::Duration;

use anyhow::bail;
use trireme_testkit::poll;

use crate::stack::Stack;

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
