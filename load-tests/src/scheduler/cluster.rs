//! The cluster of one run: Trireme's store and API server, nodes without kubelets, and either scheduler.

use std::path::Path;

use anyhow::Context as _;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use k8s_openapi::{List, api::core::v1::Pod};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::timeout;
use trireme_pki::{Identity, Pki};
use trireme_testkit::{poll, ports};

use super::{verify::Placement, workload};
use crate::harness::{
    client::Client,
    server::{Binaries, Process, Server},
};

const PODS: &str = "/api/v1/namespaces/default/pods";
/// The number of concurrent requests.
const CONCURRENCY: usize = 16;

/// The implementation of the scheduler, in the order of the table's columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Side {
    Trireme,
    Kubernetes,
}

/// A running API server with its nodes; killed when dropped.
pub(super) struct Cluster {
    client: Client,
    server: Server,
    resources_port: u16,
    pki: Pki,
    /// Dropped last.
    dir: TempDir,
}

/// A watch of the Events with the reason `Scheduled`.
pub(super) struct ScheduledWatch {
    events: Incoming,
    seen: usize,
}

// === impl Cluster ===

impl Cluster {
    pub(super) async fn start(nodes: usize) -> anyhow::Result<Self> {
        let (dir, resources_port, trireme) =
            (tempfile::tempdir()?, ports::reserve()?, trireme_testkit::trireme_binary()?);
        let pki = Pki::open(dir.path())?;
        let binaries = Binaries {
            store: trireme.with_file_name("trireme-store"),
            store_health: "/readyz",
            api: trireme.with_file_name("trireme-apiserver"),
            // No controller would remove the taint of a new node.
            api_flags: &["--disable-admission-plugins=TaintNodesByCondition"],
        };
        let server = Server::start_with(&binaries, &pki, &[format!("--resources-port={resources_port}")]).await?;
        let cluster = Self { client: server.connector.connect().await?, server, resources_port, pki, dir };
        let account = json!({"metadata": {"name": "default"}});
        cluster.create("/api/v1/namespaces/default/serviceaccounts", std::iter::once(account)).await?;
        cluster.create("/api/v1/nodes", (0..nodes).map(workload::node)).await?;
        Ok(cluster)
    }

    /// Starts Trireme's scheduler as `trireme up` does, or kube-scheduler without its client's rate limit.
    pub(super) fn start_scheduler(&self, side: Side, kube_scheduler: &Path) -> anyhow::Result<Process> {
        let kubeconfig = self.dir.path().join("scheduler.kubeconfig");
        self.server.write_kubeconfig(&kubeconfig, &self.pki, &Identity::scheduler())?;
        let mut flags = vec![format!("--kubeconfig={}", kubeconfig.display()), "--secure-port=0".to_owned()];
        let binary = match side {
            Side::Trireme => {
                flags.push(format!("--resources-endpoint=https://127.0.0.1:{}", self.resources_port));
                trireme_testkit::trireme_binary()?.with_file_name("trireme-scheduler")
            }
            Side::Kubernetes => {
                flags.extend(["--kube-api-qps=100000", "--kube-api-burst=100000"].map(str::to_owned));
                kube_scheduler.to_owned()
            }
        };
        Process::start(&binary, &flags, kubeconfig.with_extension("log"))
    }

    pub(super) async fn create_pods(&self, pods: impl Iterator<Item = Value>) -> anyhow::Result<()> {
        self.create(PODS, pods).await
    }

    async fn create(&self, path: &str, objects: impl Iterator<Item = Value>) -> anyhow::Result<()> {
        let post = |object: Value| self.client.send(Method::POST, path, object.to_string().into());
        stream::iter(objects).map(post).buffer_unordered(CONCURRENCY).try_collect().await
    }

    pub(super) async fn watch_scheduled(&self) -> anyhow::Result<ScheduledWatch> {
        let path = "/api/v1/namespaces/default/events?watch=true&fieldSelector=reason%3DScheduled";
        Ok(ScheduledWatch { events: self.client.open(Method::GET, path, Bytes::new()).await?, seen: 0 })
    }

    /// The Pods that are bound.
    pub(super) async fn placements(&self) -> anyhow::Result<Vec<Placement>> {
        let pods: List<Pod> = serde_json::from_str(&self.client.get(PODS).await?)?;
        let placement = |pod: &Pod| {
            let (pod, node) = (pod.metadata.name.as_ref()?, pod.spec.as_ref()?.node_name.as_ref()?);
            Some(Placement { pod: workload::number_from_name(pod)?, node: workload::number_from_name(node)? })
        };
        Ok(pods.items.iter().filter_map(placement).collect())
    }
}

// === impl ScheduledWatch ===

impl ScheduledWatch {
    /// Waits until this many Events have been recorded in total.
    pub(super) async fn wait_for(&mut self, total: usize) -> anyhow::Result<()> {
        while self.seen < total {
            let frame = timeout(poll::TIMEOUT, self.events.frame()).await.ok().flatten();
            let frame = frame.with_context(|| format!("only {} of {total} Pods were scheduled", self.seen))??;
            // A watch has one line per event.
            self.seen += frame.data_ref().map_or(0, |data| data.iter().filter(|byte| **byte == b'\n').count());
        }
        Ok(())
    }
}
