//! A one-node Kubernetes cluster with upstream's default intervals and rate limits. Its components are plain processes,
//! so it does without the probes of kubeadm's static Pods.

use std::{
    fs,
    path::{Path, PathBuf},
};

use k8s_openapi::api::core::v1::Node;
use kube::{Api, Client};
use trireme_pki::{CaName, Identity, Pki};

use super::{
    Host, NODE,
    kubelet::{self, Masks},
};
use crate::harness::server::{Binaries, Process, Server, check_health};

const POD_CIDR_FLAG: &str = "--cluster-cidr=10.244.0.0/16";
/// kubeadm's configuration of CoreDNS, without forwarding.
const COREFILE: &str = ".:1053 {
    errors
    health :8080
    ready :8181
    kubernetes cluster.local in-addr.arpa ip6.arpa {
        kubeconfig KUBECONFIG
        pods insecure
        ttl 30
    }
    prometheus :9153
    cache 30
    reload
    loadbalance
}
";

/// The paths of upstream's binaries.
#[derive(Debug, clap::Args)]
pub(super) struct Upstream {
    /// Path of the etcd binary.
    #[arg(long, env = "ETCD")]
    etcd: PathBuf,
    /// Path of the kube-apiserver binary.
    #[arg(long, env = "KUBE_APISERVER")]
    kube_apiserver: PathBuf,
    /// Path of the kube-controller-manager binary.
    #[arg(long, env = "KUBE_CONTROLLER_MANAGER")]
    kube_controller_manager: PathBuf,
    /// Path of the kube-scheduler binary.
    #[arg(long, env = "KUBE_SCHEDULER")]
    kube_scheduler: PathBuf,
    /// Path of the kubelet binary.
    #[arg(long, env = "KUBELET")]
    kubelet: PathBuf,
    /// Path of the kube-proxy binary.
    #[arg(long, env = "KUBE_PROXY")]
    kube_proxy: PathBuf,
    /// Path of the CoreDNS binary.
    #[arg(long, env = "COREDNS")]
    coredns: PathBuf,
}

/// A running cluster. Its fields are dropped in this order, so the kubelet is gone before its Pods are removed.
pub(super) struct Kubernetes {
    components: Vec<(&'static str, Process)>,
    server: Server,
    _masks: Masks,
    pub(super) client: Client,
    pub(super) host: Host,
}

impl Kubernetes {
    /// Starts the cluster, and waits until every component is healthy and the node can run Pods.
    pub(super) async fn start(upstream: &Upstream) -> anyhow::Result<Self> {
        let host = Host::up()?;
        host.stop_services()?;
        let dir = host.baseline_dir();
        fs::create_dir_all(dir.join("pki"))?;
        let (pki, masks) = (Pki::open(&dir.join("pki"))?, Masks::mount(&dir)?);
        let server = Server::start(&Binaries::upstream(&upstream.etcd, &upstream.kube_apiserver), &pki).await?;
        let kubeconfig = |identity: Identity| {
            let path = dir.join(format!("{}.kubeconfig", identity.file));
            server.write_kubeconfig(&path, &pki, &identity).map(|()| path)
        };
        let start = |name: &'static str, binary: &Path, identity: Identity, flags: &[&str]| {
            let mut flags = Vec::from_iter(flags.iter().map(|flag| (*flag).to_owned()));
            flags.push(format!("--kubeconfig={}", kubeconfig(identity)?.display()));
            anyhow::Ok((name, Process::start(binary, &flags, dir.join(format!("{name}.log")))?))
        };
        let controller_flags = [
            "--secure-port=0",
            "--use-service-account-credentials=true",
            "--allocate-node-cidrs=true",
            POD_CIDR_FLAG,
            &format!("--root-ca-file={}", pki.ca_file(CaName::Cluster).display()),
            &format!("--service-account-private-key-file={}", pki.service_account_key().display()),
        ];
        let proxy_flags = [
            "--proxy-mode=nftables",
            POD_CIDR_FLAG,
            &format!("--hostname-override={NODE}"),
            // These keep it from changing the host's settings.
            "--conntrack-max-per-core=0",
            "--oom-score-adj=0",
        ];
        let admin = kubeconfig(Identity::user("admin", Some("system:masters")))?;
        let corefile = dir.join("Corefile");
        fs::write(&corefile, COREFILE.replace("KUBECONFIG", &format!("\"{}\"", admin.display())))?;

        let controllers = &upstream.kube_controller_manager;
        let controllers = start("kube-controller-manager", controllers, Identity::controllers(), &controller_flags)?;
        let scheduler = start("kube-scheduler", &upstream.kube_scheduler, Identity::scheduler(), &["--secure-port=0"])?;
        let kubelet = kubelet::start(&upstream.kubelet, &host, &pki, &kubeconfig(Identity::kubelet(NODE))?)?;
        let proxy = start("kube-proxy", &upstream.kube_proxy, Identity::proxy(), &proxy_flags)?;
        let dns = Process::start(&upstream.coredns, &[format!("-conf={}", corefile.display())], dir.join("dns.log"))?;

        let client = crate::connect(&admin).await?;
        let nodes = Api::<Node>::all(client.clone());
        let is_ready = || async { nodes.get(NODE).await.ok().filter(can_run_pods).map(drop) };
        kubelet.wait_until("the node is ready", is_ready).await?;
        proxy.1.wait_until("kube-proxy is healthy", || async { check_health(10_256, "/healthz").await.ok() }).await?;
        dns.wait_until("CoreDNS is ready", || async { check_health(8181, "/ready").await.ok() }).await?;
        let components = vec![controllers, scheduler, ("kubelet", kubelet), proxy, ("CoreDNS", dns)];
        Ok(Self { components, server, _masks: masks, client, host })
    }

    /// The name and the process ID of each component.
    pub(super) fn pids(&self) -> Vec<(String, i32)> {
        let servers = [("etcd", &self.server.store), ("kube-apiserver", &self.server.api)];
        let all = servers.into_iter().chain(self.components.iter().map(|(name, process)| (*name, process)));
        all.map(|(name, process)| (name.to_owned(), process.pid())).collect()
    }
}

/// Whether a node is Ready, and the controllers have removed its taints.
fn can_run_pods(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
        && node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).count() == 0
}
