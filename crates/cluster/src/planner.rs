//! Builds a machine's plan from the table of components.

use std::{
    fmt::Display,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use trireme_pki::{CaName, Credentials, Identity, Kubeconfig, Pair};

use crate::{
    AgentSettings, COMPONENTS, CniDirectories, Component, ControlPlane, Machine, Node, Plan, Process, ReadinessCheck,
    RequestedCertificate, Role, Scope, Spec, Worker, components,
    failover::{BALANCER_PORTS, Failover},
    keys_version, pki, setting,
    spec::CLUSTER_DOMAIN,
};

/// The name that joined nodes verify. Every API server's certificate has it, at whichever address it is reached.
const SERVER_NAME: &str = "kubernetes.default.svc";

/// Plans the selected components of a machine.
///
/// # Errors
/// A setting names a service that is not planned, or the machine lacks a fact that a component needs.
pub fn plan(spec: &Spec, machine: &Machine) -> anyhow::Result<Plan> {
    let mut plan = Plan { agent: agent_settings(spec, machine), ..Plan::default() };
    if let Some(control_plane) = machine.control_plane() {
        plan.issue(apiserver_identity(spec, control_plane)?);
        plan.issue(Identity::apiserver_store_client());
        plan.issue(Identity::apiserver_kubelet_client());
        plan.issue(Identity::front_proxy_client());
        plan.issue(Identity::operator());
    }
    let is_planned = |name| machine.selected.contains(name) && !spec.is_disabled(name);
    if is_planned("containerd") {
        plan.cni = machine.nodes.values().map(|node| CniDirectories::of(spec, machine, node)).collect();
    }
    for component in COMPONENTS.iter().filter(|component| is_planned(component.name)) {
        for n in component.replicas(spec, machine) {
            let process = Builder::new(spec, machine, &mut plan, component, n).build()?;
            plan.processes.push(process);
        }
    }
    setting::apply(&spec.set, &mut plan.processes)?;
    Ok(plan)
}

fn agent_settings(spec: &Spec, machine: &Machine) -> AgentSettings {
    let address = if matches!(machine.role, Role::Container(_)) { Ipv4Addr::UNSPECIFIED } else { Ipv4Addr::LOCALHOST };
    let (name, default) = components::AGENT_PORT;
    AgentSettings {
        binary: service_binary(machine, "agent"),
        health_address: Some((address, machine.ports.get(name).copied().unwrap_or(default)).into()),
        otlp: spec.otlp.clone(),
        log_files: machine.control_plane().is_some(),
        failover: Failover::plan(spec, machine),
        keys: keys_version(&machine.ca),
    }
}

/// The link through which the `trireme` binary runs a service.
pub(crate) fn service_binary(machine: &Machine, service: &str) -> PathBuf {
    machine.root.join(format!("libexec/trireme-{service}"))
}

/// The API server's identity, with every name and address at which it is reached.
pub(crate) fn apiserver_identity(spec: &Spec, control_plane: &ControlPlane) -> anyhow::Result<Identity> {
    let bridge = control_plane.has_bridge().then_some(control_plane.bridge_address);
    let addresses = [bridge, Some(control_plane.address()), spec.api.address].into_iter().flatten();
    let mut names: Vec<String> = addresses.map(|address| address.to_string()).chain(spec.api.names.clone()).collect();
    names.extend(spec.network.prefers_ipv6().then(|| control_plane.service_endpoint(&spec.network).to_string()));
    Ok(Identity::apiserver(&names, &spec.network.service_address(1)?.to_string(), CLUSTER_DOMAIN))
}

/// Collects the command line of one process, and adds the files and certificates that it names to the plan.
pub(crate) struct Builder<'a> {
    pub(crate) spec: &'a Spec,
    pub(crate) machine: &'a Machine,
    plan: &'a mut Plan,
    component: &'static Component,
    /// The number of the replica or node.
    pub(crate) n: u8,
    pub(crate) process: Process,
}

impl<'a> Builder<'a> {
    fn new(spec: &'a Spec, machine: &'a Machine, plan: &'a mut Plan, component: &'static Component, n: u8) -> Self {
        let binary = service_binary(machine, component.name);
        let process = Process::new(&component.process_name(n), binary, &[], ReadinessCheck::Tcp(0));
        Self { spec, machine, plan, component, n, process }
    }

