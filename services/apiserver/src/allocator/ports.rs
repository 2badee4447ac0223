//! Node ports.

use std::fmt;
use std::sync::Arc;

use rand::RngExt as _;
use serde_json::{Value, json};
use trireme_kinds::{Kind, Registry};
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::Allocator;
use super::spec::{needs_node_ports, node_ports, specified_port};

const MAX_ATTEMPTS: usize = 64;

/// The node port range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PortRange {
    first: u16,
    last: u16,
}

impl PortRange {
    /// Parses `30000-32767`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let invalid = || format!("{text:?} is not a port range (for example 30000-32767)");
        let (first, last) = text.trim().split_once('-').ok_or_else(invalid)?;
        let (first, last) = (first.parse().map_err(|_| invalid())?, last.parse().map_err(|_| invalid())?);
        if first == 0 || first > last { Err(invalid()) } else { Ok(Self { first, last }) }
    }

    fn contains(self, port: u16) -> bool {
        (self.first..=self.last).contains(&port)
    }

    /// Picks a free port. The lower band is reserved for explicit requests as long as other ports are free.
    pub(crate) fn pick(self, is_allocated: impl Fn(u16) -> bool) -> Option<u16> {
        let size = self.last - self.first + 1;
        let reserved = if size < 32 { 0 } else { (size / 32).clamp(16, 128) };
        let from = self.first + reserved;
        let mut rng = rand::rng();
        let candidate = (0..MAX_ATTEMPTS).map(|_| rng.random_range(from..=self.last)).find(|port| !is_allocated(*port));
        candidate.or_else(|| (from..=self.last).chain(self.first..from).find(|port| !is_allocated(*port)))
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

/// The kind of a node port reservation. It is not served, is stored next to upstream's node port range key, and is
/// encoded like a ConfigMap. `None` if the registry has no ConfigMap kind.
pub(crate) fn reservation_kind(registry: &Registry) -> Option<Arc<Kind>> {
    let template = registry.by_resource("", "v1", "configmaps")?;
    Some(Arc::new(Kind {
        kind: "RangeAllocation".into(),
        list_kind: "RangeAllocationList".into(),
        plural: "rangeallocations".into(),
        singular: "rangeallocation".into(),
        short_names: Vec::new(),
        categories: Vec::new(),
        namespaced: false,
        verbs: Vec::new(),
        subresources: Vec::new(),
        storage: "ranges/nodeports".into(),
        ..Kind::clone(&template)
    }))
}

/// The reservation of a port for a Service.
#[must_use]
pub(crate) fn reservation(port: u16, service: &Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "RangeAllocation",
        "metadata": {"name": port.to_string()},
        "data": {"holder": format!("{}/{}", meta::namespace(service), meta::name(service))},
    })
}

/// Every node port that a Service specifies, including the health check port.
pub(super) fn specified_ports(service: &Value) -> Vec<i64> {
    let mut ports = node_ports(service);
    ports.extend(specified_port(&service["spec"]["healthCheckNodePort"]));
    ports
}

/// Every node port that a Service holds. Releases up to 0.1.4 could store a number that is not a port, and reserved nothing
/// for it.
#[must_use]
pub(crate) fn allocated_ports(service: &Value) -> Vec<u16> {
    let mut ports = Vec::from_iter(specified_ports(service).into_iter().filter_map(|port| u16::try_from(port).ok()));
    ports.sort_unstable();
    ports.dedup();
    ports
}

const ALREADY_ALLOCATED: &str = "provided port is already allocated";

impl Allocator {
    /// Returns the requested port, if it is in the range and free.
    fn check_port(&self, requested: i64) -> Result<u16, String> {
        let range = self.ports;
        let Some(port) = u16::try_from(requested).ok().filter(|port| range.contains(*port)) else {
            return Err(format!("provided port is not in the valid range. The range of valid ports is {range}"));
        };
        if self.port_in_use(port) { Err(ALREADY_ALLOCATED.to_owned()) } else { Ok(port) }
    }

    /// Fills in the node ports that `service` lacks, and returns the new ones. `existing` are those it already had.
    /// Ports with the same number (UDP and TCP 53) share a node port.
    pub(super) fn allocate_ports(&self, service: &mut Value, existing: &[i64]) -> Result<Vec<u16>, Status> {
        let needs_node_ports = needs_node_ports(service);
        let updating = !existing.is_empty() || service["metadata"]["resourceVersion"].is_string();
        let count = service["spec"]["ports"].as_array().map_or(0, Vec::len);
        let mut allocated: Vec<u16> = Vec::new();
        for index in 0..count {
            let entry = &service["spec"]["ports"][index];
            let number = entry["port"].as_i64();
            let requested = specified_port(&entry["nodePort"]);
            if requested.is_none() && !needs_node_ports {
                continue;
            }
            // Another port with the same number may already have one, specified or just allocated.
            let shared = (requested.is_none() && !updating).then(|| shared_port(service, number)).flatten();
            let port = match requested.or(shared) {
                Some(port) => {
                    if !existing.contains(&port) && !contains(&allocated, port) {
                        let checked = self.check_port(port);
                        allocated.push(checked.map_err(|reason| Self::invalid_port(service, index, port, &reason))?);
                    }
                    port
                }
                None => {
                    let is_allocated = |port: u16| {
                        existing.contains(&port.into()) || allocated.contains(&port) || self.port_in_use(port)
                    };
                    let port = self.ports.pick(is_allocated);
                    let port = port.ok_or_else(|| Status::internal("failed to allocate a nodePort: range is full"))?;
                    allocated.push(port);
                    port.into()
                }
            };
            service["spec"]["ports"][index]["nodePort"] = json!(port);
        }
        Ok(allocated)
    }

    /// Allocates the node port on which a load balancer checks the Service's health.
    pub(super) fn allocate_health_check_port(
        &self,
        service: &mut Value,
        allocated: &[u16],
    ) -> Result<Option<u16>, Status> {
        if let Some(port) = specified_port(&service["spec"]["healthCheckNodePort"]) {
            let failed = |reason| {
                Status::internal(format!("failed to allocate requested HealthCheck NodePort {port}: {reason}"))
            };
            if contains(allocated, port) {
                return Err(failed(ALREADY_ALLOCATED.to_owned()));
            }
            return self.check_port(port).map(Some).map_err(failed);
        }
        let port = self.ports.pick(|port| allocated.contains(&port) || self.port_in_use(port));
        let port =
            port.ok_or_else(|| Status::internal("failed to allocate a HealthCheck NodePort 0: range is full"))?;
        service["spec"]["healthCheckNodePort"] = json!(port);
        Ok(Some(port))
    }
}

fn contains(ports: &[u16], requested: i64) -> bool {
    ports.iter().any(|port| i64::from(*port) == requested)
}

fn shared_port(service: &Value, number: Option<i64>) -> Option<i64> {
    let ports = service["spec"]["ports"].as_array().into_iter().flatten();
    ports.filter(|port| port["port"].as_i64() == number).find_map(|port| specified_port(&port["nodePort"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_port_ranges() {
        let range = PortRange::parse("30000-32767").unwrap();
        assert_eq!(range.to_string(), "30000-32767");
        for _ in 0..100 {
            assert!(range.pick(|_| false).unwrap() >= 30000 + 86);
        }
        assert_eq!(range.pick(|port| port != 30001), Some(30001));
        assert!(PortRange::parse("5").is_err());
    }
}
