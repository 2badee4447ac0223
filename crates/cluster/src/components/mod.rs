//! The table of components.

mod control_plane;
mod node;

pub use self::node::cleanup_commands;
use crate::{Machine, ReadinessCheck, Role, Spec, planner::Builder, service_name};

/// The niceness of a high-priority process, which then gets 28 times the CPU share of a normal one. A burst of Pod
/// starts makes some 60 processes of the container runtime runnable at once.
pub(crate) const HIGH_PRIORITY: i8 = -15;
/// The name and the default of the agent's health port.
pub(crate) const AGENT_PORT: (&str, u16) = ("agent", 10_265);

/// The ports that are the same on all machines of a control plane, and cannot change once it has several.
pub const SHARED_PORTS: [&str; 8] =
    ["apiserver", "resources", "store", "store-peer", "nats-route", "dns", "metrics-server", "recorder"];

/// A kind of process.
#[derive(Debug)]
pub struct Component {
    /// Its name in `--only` and `--set`. Unless it is another project's, its binary is `trireme-NAME`.
    pub name: &'static str,
    /// Its description in `--help`. Without one, `--only` cannot select it.
    pub about: Option<&'static str>,
    /// How many of it a machine runs.
    pub scope: Scope,
    /// The binaries that it needs on a node.
    pub needs: &'static [&'static str],
    /// Stages stop in ascending order, so that a process stops before those that it uses.
    pub stop_stage: u8,
    /// Whether a cluster counts as started while it is not ready.
    pub is_optional: bool,
    /// Whether it needs SIGHUP to read renewed files. Trireme's own services notice them.
    pub reloads_on_signal: bool,
    pub(crate) niceness: i8,
    /// The names of its ports. A node with a network to itself uses the numbers.
    pub(crate) ports: &'static [(&'static str, u16)],
    /// Adds its flags, and returns its readiness check.
    pub(crate) build: fn(&mut Builder<'_>) -> anyhow::Result<ReadinessCheck>,
}

/// How many processes of a component a machine runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// One, with the control plane.
    Host,
    /// One, if the control plane has nodes.
    HostWithNodes,
    /// One for each store member.
    StoreMember,
    /// One for each controller worker.
    Worker,
    /// One for each node.
    Node,
}

/// The defaults of a control plane service.
const SERVICE: Component = Component {
    name: "",
    about: None,
    scope: Scope::Host,
    needs: &[],
    stop_stage: 0,
    is_optional: false,
    reloads_on_signal: false,
    niceness: HIGH_PRIORITY,
    ports: &[],
    build: control_plane::scheduler,
};
const NODE_SERVICE: Component = Component { scope: Scope::Node, niceness: 0, ..SERVICE };

/// Every component, dependencies first.
pub static COMPONENTS: &[Component] = &[
    Component {
        name: "nats",
        about: Some("The NATS message bus"),
        stop_stage: 2,
        reloads_on_signal: true,
        ports: &[("nats", 4222), ("nats-route", 6222)],
        build: control_plane::nats,
        ..SERVICE
    },
    Component {
        name: "store",
        about: Some("The Raft store"),
        scope: Scope::StoreMember,
        stop_stage: 2,
        ports: &[("store", 2379), ("store-peer", 2380), ("store-health", 2381)],
        build: control_plane::store,
        ..SERVICE
    },
    Component {
        name: "apiserver",
        about: Some("The API server"),
        stop_stage: 1,
        ports: &[("apiserver", 6443), ("resources", 6444)],
        build: control_plane::apiserver,
        ..SERVICE
    },
    Component {
        name: "relay",
        scope: Scope::HostWithNodes,
        stop_stage: 2,
        niceness: 0,
        ports: &[("relay", 10_266)],
        build: control_plane::relay,
        ..SERVICE
    },
    Component {
        name: "containerd",
        about: Some("containerd of every node, for an external kubelet"),
        needs: &["containerd", "ctr", "runc"],
        stop_stage: 3,
        ports: &[("containerd-stream", 10_011)],
        build: node::containerd,
        ..NODE_SERVICE
    },
    Component {
        name: "network",
        about: Some("The pod network of every node"),
        ports: &[("network", 10_261)],
        build: node::network,
        ..NODE_SERVICE
    },
    Component {
        name: "kubelet",
        about: Some("containerd and the kubelet of every node"),
        needs: &["mount", "umount"],
        // It sends the node's heartbeats.
        niceness: HIGH_PRIORITY,
        ports: &[("kubelet", 10_250), ("kubelet-health", 10_248)],
        build: node::kubelet,
        ..NODE_SERVICE
    },
    Component {
        name: "proxy",
        about: Some("The service proxy of every node"),
        needs: &["conntrack"],
        ports: &[("proxy", 10_256)],
        build: node::proxy,
        ..NODE_SERVICE
    },
    Component {
        name: "local-path",
        about: Some("The volume provisioner of every node"),
        ports: &[("local-path", 10_262)],
        build: node::local_path,
        ..NODE_SERVICE
    },
    Component {
        name: "controllers",
        about: Some("The controller workers"),
        scope: Scope::Worker,
        ports: &[("controllers", 10_257)],
        build: control_plane::controllers,
        ..SERVICE
    },
    Component {
        name: "scheduler",
        about: Some("The scheduler"),
        ports: &[("scheduler", 10_259)],
        build: control_plane::scheduler,
        ..SERVICE
    },
    Component {
        name: "simulator",
        about: Some("The kubelet of the simulated nodes"),
        ports: &[("simulator", 10_268)],
        build: control_plane::simulator,
        ..SERVICE
    },
    Component {
        name: "dns",
        about: Some("The cluster's DNS"),
        scope: Scope::HostWithNodes,
        ports: &[("dns", 10_053), ("dns-health", 9153)],
        build: control_plane::dns,
        ..SERVICE
    },
    Component {
        name: "metrics-server",
        about: Some("The metrics server, for `kubectl top` and autoscaling"),
        scope: Scope::HostWithNodes,
        ports: &[("metrics-server", 4443), ("metrics-server-health", 10_263)],
        build: control_plane::metrics_server,
        ..SERVICE
    },
    Component {
        name: "cloud-controller",
        about: Some("The cloud controller manager, for LoadBalancer Services and the lifecycle of Nodes"),
        scope: Scope::HostWithNodes,
        ports: &[("cloud-controller", 10_258)],
        build: control_plane::cloud_controller,
        ..SERVICE
    },
    Component {
        name: "recorder",
        about: Some("The recorder, for `trireme history` and `trireme audit`"),
        // The API server sends it its last audit events.
        stop_stage: 2,
        is_optional: true,
        // It catches up after a burst of writes, so it leaves the CPU to the API server during one.
        niceness: HIGH_PRIORITY + 5,
        ports: &[("recorder", 4444), ("recorder-health", 10_264)],
        build: control_plane::recorder,
        ..SERVICE
    },
    Component {
        name: "console",
        about: Some("The web console, for `trireme console`"),
        is_optional: true,
        niceness: 0,
        ports: &[("console", 8001), ("console-health", 10_267)],
        build: control_plane::console,
        ..SERVICE
    },
];

