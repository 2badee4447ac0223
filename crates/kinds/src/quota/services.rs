//! The quota usage of Services: node ports and load balancers.

use serde_json::Value;
use trireme_machinery::resources::Resources;

use super::count_quantity;
use crate::json;

const LOAD_BALANCERS: &str = "services.loadbalancers";
const NODE_PORTS: &str = "services.nodeports";

/// Whether a limit applies to node ports or load balancers.
pub(super) fn applies_to(limit: &str) -> bool {
    matches!(limit, LOAD_BALANCERS | NODE_PORTS)
}

/// The usage of a Service with this spec, apart from the object count. Ports that have yet to be allocated count too.
pub(super) fn usage(spec: &Value) -> Resources {
    let (service_type, ports) = (json::str(spec, "type"), json::list(spec, "ports"));
    let node_ports = match service_type {
        "LoadBalancer" if spec["allocateLoadBalancerNodePorts"] == false => {
            ports.iter().filter(|port| json::int(port, "nodePort") != 0).count()
        }
        "LoadBalancer" | "NodePort" => ports.len(),
        _ => 0,
    };
    let balancers = usize::from(service_type == "LoadBalancer");
    Resources::from([
        (LOAD_BALANCERS.to_owned(), count_quantity(balancers)),
        (NODE_PORTS.to_owned(), count_quantity(node_ports)),
    ])
}
