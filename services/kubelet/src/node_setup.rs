//! Prepares the machine and the kubelet's own process before any Pod runs.

use crate::api::Events;
use crate::config::Config;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::{blocking, cgroup};
use nix::sys::resource::{Resource, setrlimit};
use std::sync::Arc;
use std::time::Duration;

const ENFORCEMENT_RETRY_DELAY: Duration = Duration::from_secs(60);

/// Fails if the machine violates `failSwapOn` or `failCgroupV1`.
pub(crate) fn check_machine(config: &Config) -> Result<()> {
    let has_swap = || std::fs::read_to_string("/proc/swaps").is_ok_and(|table| table.lines().count() > 1);
    if config.fail_swap_on && has_swap() {
        return Err(Error::Config("swap is on; disable it or set failSwapOn to false".into()));
    }
    if config.fail_cgroup_v1 && !cgroup::is_unified() {
        return Err(Error::Config("this host uses cgroup v1; switch to v2 or set failCgroupV1 to false".into()));
    }
    Ok(())
}

/// Sets the kubelet's OOM score and file limit. Both require `CAP_SYS_RESOURCE`, and the kubelet works without them.
pub(crate) fn configure_process(config: &Config) {
    let score = config.oom_score_adj;
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", score.to_string()) {
        tracing::warn!(%error, score, "failed to set the OOM score; the kubelet is not protected from the OOM killer");
    }
    if let Some(limit) = config.max_open_files
        && let Err(error) = setrlimit(Resource::RLIMIT_NOFILE, limit, limit)
    {
        tracing::warn!(%error, limit, "failed to set the open file limit");
    }
}

/// Logs the configuration's warnings, and records them where `kubectl describe node` shows them.
pub(crate) fn report_warnings(config: &Config, events: &dyn Events) {
    for warning in &config.warnings {
        tracing::warn!("--config: {warning}");
    }
    if !config.warnings.is_empty() {
        events.node(true, "ConfigurationIgnored", config.warnings.join("; "));
    }
}

/// Limits the cgroup of all Pods. That fails while they use more than the new limit, so it is retried.
pub(crate) async fn enforce_allocatable(host: Arc<Host>) {
    loop {
        let task_host = host.clone();
        let outcome = blocking::run(move || {
            let pids = crate::stats::pids(&task_host.cgroups.reader()).and_then(|pids| i64::try_from(pids.limit).ok());
            task_host.cgroups.enforce_allocatable(task_host.machine.milli_cpu, task_host.machine.memory, pids)
        });
        let Err(error) = outcome.await else { return };
        tracing::warn!(%error, "failed to limit the cgroup of all Pods");
        let message = format!("Failed to update Node Allocatable Limits: {error}");
        host.api.events.node(true, "FailedNodeAllocatableEnforcement", message);
        tokio::time::sleep(ENFORCEMENT_RETRY_DELAY).await;
    }
}