/// A port to assign.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    /// Its name in `ports.json`.
    pub name: String,
    /// The process that listens on it.
    pub process: String,
}

impl Component {
    /// The component of a process.
    #[must_use]
    pub fn of(process_name: &str) -> Option<&'static Self> {
        COMPONENTS.iter().find(|component| component.name == service_name(process_name))
    }

    /// The name of its process with this number.
    #[must_use]
    pub fn process_name(&self, n: u8) -> String {
        match self.scope {
            Scope::Host | Scope::HostWithNodes | Scope::Worker if n == 1 => self.name.to_owned(),
            _ => format!("{}-{n}", self.name),
        }
    }

    /// The full name of a port: `kubelet-health-2` on a node, and `store-peer`, `store-2-peer`, … otherwise.
    pub(crate) fn port_name(&self, port: &str, n: u8) -> String {
        match self.scope {
            Scope::Node => format!("{port}-{n}"),
            _ if n == 1 => port.to_owned(),
            _ => port.replacen(self.name, &self.process_name(n), 1),
        }
    }

    /// The numbers of its processes on a machine.
    pub(crate) fn replicas(&self, spec: &Spec, machine: &Machine) -> Vec<u8> {
        let count = match (&machine.role, self.scope) {
            (_, Scope::Node) => return machine.nodes.keys().copied().collect(),
            (Role::Worker(worker), _) => (self.name == "dns" && worker.is_self_contained).into(),
            (Role::Container(_), _) => 0,
            (Role::ControlPlane(host), _) if self.name == "relay" && host.relay_flags.is_empty() => 0,
            (Role::ControlPlane(_), Scope::Host) => 1,
            (Role::ControlPlane(_), Scope::HostWithNodes) => machine.nodes.len().min(1),
            (Role::ControlPlane(host), Scope::StoreMember) => host.store_peer_urls.len(),
            (Role::ControlPlane(_), Scope::Worker) => spec.controllers.into(),
        };
        (1..=u8::MAX).take(count).collect()
    }
}

/// Every port of a control plane's host, whichever components run.
#[must_use]
pub fn ports(store_members: u8, workers: u8, nodes: &[u8]) -> Vec<Port> {
    let mut ports = vec![Port { name: AGENT_PORT.0.to_owned(), process: "agent".to_owned() }];
    for component in COMPONENTS {
        let numbers = match component.scope {
            Scope::Host | Scope::HostWithNodes => vec![1],
            Scope::StoreMember => (1..=store_members).collect(),
            Scope::Worker => (1..=workers).collect(),
            Scope::Node => nodes.to_vec(),
        };
        for (n, (port, _)) in numbers.into_iter().flat_map(|n| component.ports.iter().map(move |port| (n, port))) {
            ports.push(Port { name: component.port_name(port, n), process: component.process_name(n) });
        }
    }
    ports
}

/// The full name of a port (`store` or `store-peer`) of store member `n`.
#[must_use]
pub fn store_port_name(port: &str, n: u8) -> String {
    Component::of("store").map_or_else(String::new, |store| store.port_name(port, n))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These names are stored in `ports.json`.
    #[test]
    fn ports_keep_their_names_and_know_their_processes() {
        let ports = ports(3, 2, &[1, 2]);
        for (name, process) in [
            ("resources", "apiserver"),
            ("store", "store-1"),
            ("store-peer", "store-1"),
            ("store-2", "store-2"),
            ("store-3-health", "store-3"),
            ("controllers", "controllers"),
            ("controllers-2", "controllers-2"),
            ("dns-health", "dns"),
            ("kubelet-health-1", "kubelet-1"),
            ("containerd-stream-2", "containerd-2"),
        ] {
            assert!(ports.contains(&Port { name: name.to_owned(), process: process.to_owned() }), "{name}");
        }
    }

    #[test]
    fn a_process_stops_before_those_that_it_uses() {
        let stage = |name| Component::of(name).unwrap().stop_stage;
        for (client, server) in [
            ("controllers-2", "apiserver"),
            ("apiserver", "store-1"),
            ("apiserver", "recorder"),
            ("kubelet-1", "containerd-1"),
        ] {
            assert!(stage(client) < stage(server), "{client}");
        }
    }
}
