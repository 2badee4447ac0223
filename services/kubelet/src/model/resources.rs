//! Converts requests and limits to cgroup values.

use super::qos::{self, Class};
use super::view::{self, spec};
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use std::collections::BTreeMap;
use trireme_machinery::quantity::Quantity;
use trireme_proto::runtime::v1 as pb;

/// A cgroup's CPU period, in microseconds.
pub(crate) const CPU_PERIOD: i64 = 100_000;
const MIN_SHARES: i64 = 2;
const MAX_SHARES: i64 = 262_144;
const MIN_QUOTA: i64 = 1_000;

type Resources = BTreeMap<String, QuantityText>;

fn quantity(map: Option<&Resources>, name: &str) -> Option<Quantity> {
    Quantity::parse(&map?.get(name)?.0).ok()
}

/// A resource's quantity in milli-units, if it is set.
pub(crate) fn milli(map: Option<&Resources>, name: &str) -> Option<i64> {
    quantity(map, name).map(|quantity| quantity.milli_value())
}

/// A resource in whole units, rounded up, if it is set.
pub(crate) fn whole_units(map: Option<&Resources>, name: &str) -> Option<i64> {
    quantity(map, name).map(|quantity| quantity.value())
}

/// A container's CPU request, which defaults to its limit.
pub(crate) fn request_milli_cpu(resources: Option<&ResourceRequirements>) -> Option<i64> {
    let resources = resources?;
    milli(resources.requests.as_ref(), "cpu").or_else(|| milli(resources.limits.as_ref(), "cpu"))
}

/// As [`request_milli_cpu`], for memory in bytes.
pub(crate) fn request_memory(resources: Option<&ResourceRequirements>) -> Option<i64> {
    let resources = resources?;
    whole_units(resources.requests.as_ref(), "memory").or_else(|| whole_units(resources.limits.as_ref(), "memory"))
}

/// CPU shares of a request: 1024 per core.
pub(crate) fn shares(milli_cpu: i64) -> i64 {
    (milli_cpu * 1024 / 1000).clamp(MIN_SHARES, MAX_SHARES)
}

/// CPU quota of a limit; none for no limit.
pub(crate) fn quota(milli_cpu: i64) -> Option<i64> {
    (milli_cpu > 0).then(|| (milli_cpu * CPU_PERIOD / 1000).max(MIN_QUOTA))
}

/// The requests and limits of a whole Pod: its own where it has them, else the total of its containers.
pub(crate) fn pod_totals(pod: &Pod) -> ResourceRequirements {
    let spec = serde_json::json!(spec(pod));
    let total = |field| {
        let amounts = trireme_machinery::resources::of_pod_with_overhead(&spec, field).into_iter();
        let amounts = Resources::from_iter(amounts.map(|(name, amount)| (name, QuantityText(amount.to_string()))));
        (!amounts.is_empty()).then_some(amounts)
    };
    ResourceRequirements { requests: total("requests"), limits: total("limits"), claims: None }
}

/// The cgroup settings of one container.
pub(crate) fn container_limits(pod: &Pod, container: &Container, node_memory: i64) -> pb::LinuxContainerResources {
    let resources = container.resources.as_ref();
    let pod_limits = spec(pod).resources.as_ref().and_then(|resources| resources.limits.as_ref());
    let limits = resources.and_then(|resources| resources.limits.as_ref());
    let cpu_limit = milli(limits, "cpu").filter(|cpu| *cpu > 0).or_else(|| milli(pod_limits, "cpu"));
    let memory_limit =
        whole_units(limits, "memory").filter(|bytes| *bytes > 0).or_else(|| whole_units(pod_limits, "memory"));
    let request = resources.and_then(|resources| milli(resources.requests.as_ref(), "cpu")).or(cpu_limit);
    pb::LinuxContainerResources {
        cpu_shares: request.map_or(MIN_SHARES, shares),
        cpu_period: if cpu_limit.and_then(quota).is_some() { CPU_PERIOD } else { 0 },
        cpu_quota: cpu_limit.and_then(quota).unwrap_or_default(),
        memory_limit_in_bytes: memory_limit.unwrap_or_default(),
        oom_score_adj: oom_score_adj(pod, container, node_memory),
        ..Default::default()
    }
}