    fn build(mut self) -> anyhow::Result<Process> {
        let own_binary = self.process.binary.clone();
        self.process.ready = (self.component.build)(&mut self)?;
        if let Some(otlp) = self.spec.otlp.as_ref().filter(|_| self.process.binary == own_binary) {
            self.flag("otlp-endpoint", otlp);
        }
        // Reloading would miss some files, and keep the connections that the old keys authenticated.
        if self.process.arguments.iter().any(|argument| argument.contains(&*self.machine.pki.to_string_lossy())) {
            self.process.keys = keys_version(&self.machine.ca);
        }
        if self.component.scope == Scope::Node {
            self.process.namespace = self.node()?.namespace.clone();
        }
        // Without nodes no Pods compete for the CPU, and the user may lack the privilege to raise a priority. A
        // container's processes compete only with each other.
        self.process.niceness = match self.machine.role {
            Role::ControlPlane(_) if self.machine.nodes.is_empty() => {
                self.component.niceness - components::HIGH_PRIORITY
            }
            Role::ControlPlane(_) if self.machine.is_rootless => 0,
            Role::Worker(_) if self.component.scope != Scope::Node => 0,
            Role::Container(_) => 0,
            Role::ControlPlane(_) | Role::Worker(_) => self.component.niceness,
        };
        Ok(self.process)
    }

