//! `/metrics/resource`, which metrics-server scrapes. It computes rates from the samples' timestamps.

use super::exposition::{Exposition, Family, Labels, counter, gauge, seconds};
use super::model::Snapshot;
use crate::cgroup::Usage;

/// The families of one level: node, Pod or container.
struct Level {
    cpu: Family,
    memory: Family,
    swap: Family,
}

const NODE: Level = Level {
    cpu: counter("node_cpu_usage_seconds_total", "[STABLE] CPU time used by the node, in core-seconds"),
    memory: gauge("node_memory_working_set_bytes", "[STABLE] Working set of the node, in bytes"),
    swap: gauge("node_swap_usage_bytes", "[ALPHA] Swap used by the node, in bytes"),
};
const POD: Level = Level {
    cpu: counter("pod_cpu_usage_seconds_total", "[STABLE] CPU time used by the Pod, in core-seconds"),
    memory: gauge("pod_memory_working_set_bytes", "[STABLE] Working set of the Pod, in bytes"),
    swap: gauge("pod_swap_usage_bytes", "[ALPHA] Swap used by the Pod, in bytes"),
};
const CONTAINER: Level = Level {
    cpu: counter("container_cpu_usage_seconds_total", "[STABLE] CPU time used by the container, in core-seconds"),
    memory: gauge("container_memory_working_set_bytes", "[STABLE] Working set of the container, in bytes"),
    swap: gauge("container_swap_usage_bytes", "[ALPHA] Swap used by the container, in bytes"),
};
const SWAP_LIMIT: Family = gauge("container_swap_limit_bytes", "[ALPHA] Swap limit of the container, in bytes");
const START_TIME: Family = gauge("container_start_time_seconds", "[STABLE] Start of the container, in Unix time");
const SCRAPE_ERROR: Family = gauge("resource_scrape_error", "[STABLE] 1 if measuring failed, otherwise 0");

/// Without a snapshot, reports only that measuring failed.
pub(crate) fn render(snapshot: Option<&Snapshot>) -> String {
    let mut out = Exposition::default();
    out.add(SCRAPE_ERROR, &[], u8::from(snapshot.is_none()).into(), None);
    let Some(snapshot) = snapshot else { return out.finish() };
    add_usage(&mut out, &NODE, &[], snapshot.node.usage.as_ref());
    for pod in &snapshot.pods {
        let (namespace, name) = (("namespace", pod.namespace.as_str()), ("pod", pod.name.as_str()));
        add_usage(&mut out, &POD, &[namespace, name], pod.usage.as_ref());
        for container in &pod.containers {
            let Some(usage) = &container.usage else { continue };
            let labels = [("container", container.name.as_str()), namespace, name];
            add_usage(&mut out, &CONTAINER, &labels, Some(usage));
            out.add(START_TIME, &labels, container.start_time.as_nanosecond() as f64 / 1e9, None);
            if let Some(limit) = usage.memory.and_then(|memory| memory.swap_limit) {
                out.add(SWAP_LIMIT, &labels, limit as f64, Some(usage.time));
            }
        }
    }
    out.finish()
}

fn add_usage(out: &mut Exposition, level: &Level, labels: &Labels<'_>, usage: Option<&Usage>) {
    let Some(usage) = usage else { return };
    let samples = [
        (level.cpu, usage.cpu.map(|cpu| seconds(cpu.total))),
        (level.memory, usage.memory.map(|memory| memory.working_set as f64)),
        (level.swap, usage.memory.and_then(|memory| memory.swap).map(|bytes| bytes as f64)),
    ];
    for (family, value) in samples {
        if let Some(value) = value {
            out.add(family, labels, value, Some(usage.time));
        }
    }
}
