//! Admission of in-place resizes.
//!
//! A Pod's worker gets the Pod with the resources that are allocated to it. They differ from the spec while a resize is
//! pending. The status is the record of the allocation, so it survives a restart of the kubelet.

use crate::capacity::Allocatable;
use crate::model::qos::{self, Class};
use crate::model::resources::pod_request;
use crate::model::view::{self, spec};
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use k8s_openapi::jiff::Timestamp;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use trireme_machinery::quantity::Quantity;

/// Why a resize is not granted: the reason and message of the condition `PodResizePending`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PendingResize {
    /// `Deferred` if it may fit later, otherwise `Infeasible`.
    pub(crate) reason: &'static str,
    /// Names the insufficient resource.
    pub(crate) message: String,
}

/// A version of a Pod whose resources are not granted yet.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) pod: Arc<Pod>,
    pending_since: Timestamp,
}

/// The order in which resizes get free resources, lowest first. The fields are upstream's criteria, by precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    grows: bool,
    priority: Reverse<i32>,
    is_guaranteed: Reverse<bool>,
    pending_since: Timestamp,
}

impl Request {
    /// Keeps the waiting time of the request that it replaces or, after a restart, the one in the Pod's status.
    pub(crate) fn new(pod: Arc<Pod>, replaced: Option<&Self>) -> Self {
        let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let condition = conditions.find(|condition| condition.type_ == "PodResizePending");
        let reported = condition.and_then(|condition| condition.last_transition_time.as_ref()).map(|time| time.0);
        let pending_since = replaced.map(|request| request.pending_since).or(reported).unwrap_or_else(Timestamp::now);
        Self { pod, pending_since }
    }

    pub(crate) fn rank(&self, allocated: &Pod) -> Rank {
        Rank {
            grows: [false, true].into_iter().any(|cpu| pod_request(&self.pod, cpu) > pod_request(allocated, cpu)),
            priority: Reverse(spec(&self.pod).priority.unwrap_or_default()),
            is_guaranteed: Reverse(qos::class(&self.pod) == Class::Guaranteed),
            pending_since: self.pending_since,
        }
    }
}

/// Decides whether the requests of `desired` fit alongside the other Pods. A request that does not grow always fits.
pub(crate) fn admit(
    desired: &Pod,
    allocated: &Pod,
    others: &[Arc<Pod>],
    node: &Allocatable,
) -> Result<(), PendingResize> {
    let resources = [("memory", false, node.memory), ("cpu", true, node.milli_cpu)];
    let growing = resources.into_iter().filter(|(_, cpu, _)| pod_request(desired, *cpu) > pod_request(allocated, *cpu));
    let mut outcome = Ok(());
    for (name, cpu, capacity) in growing {
        let requested = pod_request(desired, cpu);
        let active = others.iter().filter(|other| !view::is_terminal_phase(view::phase(other)));
        let used: i64 = active.map(|other| pod_request(other, cpu)).sum();
        if requested > capacity {
            let message =
                format!("Node didn't have enough capacity: {name}, requested: {requested}, capacity: {capacity}");
            return Err(PendingResize { reason: "Infeasible", message });
        }
        if requested + used > capacity {
            let message = format!(
                "Node didn't have enough resource: {name}, requested: {requested}, used: {used}, capacity: {capacity}"
            );
            outcome = Err(PendingResize { reason: "Deferred", message });
        }
    }
    outcome
}

/// `desired` with the resources of `allocated`. The API allows no change to the list of containers.
pub(crate) fn with_resources_of(desired: &Pod, allocated: &Pod) -> Pod {
    let mut pod = desired.clone();
    let source = spec(allocated).containers.iter().chain(view::init_containers(allocated));
    for (container, old) in containers_mut(&mut pod).zip(source) {
        container.resources.clone_from(&old.resources);
    }
    if let Some(pod_spec) = &mut pod.spec {
        pod_spec.resources.clone_from(&spec(allocated).resources);
    }
    pod
}