/// The higher the score, the sooner the kernel kills the container when the node runs out of memory.
fn oom_score_adj(pod: &Pod, container: &Container, node_memory: i64) -> i64 {
    const GUARANTEED: i64 = -997;
    const BEST_EFFORT: i64 = 1000;
    if spec(pod).priority_class_name.as_deref() == Some("system-node-critical") {
        return GUARANTEED;
    }
    match qos::class(pod) {
        Class::Guaranteed => GUARANTEED,
        Class::BestEffort => BEST_EFFORT,
        Class::Burstable => {
            let container_request = request_memory(container.resources.as_ref()).unwrap_or_default();
            let smallest = spec(pod)
                .containers
                .iter()
                .map(|container| request_memory(container.resources.as_ref()).unwrap_or_default())
                .min()
                .unwrap_or_default();
            let request = if view::is_sidecar(container) { container_request.max(smallest) } else { container_request };
            let per_mille = (request + pod_level_share(pod)).saturating_mul(1000) / node_memory.max(1);
            (1000 - per_mille).clamp(1000 + GUARANTEED, BEST_EFFORT - 1)
        }
    }
}

/// Each container's share of the memory that a Pod requests beyond its containers' own requests.
fn pod_level_share(pod: &Pod) -> i64 {
    let requests = spec(pod).resources.as_ref().and_then(|resources| resources.requests.as_ref());
    let Some(total) = whole_units(requests, "memory") else { return 0 };
    let (container_total, _) = effective_total(pod, |container| request_memory(container.resources.as_ref()));
    let count = spec(pod).containers.len() + view::init_containers(pod).len();
    (total - container_total) / i64::try_from(count).unwrap_or(i64::MAX).max(1)
}

/// The limits of a Pod's own cgroup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PodLimits {
    /// CPU shares.
    pub(crate) shares: i64,
    /// CPU quota in a period of [`CPU_PERIOD`]; `None` means unlimited.
    pub(crate) quota: Option<i64>,
    /// The memory limit in bytes; `None` means unlimited.
    pub(crate) memory: Option<i64>,
}

/// The sum over containers and sidecars, or the peak during initialization if that is higher. Also returns whether
/// every container specifies a value.
fn effective_total(pod: &Pod, amount_of: impl Fn(&Container) -> Option<i64>) -> (i64, bool) {
    let mut all_specified = true;
    let mut amount_or_zero = |container: &Container| {
        amount_of(container).filter(|value| *value > 0).unwrap_or_else(|| {
            all_specified = false;
            0
        })
    };
    let mut total: i64 = spec(pod).containers.iter().map(&mut amount_or_zero).sum();
    let (mut sidecars, mut init) = (0, 0);
    for container in view::init_containers(pod) {
        let amount = amount_or_zero(container);
        if view::is_sidecar(container) {
            sidecars += amount;
            init = init.max(sidecars);
        } else {
            init = init.max(amount + sidecars);
        }
    }
    total = (total + sidecars).max(init);
    (total, all_specified)
}

/// A Pod's effective request, as the scheduler computes it: millicores if `cpu` is true, otherwise memory in bytes.
pub(crate) fn pod_request(pod: &Pod, cpu: bool) -> i64 {
    let name = if cpu { "cpu" } else { "memory" };
    let read = |map: Option<&Resources>| if cpu { milli(map, name) } else { whole_units(map, name) };
    let overhead = read(spec(pod).overhead.as_ref()).unwrap_or_default();
    let pod_level = spec(pod).resources.as_ref().and_then(|resources| read(resources.requests.as_ref()));
    let container_request = |container: &Container| {
        let resources = container.resources.as_ref();
        if cpu { request_milli_cpu(resources) } else { request_memory(resources) }
    };
    overhead + pod_level.unwrap_or_else(|| effective_total(pod, container_request).0)
}

