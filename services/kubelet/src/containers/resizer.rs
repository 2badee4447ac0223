//! Applies an in-place resize to the cgroups of a running Pod and its containers.

use crate::blocking;
use crate::cgroup::Usage;
use crate::cri::state::PodState;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::model::resources::{self, PodLimits};
use crate::model::view;
use crate::pod::plan::resize;
use k8s_openapi::api::core::v1::Pod;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Resizer {
    /// The limits last written to the Pod's cgroup.
    applied: Option<PodLimits>,
}

impl Resizer {
    /// Brings cgroups in line with the Pod. Containers whose policy demands a restart are left to the plan.
    pub(crate) async fn apply(&mut self, host: &Arc<Host>, pod: &Arc<Pod>, state: &PodState) -> Result<()> {
        let (limits, outdated) = (resources::pod_limits(pod), resize::outdated_containers(pod, state));
        if state.sandboxes.is_empty() || (outdated.is_empty() && self.applied == Some(limits)) {
            return Ok(());
        }
        let (restarting, in_place): (Vec<_>, Vec<_>) =
            outdated.into_iter().partition(|(container, run)| resize::needs_restart(pod, container, run));

        // A container cannot exceed its Pod, so the Pod's cgroup grows first and shrinks last.
        let current = read_usage(host, pod, None).await?;
        set_pod_limits(host, pod, max_limits(limits, current.as_ref())).await?;
        for (container, run) in &in_place {
            let mut desired = resources::container_limits(pod, container, host.machine.memory);
            host.cgroups.apply_node_settings(pod, container, &mut desired);
            let usage = read_usage(host, pod, Some(run.id.clone())).await?;
            check_memory(&format!("container \"{}\"", container.name), desired.memory_limit_in_bytes, usage.as_ref())?;
            host.cri.update_container_resources(&run.id, desired).await?;
        }
        if restarting.is_empty() {
            check_memory("pod", limits.memory.unwrap_or_default(), current.as_ref())?;
            set_pod_limits(host, pod, limits).await?;
            self.applied = Some(limits);
        }
        Ok(())
    }
}

/// The usage of the Pod, or of one of its containers.
async fn read_usage(host: &Host, pod: &Pod, container: Option<String>) -> Result<Option<Usage>> {
    let (reader, uid) = (host.cgroups.reader(), view::uid(pod).to_owned());
    let read = move || {
        let pod = reader.find_pod(&uid)?;
        match container {
            Some(id) => reader.read(&reader.find_container(&pod, &id)?),
            None => reader.read(&pod),
        }
    };
    blocking::run(move || Ok(read())).await
}

async fn set_pod_limits(host: &Arc<Host>, pod: &Arc<Pod>, limits: PodLimits) -> Result<()> {
    let (host, pod) = (host.clone(), pod.clone());
    blocking::run(move || host.cgroups.set_limits(&pod, &limits)).await
}

/// The larger of the desired and the current limits.
fn max_limits(desired: PodLimits, current: Option<&Usage>) -> PodLimits {
    let larger = |desired: Option<i64>, current: Option<u64>| Some(desired?.max(i64::try_from(current?).ok()?));
    PodLimits {
        shares: desired.shares,
        quota: larger(desired.quota, current.and_then(|usage| Some(usage.cpu?.quota?.quota_micros))),
        memory: larger(desired.memory, current.and_then(|usage| usage.memory?.limit)),
    }
}

/// Lowering a limit below the usage would get processes OOM-killed. A limit of 0 means unlimited.
fn check_memory(subject: &str, limit: i64, usage: Option<&Usage>) -> Result<()> {
    let Some(memory) = usage.and_then(|usage| usage.memory) else { return Ok(()) };
    let (limit, used) = (limit.unsigned_abs(), memory.usage.unwrap_or(memory.working_set));
    let is_lowered = limit > 0 && memory.limit.is_none_or(|current| limit < current);
    if is_lowered && used >= limit {
        return Err(Error::Pod(format!(
            "cannot decrease memory limits: attempting to set {subject} memory limit ({limit}) below current usage ({used})"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::Memory;

    fn usage(used: u64, limit: Option<u64>) -> Usage {
        Usage { memory: Some(Memory { usage: Some(used), limit, ..Memory::default() }), ..Usage::default() }
    }

    #[test]
    fn a_memory_limit_is_not_lowered_below_the_usage() {
        assert!(check_memory("pod", 60, Some(&usage(50, Some(100)))).is_ok());
        assert!(check_memory("pod", 100, Some(&usage(100, Some(100)))).is_ok(), "unchanged");
        assert!(check_memory("pod", 50, Some(&usage(50, Some(100)))).is_err());
        assert!(check_memory("pod", 40, Some(&usage(50, None))).is_err(), "a new limit");
    }

    #[test]
    fn the_pod_grows_before_its_containers_and_shrinks_after_them() {
        let memory = |desired, current| {
            max_limits(PodLimits { memory: Some(desired), ..PodLimits::default() }, Some(&usage(0, current))).memory
        };
        assert_eq!([memory(200, Some(100)), memory(50, Some(100)), memory(50, None)], [Some(200), Some(100), None]);
    }
}
