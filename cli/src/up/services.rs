//! Builds the command lines of the control plane's processes from ports, files and names.

use std::{fs, net::Ipv4Addr, path::PathBuf};

use anyhow::Context as _;
use trireme_pki::{CaName, Identity, Pair, Pki};

use super::{database, ports::Ports, store_identity::StoreIdentity};
use crate::{
    bus,
    node::Containerd,
    process::{HIGH_PRIORITY, Process, ReadinessCheck},
    state::{LocalCluster, StateDir},
};

/// The inputs to the processes' arguments.
pub(crate) struct Plan<'a> {
    pub(crate) state: &'a StateDir,
    pub(crate) cluster: &'a LocalCluster,
    pub(crate) ports: &'a Ports,
    pub(crate) pki: &'a Pki,
    pub(super) store: &'a StoreIdentity,
    /// The directory of Trireme's binaries.
    pub(crate) binaries: PathBuf,
    pub(crate) otlp: Option<&'a str>,
    /// The user's options for the nodes' containerd.
    pub(crate) containerd: &'a Containerd,
    /// Whether the bus is running.
    pub(crate) has_nats: bool,
    /// Whether the recorder is running, and so receives audit events.
    pub(crate) has_recorder: bool,
}

const LOOPBACK: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// API server flags for the recorder, besides the audit files. Audit events are batched, so no request waits.
const RECORDER_FLAGS: [&str; 5] = [
    "--enable-change-feed",
    "--audit-webhook-mode=batch",
    "--audit-webhook-batch-max-wait=1s",
    "--audit-webhook-batch-throttle-enable=false",
    "--audit-webhook-initial-backoff=5s",
];

/// The name of a store port: `store`, `store-2`, … (clients), `store-peer`, …, `store-health`, ….
pub(crate) fn store_port_name(n: u8, role: &str) -> String {
    match (n, role) {
        (1, "") => "store".to_owned(),
        (1, role) => format!("store-{role}"),
        (n, "") => format!("store-{n}"),
        (n, role) => format!("store-{n}-{role}"),
    }
}

/// The name of a controller worker, and of its port: `controllers`, `controllers-2`, ….
pub(crate) fn worker_name(n: u8) -> String {
    if n == 1 { "controllers".to_owned() } else { format!("controllers-{n}") }
}

/// Every port that the control plane and the nodes need.
pub(crate) fn port_names(store_members: u8, workers: u8, nodes: impl Iterator<Item = u8>) -> Vec<String> {
    let mut names: Vec<String> =
        ["resources", "nats", "scheduler", "cloud-controller", "relay"].map(str::to_owned).into();
    for service in ["dns", "metrics-server", "recorder"] {
        names.extend([service.to_owned(), format!("{service}-health")]);
    }
    names.extend((1..=workers).map(worker_name));
    for n in 1..=store_members {
        names.extend(["", "peer", "health"].map(|role| store_port_name(n, role)));
    }
    for n in nodes {
        let ports = ["kubelet", "kubelet-health", "proxy", "network", "local-path", "containerd-stream"];
        names.extend(ports.map(|port| format!("{port}-{n}")));
    }
    names
}