/// A Pod's request of `ephemeral-storage`, in bytes.
pub(crate) fn pod_storage_request(pod: &Pod) -> i64 {
    let request =
        |container: &Container| whole_units(container.resources.as_ref()?.requests.as_ref(), "ephemeral-storage");
    effective_total(pod, request).0 + whole_units(spec(pod).overhead.as_ref(), "ephemeral-storage").unwrap_or_default()
}

/// The sum of the containers' `ephemeral-storage` limits, if any has one.
pub(crate) fn pod_storage_limit(pod: &Pod) -> Option<i64> {
    let limit = |container: &Container| whole_units(container.resources.as_ref()?.limits.as_ref(), "ephemeral-storage");
    Some(effective_total(pod, limit).0).filter(|total| *total > 0)
}

/// Limits of the Pod's cgroup.
pub(crate) fn pod_limits(pod: &Pod) -> PodLimits {
    let limit = |cpu: bool| {
        let read = |map: Option<&Resources>| if cpu { milli(map, "cpu") } else { whole_units(map, "memory") };
        let overhead = read(spec(pod).overhead.as_ref()).unwrap_or_default();
        if let Some(pod_level) = spec(pod).resources.as_ref().and_then(|resources| read(resources.limits.as_ref())) {
            return Some(pod_level + overhead);
        }
        let container_limit =
            |container: &Container| read(container.resources.as_ref().and_then(|r| r.limits.as_ref()));
        let (total, all_specified) = effective_total(pod, container_limit);
        (all_specified && total > 0).then_some(total + overhead)
    };
    if qos::class(pod) == Class::BestEffort {
        return PodLimits { shares: MIN_SHARES, ..PodLimits::default() };
    }
    PodLimits { shares: shares(pod_request(pod, true)), quota: limit(true).and_then(quota), memory: limit(false) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(containers: serde_json::Value) -> Pod {
        serde_json::from_value(serde_json::json!({"metadata": {"name": "p"}, "spec": {"containers": containers}}))
            .unwrap()
    }

    #[test]
    fn limits_are_converted_to_cgroup_values() {
        let pod = pod(serde_json::json!([
            {"name": "a", "resources": {"requests": {"cpu": "250m", "memory": "64Mi"}, "limits": {"cpu": "1500m", "memory": "128Mi"}}},
            {"name": "b", "resources": {"requests": {"cpu": "1"}}},
        ]));
        let limits = container_limits(&pod, &pod.spec.as_ref().unwrap().containers[0], 1 << 30);
        assert_eq!((limits.cpu_shares, limits.cpu_quota, limits.cpu_period), (256, 150_000, 100_000));
        assert_eq!(limits.memory_limit_in_bytes, 128 << 20);
        assert_eq!(limits.oom_score_adj, 1000 - 62);
        let limits = container_limits(&pod, &pod.spec.as_ref().unwrap().containers[1], 1 << 30);
        assert_eq!((limits.cpu_shares, limits.cpu_quota), (1024, 0));
        assert_eq!(pod_limits(&pod), PodLimits { shares: 1280, quota: None, memory: None });
    }

    #[test]
    fn containers_share_the_pod_level_request_in_their_oom_scores() {
        let containers =
            serde_json::json!([{"name": "a", "resources": {"requests": {"memory": "100"}}}, {"name": "b"}]);
        let mut pod = pod(containers);
        let resources = serde_json::json!({"requests": {"memory": "500"}});
        pod.spec.as_mut().unwrap().resources = Some(serde_json::from_value(resources).unwrap());
        let scores: Vec<i64> =
            spec(&pod).containers.iter().map(|container| oom_score_adj(&pod, container, 1000)).collect();
        assert_eq!(scores, [700, 800]);
    }

    #[test]
    fn pod_without_requests_gets_minimum_shares() {
        let pod = pod(serde_json::json!([{"name": "a"}]));
        let limits = container_limits(&pod, &pod.spec.as_ref().unwrap().containers[0], 1 << 30);
        assert_eq!((limits.cpu_shares, limits.memory_limit_in_bytes, limits.oom_score_adj), (2, 0, 1000));
        assert_eq!(pod_limits(&pod).shares, 2);
    }
}