    pub(crate) fn control_plane(&self) -> anyhow::Result<&'a ControlPlane> {
        self.machine.control_plane().with_context(|| format!("{} runs only with the control plane", self.process.name))
    }

    pub(crate) fn node(&self) -> anyhow::Result<&'a Node> {
        self.machine.nodes.get(&self.n).with_context(|| format!("{} has no node", self.process.name))
    }

    pub(crate) fn flag(&mut self, name: &str, value: impl Display) {
        self.process.arguments.push(format!("--{name}={value}"));
    }

    pub(crate) fn path(&mut self, name: &str, value: impl AsRef<Path>) {
        self.flag(name, value.as_ref().display());
    }

    pub(crate) fn flags(&mut self, flags: &[impl ToString]) {
        self.process.arguments.extend(flags.iter().map(ToString::to_string));
    }

    /// Lets the process make requests to this machine's agent.
    pub(crate) fn agent_command(&mut self) {
        self.path("agent-command", service_binary(self.machine, "agent"));
        self.flag("agent-command", format!("--state-dir={}", self.machine.root.display()));
    }

    /// Runs another project's binary.
    pub(crate) fn run_installed(&mut self, name: &str) {
        self.process.binary = self.machine.installed.get(name).cloned().unwrap_or_else(|| name.into());
    }

    /// One of this process's ports.
    pub(crate) fn port(&self, name: &str) -> anyhow::Result<u16> {
        let default = self.component.ports.iter().find(|(port, _)| *port == name).map(|(_, default)| *default);
        let default = default.filter(|_| self.machine.control_plane().is_none());
        self.assigned_port(&self.component.port_name(name, self.n)).or_else(|error| default.ok_or(error))
    }

    /// A port of any process, by its full name.
    pub(crate) fn assigned_port(&self, name: &str) -> anyhow::Result<u16> {
        self.machine.ports.get(name).copied().with_context(|| format!("no port was chosen for {name}"))
    }

    /// Serves the health and metrics endpoints on the named port.
    pub(crate) fn health(&mut self, port: &str) -> anyhow::Result<ReadinessCheck> {
        let address = match self.machine.role {
            // The node may be in another network namespace.
            Role::ControlPlane(ref host) if self.component.scope == Scope::Node && host.has_bridge() => {
                self.node()?.address
            }
            Role::ControlPlane(_) | Role::Worker(_) => Ipv4Addr::LOCALHOST,
            Role::Container(_) => Ipv4Addr::UNSPECIFIED,
        };
        let port = self.port(port)?;
        self.flag("health-bind-address", format!("{address}:{port}"));
        Ok(ReadinessCheck::Http(address, port))
    }

    pub(crate) fn file(&mut self, path: PathBuf, text: String) -> PathBuf {
        self.plan.files.insert(path.clone(), text);
        path
    }

    pub(crate) fn pki_file(&self, name: &str) -> PathBuf {
        self.machine.pki.join(name)
    }

    pub(crate) fn ca(&mut self, flag: &str, ca: CaName) {
        self.path(flag, pki::ca_file(&self.machine.pki, ca));
    }

    /// The files of a certificate, which is issued if this machine has the CAs' keys.
    pub(crate) fn certificate(&mut self, identity: Identity) -> Pair {
        let pair = pki::pair(&self.machine.pki, &identity);
        if self.machine.control_plane().is_some() {
            self.plan.issue(identity);
        }
        pair
    }

    /// Passes a certificate and its key in these two flags.
    pub(crate) fn certificate_flags(&mut self, [cert_flag, key_flag]: [&str; 2], identity: Identity) {
        let Pair { cert, key } = self.certificate(identity);
        self.path(cert_flag, cert);
        self.path(key_flag, key);
    }

    /// Connects the process to the API server as `identity`.
    pub(crate) fn connect(&mut self, identity: Identity) -> anyhow::Result<()> {
        let kubeconfig = self.kubeconfig_path(&identity);
        let resources_endpoint = match &self.machine.role {
            Role::ControlPlane(control_plane) => {
                let is_on_node = self.component.scope == Scope::Node && control_plane.has_bridge();
                let host = if is_on_node { control_plane.bridge_address } else { Ipv4Addr::LOCALHOST };
                let (user, Pair { cert, key }) = (identity.common_name.clone(), self.certificate(identity));
                let text = Kubeconfig {
                    cluster: "trireme".to_owned(),
                    server: format!("https://{host}:{}", self.assigned_port("apiserver")?),
                    ca_pem: self.machine.ca.clone(),
                    user,
                    credentials: Credentials::Certificate { cert, key },
                };
                self.file(kubeconfig.clone(), text.to_string());
                Some(format!("https://{host}:{}", self.assigned_port("resources")?))
            }
            Role::Worker(worker) => {
                self.request_certificate(worker, identity)?;
                let through_balancer = || format!("https://127.0.0.1:{}", BALANCER_PORTS[1]);
                worker
                    .resources_endpoint
                    .clone()
                    .map(|url| if worker.has_balancer() { through_balancer() } else { url })
            }
            Role::Container(container) => container.resources_endpoint.clone(),
        };
        self.path("kubeconfig", kubeconfig);
        resources_endpoint.into_iter().for_each(|url| self.flag("resources-endpoint", url));
        Ok(())
    }

    fn kubeconfig_path(&self, identity: &Identity) -> PathBuf {
        self.pki_file(&format!("{}.kubeconfig", identity.file))
    }

    /// A joined node's kubelet renews the node's certificate, and the agent uses that to obtain the others.
    fn request_certificate(&mut self, worker: &Worker, identity: Identity) -> anyhow::Result<()> {
        let (node, path) = (self.node()?, self.kubeconfig_path(&identity));
        let node_identity = Identity::kubelet(&node.name);
        let file = match identity == node_identity {
            true => node.client_certificate(),
            false => {
                let (file, kubeconfig) =
                    (self.pki_file(&format!("{}.pem", identity.file)), self.kubeconfig_path(&node_identity));
                self.plan.requested.push(RequestedCertificate { identity, file: file.clone(), kubeconfig });
                file
            }
        };
        let ca = self.file(pki::ca_file(&self.machine.pki, CaName::Cluster), self.machine.ca.clone());
        let [ca, file] = [&ca, &file].map(|path| path.to_string_lossy());
        let balancer = worker.has_balancer().then(|| format!("https://127.0.0.1:{}", BALANCER_PORTS[0]));
        let server = balancer.as_ref().unwrap_or(&worker.server);
        let cluster =
            serde_json::json!({"server": server, "tls-server-name": SERVER_NAME, "certificate-authority": ca});
        let kubeconfig = serde_json::json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "trireme",
            "clusters": [{"name": "trireme", "cluster": cluster}],
            "users": [{"name": "trireme", "user": {"client-certificate": file, "client-key": file}}],
            "contexts": [{"name": "trireme", "context": {"cluster": "trireme", "user": "trireme"}}],
        });
        self.file(path, format!("{kubeconfig:#}\n"));
        Ok(())
    }
}