/// The Pod with the resources that its status reports, or `None` if those are the ones in its spec.
pub(crate) fn with_status_resources(pod: &Pod) -> Option<Pod> {
    let status = pod.status.as_ref()?;
    let mut reported = pod.clone();
    for container in containers_mut(&mut reported) {
        let mut all = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
        if let Some(resources) =
            all.find(|status| status.name == container.name).and_then(|status| status.resources.clone())
        {
            container.resources = Some(resources);
        }
    }
    if let Some(own) = reported.spec.as_mut().and_then(|spec| spec.resources.as_mut())
        && let Some(totals) = &status.resources
    {
        let overhead = spec(pod).overhead.as_ref();
        take_totals(&mut own.requests, totals.requests.as_ref(), overhead);
        take_totals(&mut own.limits, totals.limits.as_ref(), overhead);
    }
    (reported.spec != pod.spec).then_some(reported)
}

type Amounts = BTreeMap<String, QuantityText>;

/// Sets a Pod's own amounts to those in its status, which also has the overhead and the resources of its containers.
fn take_totals(own: &mut Option<Amounts>, totals: Option<&Amounts>, overhead: Option<&Amounts>) {
    let amount = |amounts: Option<&Amounts>, name: &str| Quantity::parse(&amounts?.get(name)?.0).ok();
    let Some(own) = own else { return };
    own.retain(|name, text| {
        let Some(total) = amount(totals, name) else { return false };
        let reported = total.sub(&amount(overhead, name).unwrap_or_else(Quantity::zero));
        if Quantity::parse(&text.0).is_ok_and(|desired| desired != reported) {
            text.0 = reported.to_string();
        }
        true
    });
}

fn containers_mut(pod: &mut Pod) -> impl Iterator<Item = &mut Container> {
    pod.spec.iter_mut().flat_map(|spec| spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(cpu: &str) -> Pod {
        let containers = json!([{"name": "c", "resources": {"requests": {"cpu": cpu}}}]);
        serde_json::from_value(json!({"spec": {"containers": containers}})).unwrap()
    }

    #[test]
    fn a_resize_fits_is_deferred_or_is_infeasible() {
        let node = Allocatable { milli_cpu: 2000, memory: 1 << 30, storage: 0, pods: 10 };
        let reason =
            |from, to| admit(&pod(to), &pod(from), &[pod("1").into()], &node).err().map(|pending| pending.reason);
        assert_eq!(reason("100m", "1"), None);
        assert_eq!(reason("100m", "1001m"), Some("Deferred"));
        assert_eq!(reason("100m", "3"), Some("Infeasible"));
        assert_eq!(reason("1900m", "1500m"), None, "shrinking helps an overcommitted node");
    }

    #[test]
    fn resizes_rank_by_growth_priority_class_and_waiting_time() {
        let request = |cpu: &str, priority: i32, limit: &str, second: u8| {
            let resources =
                json!({"requests": {"cpu": cpu, "memory": "1Mi"}, "limits": {"cpu": limit, "memory": "1Mi"}});
            let since = format!("2020-01-01T00:00:{second:02}Z");
            let pod = json!({
                "spec": {"priority": priority, "containers": [{"name": "c", "resources": resources}]},
                "status": {"conditions": [{"type": "PodResizePending", "status": "True", "lastTransitionTime": since}]},
            });
            Request::new(Arc::new(serde_json::from_value(pod).unwrap()), None)
        };
        let allocated = request("2", 0, "4", 0).pod;
        let expected = [
            request("1", -1, "4", 50),
            request("3", 1, "4", 40),
            request("3", 0, "3", 30),
            Request::new(pod("3").into(), Some(&request("3", 0, "4", 10))),
            request("3", 0, "4", 20),
            Request::new(pod("3").into(), None),
        ];
        let ranks = expected.map(|request| request.rank(&allocated));
        assert!(ranks.is_sorted_by(|first, second| first < second), "{ranks:#?}");
    }

    #[test]
    fn the_allocation_is_recovered_from_the_status() {
        let mut resized = pod("3");
        assert_eq!(with_status_resources(&resized), None);
        let statuses = json!([{"name": "c", "resources": {"requests": {"cpu": "1"}}}]);
        resized.status = serde_json::from_value(json!({"containerStatuses": statuses})).unwrap();
        assert_eq!(with_status_resources(&resized).unwrap().spec, pod("1").spec);
    }

    #[test]
    fn the_status_also_records_the_allocation_of_pod_level_resources() {
        let resources = |cpu: &str| json!({"requests": {"cpu": cpu}});
        let pod =
            json!({"spec": {"containers": [], "resources": resources("2")}, "status": {"resources": resources("1")}});
        let allocated = with_status_resources(&serde_json::from_value(pod).unwrap()).unwrap();
        assert_eq!(pod_request(&allocated, true), 1000);
    }
}