impl Plan<'_> {
    /// A Trireme service, `trireme-<service>`, with the arguments that every service takes.
    pub(crate) fn process(
        &self,
        name: &str,
        service: &str,
        mut arguments: Vec<String>,
        ready: ReadinessCheck,
    ) -> Process {
        arguments.extend(self.common_flags());
        Process {
            name: name.to_owned(),
            binary: self.binaries.join(format!("trireme-{service}")),
            arguments,
            environment: Vec::new(),
            namespace: None,
            niceness: self.control_plane_niceness(),
            ready,
        }
    }

    /// Without nodes no Pods compete for the CPU, and `up` may lack the privilege to raise a priority.
    fn control_plane_niceness(&self) -> i8 {
        if self.cluster.nodes.is_empty() { 0 } else { HIGH_PRIORITY }
    }

    /// The flags that every service takes.
    pub(crate) fn common_flags(&self) -> Vec<String> {
        self.otlp.map(|otlp| format!("--otlp-endpoint={otlp}")).into_iter().collect()
    }

    /// `https://host:port` of the REST endpoint, as seen from this host or a node.
    pub(crate) fn server_url(&self, host: Ipv4Addr) -> anyhow::Result<String> {
        Ok(format!("https://{host}:{}", self.ports.get("apiserver")?))
    }

    /// `https://host:port` of the gRPC endpoint.
    pub(crate) fn grpc_url(&self, host: Ipv4Addr) -> anyhow::Result<String> {
        Ok(format!("https://{host}:{}", self.ports.get("resources")?))
    }

    pub(crate) fn nats(&self) -> anyhow::Result<Process> {
        let port = self.ports.get("nats")?;
        let members: Vec<String> = (1..=self.cluster.store_members).map(|n| format!("store-{n}")).collect();
        let text = bus::configuration(self.pki, &format!("127.0.0.1:{port}"), &members, &[])?;
        let file = self.state.pki_dir().join("nats.conf");
        fs::write(&file, text).with_context(|| file.display().to_string())?;
        Ok(Process {
            name: "nats".to_owned(),
            binary: crate::binaries::find("nats-server").unwrap_or_else(|| "nats-server".into()),
            arguments: vec![format!("--config={}", file.display())],
            environment: Vec::new(),
            namespace: None,
            niceness: self.control_plane_niceness(),
            ready: ReadinessCheck::Tcp(port),
        })
    }

    /// The flags that connect a client with this certificate to the bus, if there is one.
    fn bus_flags(&self, Pair { cert, key }: &Pair) -> anyhow::Result<Vec<String>> {
        if !self.has_nats {
            return Ok(Vec::new());
        }
        Ok(vec![
            format!("--nats-url=tls://127.0.0.1:{}", self.ports.get("nats")?),
            format!("--nats-ca-file={}", self.pki.ca_file(CaName::Store).display()),
            format!("--nats-cert-file={}", cert.display()),
            format!("--nats-key-file={}", key.display()),
        ])
    }

    pub(crate) fn store(&self, n: u8) -> anyhow::Result<Process> {
        let url = |port: u16| format!("https://127.0.0.1:{port}");
        let (client, peer) = (self.ports.get(&store_port_name(n, ""))?, self.ports.get(&store_port_name(n, "peer"))?);
        let health = self.ports.get(&store_port_name(n, "health"))?;
        let pair = self.pki.issue(&Identity::store_member(&format!("store-{n}"), &[]))?;
        let Pair { cert, key } = &pair;
        let ca = self.pki.ca_file(CaName::Store);
        let StoreIdentity { token, peer_urls, .. } = self.store;
        let members: Vec<_> = peer_urls.iter().zip(1..).map(|(url, member)| format!("store-{member}={url}")).collect();
        // Nothing dials a single member, so it can listen on a port other than the advertised one.
        let advertised = peer_urls.get(usize::from(n) - 1).context("store.json lacks a member")?;
        let mut arguments = vec![
            format!("--name=store-{n}"),
            format!("--data-dir={}", self.state.data_dir(&format!("store-{n}")).display()),
            format!("--listen-client-urls={}", url(client)),
            format!("--advertise-client-urls={}", url(client)),
            format!("--listen-peer-urls={}", url(peer)),
            format!("--initial-advertise-peer-urls={advertised}"),
            format!("--initial-cluster={}", members.join(",")),
            format!("--initial-cluster-token={token}"),
            format!("--cert-file={}", cert.display()),
            format!("--key-file={}", key.display()),
            format!("--trusted-ca-file={}", ca.display()),
            "--client-cert-auth=true".to_owned(),
            format!("--peer-cert-file={}", cert.display()),
            format!("--peer-key-file={}", key.display()),
            format!("--peer-trusted-ca-file={}", ca.display()),
            format!("--listen-metrics-urls=http://127.0.0.1:{health}"),
        ];
        arguments.extend(self.bus_flags(&pair)?);
        Ok(self.process(&format!("store-{n}"), "store", arguments, ReadinessCheck::Http(LOOPBACK, health)))
    }

    pub(crate) fn apiserver(&self) -> anyhow::Result<Process> {
        let port = self.ports.get("apiserver")?;
        let issue = |identity: &Identity| self.pki.issue(identity);
        let serving = issue(&apiserver_identity(self.cluster))?;
        let store = issue(&Identity::apiserver_store_client())?;
        let kubelet = issue(&Identity::apiserver_kubelet_client())?;
        let front_proxy = issue(&Identity::front_proxy_client())?;
        let cluster_ca = self.pki.ca_file(CaName::Cluster);
        let stores = (1..=self.cluster.store_members)
            .map(|n| Ok(format!("https://127.0.0.1:{}", self.ports.get(&store_port_name(n, ""))?)))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let mut arguments = vec![
            format!("--etcd-servers={}", stores.join(",")),
            format!("--etcd-cafile={}", self.pki.ca_file(CaName::Store).display()),
            format!("--etcd-certfile={}", store.cert.display()),
            format!("--etcd-keyfile={}", store.key.display()),
            "--bind-address=0.0.0.0".to_owned(),
            format!("--secure-port={port}"),
            format!("--resources-port={}", self.ports.get("resources")?),
            format!("--advertise-address={}", self.cluster.host_address()),
            format!("--tls-cert-file={}", serving.cert.display()),
            format!("--tls-private-key-file={}", serving.key.display()),
            format!("--client-ca-file={}", cluster_ca.display()),
            format!("--token-auth-file={}", self.pki.token_file().display()),
            format!("--service-account-key-file={}", self.pki.service_account_public_key().display()),
            format!("--service-account-signing-key-file={}", self.pki.service_account_key().display()),
            "--service-account-issuer=https://kubernetes.default.svc.cluster.local".to_owned(),
            "--service-cluster-ip-range=10.96.0.0/16".to_owned(),
            "--authorization-mode=Node,RBAC".to_owned(),
            "--enable-bootstrap-token-auth".to_owned(),
            "--kubelet-preferred-address-types=InternalIP,Hostname".to_owned(),
            format!("--kubelet-client-certificate={}", kubelet.cert.display()),
            format!("--kubelet-client-key={}", kubelet.key.display()),
            format!("--kubelet-certificate-authority={}", cluster_ca.display()),
            format!("--requestheader-client-ca-file={}", self.pki.ca_file(CaName::FrontProxy).display()),
            format!("--proxy-client-cert-file={}", front_proxy.cert.display()),
            format!("--proxy-client-key-file={}", front_proxy.key.display()),
            "--requestheader-allowed-names=front-proxy-client".to_owned(),
            "--requestheader-username-headers=X-Remote-User".to_owned(),
            "--requestheader-uid-headers=X-Remote-Uid".to_owned(),
            "--requestheader-group-headers=X-Remote-Group".to_owned(),
            "--requestheader-extra-headers-prefix=X-Remote-Extra-".to_owned(),
            format!("--encryption-provider-config={}", self.pki.encryption_config().display()),
        ];
        arguments.extend(self.bus_flags(&store)?);
        if self.has_recorder {
            let recorder = self.ports.get("recorder")?;
            arguments.extend(crate::pki::audit::configure(self.pki, &self.state.pki_dir(), "127.0.0.1", recorder)?);
            arguments.extend(RECORDER_FLAGS.map(str::to_owned));
        }
        Ok(self.process("apiserver", "apiserver", arguments, ReadinessCheck::Https(port, cluster_ca)))
    }

    pub(crate) fn controllers(&self, n: u8) -> anyhow::Result<Process> {
        let name = worker_name(n);
        let port = self.ports.get(&name)?;
        let mut arguments = self.client_flags(&Identity::controllers(), LOOPBACK)?;
        arguments.extend([
            "--use-service-account-credentials=true".to_owned(),
            "--allocate-node-cidrs=true".to_owned(),
            "--cluster-cidr=10.244.0.0/16".to_owned(),
            "--node-monitor-grace-period=40s".to_owned(),
            format!("--root-ca-file={}", self.pki.ca_file(CaName::Cluster).display()),
            format!("--service-account-private-key-file={}", self.pki.service_account_key().display()),
            format!("--cluster-signing-cert-file={}", self.pki.ca_file(CaName::Cluster).display()),
            format!("--cluster-signing-key-file={}", self.pki.ca_key_file(CaName::Cluster).display()),
            format!("--health-bind-address=127.0.0.1:{port}"),
        ]);
        Ok(self.process(&name, "controllers", arguments, ReadinessCheck::Http(LOOPBACK, port)))
    }

    pub(crate) fn scheduler(&self) -> anyhow::Result<Process> {
        let port = self.ports.get("scheduler")?;
        let mut arguments = self.client_flags(&Identity::scheduler(), LOOPBACK)?;
        arguments.push(format!("--health-bind-address=127.0.0.1:{port}"));
        Ok(self.process("scheduler", "scheduler", arguments, ReadinessCheck::Http(LOOPBACK, port)))
    }

    /// Runs with the control plane, at the address at which Pods reach this host.
    pub(crate) fn dns(&self) -> anyhow::Result<Process> {
        let health = self.ports.get("dns-health")?;
        let mut arguments = self.client_flags(&Identity::dns(), LOOPBACK)?;
        arguments.extend([
            // Not the hostname, which may change.
            "--hostname-override=host".to_owned(),
            format!("--bind-address={}", self.cluster.host_address()),
            format!("--port={}", self.ports.get("dns")?),
            "--cluster-dns=10.96.0.10".to_owned(),
            "--cluster-domain=cluster.local".to_owned(),
            format!("--health-bind-address=127.0.0.1:{health}"),
        ]);
        Ok(self.process("dns", "dns", arguments, ReadinessCheck::Http(LOOPBACK, health)))
    }

    /// Listens on the bridge, because an EndpointSlice cannot hold a loopback address.
    pub(crate) fn metrics_server(&self) -> anyhow::Result<Process> {
        let health = self.ports.get("metrics-server-health")?;
        let identity = Identity::metrics_server();
        let (client, serving) = (self.pki.issue(&identity)?, self.pki.issue(&Identity::metrics_server_serving())?);
        let cluster_ca = self.pki.ca_file(CaName::Cluster);
        let mut arguments = self.client_flags(&identity, LOOPBACK)?;
        arguments.extend([
            format!("--bind-address={}", self.cluster.host_address()),
            format!("--secure-port={}", self.ports.get("metrics-server")?),
            format!("--tls-cert-file={}", serving.cert.display()),
            format!("--tls-private-key-file={}", serving.key.display()),
            format!("--tls-ca-file={}", cluster_ca.display()),
            format!("--kubelet-certificate-authority={}", cluster_ca.display()),
            format!("--kubelet-client-certificate={}", client.cert.display()),
            format!("--kubelet-client-key={}", client.key.display()),
            format!("--requestheader-client-ca-file={}", self.pki.ca_file(CaName::FrontProxy).display()),
            "--requestheader-allowed-names=front-proxy-client".to_owned(),
            format!("--health-bind-address=127.0.0.1:{health}"),
        ]);
        Ok(self.process("metrics-server", "metrics-server", arguments, ReadinessCheck::Http(LOOPBACK, health)))
    }

    /// Listens on loopback, where only the API server needs it, so that it also runs without nodes.
    pub(crate) fn recorder(&self) -> anyhow::Result<Process> {
        let health = self.ports.get("recorder-health")?;
        let serving = self.pki.issue(&Identity::recorder_serving(&[LOOPBACK.to_string()]))?;
        let mut arguments = self.client_flags(&Identity::recorder(), LOOPBACK)?;
        arguments.extend(database::flags(self.state, "recorder")?);
        arguments.extend([
            format!("--bind-address={LOOPBACK}"),
            format!("--secure-port={}", self.ports.get("recorder")?),
            format!("--tls-cert-file={}", serving.cert.display()),
            format!("--tls-private-key-file={}", serving.key.display()),
            format!("--tls-ca-file={}", self.pki.ca_file(CaName::Cluster).display()),
            format!("--requestheader-client-ca-file={}", self.pki.ca_file(CaName::FrontProxy).display()),
            "--requestheader-allowed-names=front-proxy-client".to_owned(),
            format!("--health-bind-address=127.0.0.1:{health}"),
        ]);
        let mut recorder = self.process("recorder", "recorder", arguments, ReadinessCheck::Http(LOOPBACK, health));
        // It catches up after a burst of writes, so it leaves the CPU to the API server during one.
        recorder.niceness += 5;
        Ok(recorder)
    }

    /// The flags that connect a component to the API server at `host`: its kubeconfig and the gRPC endpoint.
    pub(crate) fn client_flags(&self, identity: &Identity, host: Ipv4Addr) -> anyhow::Result<Vec<String>> {
        let kubeconfig =
            crate::pki::issue_component(self.pki, &self.state.pki_dir(), &self.server_url(host)?, identity)?;
        Ok(vec![
            format!("--kubeconfig={}", kubeconfig.display()),
            format!("--resources-endpoint={}", self.grpc_url(host)?),
        ])
    }
}

/// The API server's identity, with every address at which this host and the nodes reach it.
pub(crate) fn apiserver_identity(cluster: &LocalCluster) -> Identity {
    Identity::apiserver(&[cluster.host_address().to_string()], "10.96.0.1", "cluster.local")
}
