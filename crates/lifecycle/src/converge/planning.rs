//! Plans the selected components of this host, and writes their files and certificates.

use std::collections::BTreeSet;

use trireme_cluster::{Component, ControlPlane, Node, Plan, Role, Spec, service_name, spec::bridge_ipv6};
use trireme_machine::{
    host::resolver,
    images, inventory, planning,
    removal::Scratch,
    state::{LocalCluster, StateDir, keys},
};
use trireme_pki::{CaName, Pki};

use super::{Selection, credentials, database, loopback, ports::Ports, store_identity::StoreIdentity};

/// The proxy's health port, which is also kube-proxy's.
pub const PROXY_HEALTH_PORT: u16 = 10_256;
const DATABASE_USERS: [&str; 2] = ["cloud-controller", "recorder"];

/// The plan of the selected components, and how it relates to what is running.
pub(crate) struct Planned {
    pub(crate) plan: Plan,
    /// The plan of the running cluster. Its other processes keep running.
    pub(crate) previous: Plan,
    /// The processes that must not run any more.
    pub(super) obsolete: Vec<String>,
    /// The names of the nodes.
    pub(super) nodes: Vec<(u8, String)>,
    /// The API server's URL on this host.
    pub(super) server: String,
}

impl Planned {
    pub(super) fn new(
        state: &StateDir,
        spec: &Spec,
        selection: &Selection,
        cluster: &LocalCluster,
        ports: &Ports,
    ) -> anyhow::Result<Self> {
        keys::finish_replacing(&state.pki_dir())?;
        let (pki, processes) = (Pki::open(&state.pki_dir())?, state.processes());
        let running = processes.running()?;
        let previous = processes.plan().filter(|_| !running.is_empty()).unwrap_or_default();
        let existing = BTreeSet::from_iter(previous.processes.iter().map(|p| p.name.clone()).chain(running));

        let mut machine = planning::inspect(Role::ControlPlane(control_plane(state, spec, cluster)?), state.root())?;
        (machine.id, machine.ports) = (cluster.id.clone(), ports.all());
        machine.ca = pki.ca(CaName::Cluster).certificate().to_owned();
        machine.retained = existing.iter().filter_map(|name| Component::of(name)).map(|c| c.name).collect();
        machine.retained.retain(|name| !spec.is_disabled(name));
        machine.selected.retain(|name| match *name {
            // Without it, API servers watch the store.
            "nats" => selection.has("nats") && machine.installed.contains_key("nats-server"),
            // Restarting only the proxy or the network agent must not restart the relay, which the kubelets use.
            "relay" => selection.has("containerd") || selection.is_any_on_node() && !machine.retained.contains("relay"),
            name => selection.has(name),
        });
        for n in cluster.nodes.keys() {
            machine.nodes.insert(*n, node(state, cluster, *n, selection)?);
        }
        let plan = planning::plan(spec, &machine)?;

        plan.issued().try_for_each(|identity| pki.issue(identity).map(drop))?;
        planning::write_files(&plan)?;
        let server = format!("https://127.0.0.1:{}", ports.get("apiserver")?);
        credentials::write_admin_kubeconfig(&pki, &server, &state.kubeconfig())?;
        if plan.has("apiserver") && machine.runs("recorder") {
            credentials::configure_audit(&pki, &state.pki_dir(), "127.0.0.1", ports.get("recorder")?)?;
        }
        // A node stays in the inventory until `down --node` removes it.
        for (n, node) in machine.nodes.iter().filter(|_| machine.runs("cloud-controller")) {
            let port = if spec.is_disabled("proxy") { PROXY_HEALTH_PORT } else { ports.get(&format!("proxy-{n}"))? };
            let entry = inventory::Entry { address: node.address, proxy_health_port: port };
            inventory::register(&state.inventory_dir(), &node.name, entry)?;
        }
        let known = existing.into_iter().chain(processes.names()?);
        let obsolete = BTreeSet::from_iter(known.filter(|name| is_obsolete(name, &plan, spec, selection)));
        let nodes = machine.nodes.into_iter().map(|(n, node)| (n, node.name)).collect();
        Ok(Self { plan, previous, obsolete: obsolete.into_iter().collect(), nodes, server })
    }

    /// Gives each process the environment that it runs with, and a new one that of the others.
    pub(super) fn keep_environment(&mut self) {
        let Some(first) = self.previous.processes.first() else { return };
        for process in &mut self.plan.processes {
            let running = self.previous.processes.iter().find(|running| running.name == process.name);
            process.environment.clone_from(&running.unwrap_or(first).environment);
        }
    }

