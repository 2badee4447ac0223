//! Resource amounts: a Pod's requests and a node's allocatable.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, PodSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use trireme_machinery::quantity;

/// The CPU request that scoring assumes for a container without one.
const DEFAULT_MILLI_CPU: i64 = 100;
/// The memory request that scoring assumes for a container without one.
const DEFAULT_MEMORY: i64 = 200 << 20;

type ResourceList = BTreeMap<String, Quantity>;

/// Amounts of resources.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Resources {
    /// Thousandths of a CPU.
    pub(crate) milli_cpu: i64,
    /// Bytes of memory.
    pub(crate) memory: i64,
    /// Bytes of local storage.
    pub(crate) ephemeral_storage: i64,
    /// Scalar resources: extended resources and huge pages.
    pub(crate) scalars: BTreeMap<String, i64>,
}

// === impl Resources ===

impl Resources {
    /// Parses a resource list. `pods` is left out, since it is counted separately.
    pub(crate) fn of(list: Option<&ResourceList>) -> Self {
        let mut resources = Self::default();
        for (name, text) in list.into_iter().flatten() {
            let Ok(amount) = quantity::Quantity::parse(&text.0) else { continue };
            match name.as_str() {
                "cpu" => resources.milli_cpu = amount.milli_value(),
                "memory" => resources.memory = amount.value(),
                "ephemeral-storage" => resources.ephemeral_storage = amount.value(),
                name if is_scalar(name) => {
                    resources.scalars.insert(name.to_owned(), amount.value());
                }
                _ => {}
            }
        }
        resources
    }

    /// The amount of one scalar.
    pub(crate) fn scalar(&self, name: &str) -> i64 {
        self.scalars.get(name).copied().unwrap_or_default()
    }

    /// Adds other amounts.
    pub(crate) fn add(&mut self, other: &Self) {
        self.combine(other, i64::saturating_add);
    }

    /// Subtracts other amounts.
    pub(crate) fn sub(&mut self, other: &Self) {
        self.combine(other, i64::saturating_sub);
    }

    /// Takes the maximum of each amount.
    pub(crate) fn raise_to(&mut self, other: &Self) {
        self.combine(other, i64::max);
    }

    fn combine(&mut self, other: &Self, op: impl Fn(i64, i64) -> i64) {
        self.milli_cpu = op(self.milli_cpu, other.milli_cpu);
        self.memory = op(self.memory, other.memory);
        self.ephemeral_storage = op(self.ephemeral_storage, other.ephemeral_storage);
        for (name, amount) in &other.scalars {
            let value = self.scalars.entry(name.clone()).or_default();
            *value = op(*value, *amount);
        }
    }
}

/// A Pod's effective requests.
pub(crate) fn requests(spec: &PodSpec) -> Resources {
    effective_requests(spec, |container| Resources::of(container_requests(container)))
}

/// A Pod's requests for scoring, with defaults for containers without CPU or memory requests.
pub(crate) fn requests_for_scoring(spec: &PodSpec) -> Resources {
    effective_requests(spec, |container| {
        let list = container_requests(container);
        let mut resources = Resources::of(list);
        let has_request = |name: &str| list.is_some_and(|list| list.contains_key(name));
        if !has_request("cpu") {
            resources.milli_cpu = DEFAULT_MILLI_CPU;
        }
        if !has_request("memory") {
            resources.memory = DEFAULT_MEMORY;
        }
        resources
    })
}

/// The larger of the containers' sum and the init containers' peak, adjusted by the Pod's own fields.
fn effective_requests(spec: &PodSpec, requests_of: impl Fn(&Container) -> Resources) -> Resources {
    let mut total = Resources::default();
    for container in &spec.containers {
        total.add(&requests_of(container));
    }
    let mut sidecars = Resources::default();
    let mut peak = Resources::default();
    for container in spec.init_containers.iter().flatten() {
        let mut init_requests = requests_of(container);
        if container.restart_policy.as_deref() == Some("Always") {
            total.add(&init_requests);
            sidecars.add(&init_requests);
            peak.raise_to(&sidecars);
        } else {
            init_requests.add(&sidecars);
            peak.raise_to(&init_requests);
        }
    }
    total.raise_to(&peak);
    let pod_level = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    if let Some(list) = pod_level {
        let pod_requests = Resources::of(Some(list));
        if list.contains_key("cpu") {
            total.milli_cpu = pod_requests.milli_cpu;
        }
        if list.contains_key("memory") {
            total.memory = pod_requests.memory;
        }
        total.scalars.extend(pod_requests.scalars);
    }
    total.add(&Resources::of(spec.overhead.as_ref()));
    total
}

fn container_requests(container: &Container) -> Option<&ResourceList> {
    container.resources.as_ref()?.requests.as_ref()
}

/// Whether a resource is a scalar resource: an extended resource, huge pages or attachable volumes.
fn is_scalar(name: &str) -> bool {
    let native = !name.contains('/') || name.contains("kubernetes.io/");
    let extended = !native && !name.starts_with("requests.");
    extended
        || name.starts_with("hugepages-")
        || name.starts_with("attachable-volumes-")
        || name.contains("kubernetes.io/")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(value: serde_json::Value) -> PodSpec {
        serde_json::from_value(value).unwrap()
    }

    fn container(cpu: &str) -> serde_json::Value {
        json!({"name": "c", "resources": {"requests": {"cpu": cpu}}})
    }

    #[test]
    fn sums_containers_and_takes_the_init_container_peak() {
        let spec = spec(json!({
            "containers": [container("100m"), container("200m")],
            "initContainers": [container("1"),
                {"name": "side", "restartPolicy": "Always", "resources": {"requests": {"cpu": "50m", "memory": "1Mi"}}},
                container("400m")],
            "overhead": {"cpu": "10m"}}));
        let resources = requests(&spec);
        assert_eq!(resources.milli_cpu, 1010);
        assert_eq!(resources.memory, 1 << 20);
    }

    #[test]
    fn pod_level_requests_take_precedence() {
        let spec = spec(json!({"containers": [container("100m")], "resources": {"requests": {"cpu": "2"}}}));
        assert_eq!(requests(&spec).milli_cpu, 2000);
    }

    #[test]
    fn default_requests_apply_only_to_scoring() {
        let spec = spec(json!({"containers": [{"name": "c"},
            {"name": "d", "resources": {"requests": {"cpu": "0", "example.com/gpu": "2"}}}]}));
        assert_eq!(requests(&spec).milli_cpu, 0);
        assert_eq!(requests(&spec).scalar("example.com/gpu"), 2);
        let scoring = requests_for_scoring(&spec);
        assert_eq!((scoring.milli_cpu, scoring.memory), (100, 400 << 20));
    }
}