    /// Leaves a process as it is, if the running plan has it.
    pub(super) fn keep_running(&mut self, name: &str) {
        if self.previous.has(name) {
            self.plan.processes.retain(|process| process.name != name);
            self.obsolete.retain(|obsolete| obsolete != name);
        }
    }
}

/// Rejects a specification with which this machine could not start.
pub(crate) fn validate(state: &StateDir, spec: &Spec) -> anyhow::Result<()> {
    images::archives(spec.images.as_deref())?;
    super::addresses::check(spec, state.spec()?.as_ref())?;
    let directory = Scratch::new_in(state.root(), ".tmp")?;
    let address = [10, 200, 0, 1].into();
    let mut host = ControlPlane::new(address, "token".to_owned(), vec!["https://127.0.0.1:2380".to_owned()]);
    for service in DATABASE_USERS {
        host.database_flags.insert(service, vec!["--database-url=sqlite:/absent".to_owned()]);
    }
    let mut machine = planning::inspect(Role::ControlPlane(host), directory.path())?;
    machine.ports = trireme_cluster::ports(1, spec.controllers, &[1]).into_iter().map(|port| (port.name, 1)).collect();
    let mut node = Node::new("node".to_owned(), address, "/".into(), "/socket".into(), "/".to_owned());
    node.ipv6_address = Some(bridge_ipv6(address));
    machine.nodes.insert(1, node);
    planning::plan(spec, &machine).map(drop)
}

fn control_plane(state: &StateDir, spec: &Spec, cluster: &LocalCluster) -> anyhow::Result<ControlPlane> {
    let StoreIdentity { token, peer_urls, .. } = StoreIdentity::open(state, cluster)?;
    let mut host = ControlPlane::new(cluster.host_address(), token, peer_urls);
    host.member.clone_from(&cluster.member);
    if cluster.joined().is_none() {
        let has_namespaces = cluster.nodes.values().any(|host_network| !host_network);
        host.relay_flags = loopback::relay_flags(spec, has_namespaces);
        host.relay_flags.extend(loopback::expose_flags(spec, cluster.host_address())?);
        host.relay_flags.extend(spec.registry.filter(|_| has_namespaces).map(|port| format!("--tcp=127.0.0.1:{port}")));
    }
    for service in DATABASE_USERS {
        host.database_flags.insert(service, database::flags(state, service)?);
    }
    Ok(host)
}

fn node(state: &StateDir, cluster: &LocalCluster, n: u8, selection: &Selection) -> anyhow::Result<Node> {
    let (name, address) = (cluster.node_name(n), cluster.node_address(n));
    let mut node = Node::new(name, address, state.node_dir(n), state.socket(n), cluster.cgroup(n));
    node.ipv6_address = match cluster.joined() {
        Some(_) => trireme_machine::host::ipv6_beside(address),
        None => Some(bridge_ipv6(address)),
    };
    node.namespace = (cluster.nodes.get(&n) == Some(&false)).then(|| cluster.namespace(n));
    node.allocatable = cluster.pooled.get(&n).map(|pooled| pooled.resources.clone()).unwrap_or_default();
    if selection.has("containerd") {
        planning::prepare_runtime(&mut node)?;
    }
    if selection.has("containerd") || selection.has("kubelet") {
        node.resolv_conf = match cluster.joined() {
            Some(_) => resolver::upstream_conf(),
            None => loopback::write_resolv_conf(state, cluster.host_address())?,
        };
    }
    Ok(node)
}

/// Whether a process of an earlier `up` is switched off, or exceeds the desired number.
fn is_obsolete(name: &str, plan: &Plan, spec: &Spec, selection: &Selection) -> bool {
    match service_name(name) {
        _ if plan.has(name) => false,
        "controllers" => selection.has("controllers"),
        "relay" => selection.has("containerd"),
        component => spec.is_disabled(component),
    }
}

#[cfg(test)]
mod tests {
    use trireme_cluster::{Process, ReadinessCheck};

    use super::*;
    use crate::converge::{selection::only, spec};

    #[test]
    fn only_surplus_and_disabled_processes_are_obsolete() {
        let mut plan = Plan::default();
        plan.processes.push(Process::new("controllers", "/bin/true", &[], ReadinessCheck::Tcp(1)));
        let obsolete = |components: &str, spec: Spec| {
            let mut names = vec!["store-2", "controllers", "controllers-2", "recorder"];
            names.retain(|name| is_obsolete(name, &plan, &spec, &only(components, &spec)));
            names
        };
        assert_eq!(obsolete("", spec("")), ["controllers-2"]);
        assert_eq!(obsolete("scheduler", spec("recorder: false")), ["recorder"]);
    }
}
