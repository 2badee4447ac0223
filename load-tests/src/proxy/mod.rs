//! The cost of one endpoint change as the number of Services grows, for Trireme's proxy and for kube-proxy.
//!
//! The benchmark, Trireme's store and API server, and each proxy in turn run in a network namespace of their own.

mod node;
mod process;
mod services;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::ensure;
use trireme_pki::{Identity, Pki};

use crate::{
    harness::{
        client::Client,
        server::{Binaries, Server},
        table::median,
    },
    memory::Memory,
};
use node::{Endpoints, NftMonitor};
use process::{KUBE_PROXY_FLAGS, Proxy};
use services::{CHANGES, PORT, Service};

const CLIENTS: usize = 8;
/// Keeps one change from being merged with the next.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);

/// Options of the proxy benchmark.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Numbers of Services, in ascending order.
    #[arg(long, value_delimiter = ',', default_values_t = [1000, 10_000], value_parser = clap::value_parser!(u16).range(1..=60_000))]
    services: Vec<u16>,
    /// Number of changes of each kind.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..))]
    changes: u16,
    /// Path of the kube-proxy binary to compare with.
    #[arg(long, env = "KUBE_PROXY")]
    kube_proxy: PathBuf,
}

/// The API server and the endpoints, which both proxies use.
struct Bench {
    clients: Vec<Client>,
    endpoints: Endpoints,
    changes: u16,
}

pub(crate) async fn measure(options: &Options) -> anyhow::Result<()> {
    ensure!(options.services.is_sorted(), "--services must be in ascending order");
    ensure!(options.services.iter().all(|size| *size >= options.changes), "--changes must not exceed --services");
    let options = options.clone();
    tokio::task::spawn_blocking(|| node::create()?.block_on(async move || compare(&options).await)).await?
}

/// Runs on a thread in the namespace, which its sockets and processes inherit.
async fn compare(options: &Options) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let pki = Pki::open(dir.path())?;
    let trireme = Binaries::current()?;
    let server = Server::start(&trireme, &pki).await?;
    let kubeconfig = dir.path().join("kubeconfig");
    server.write_kubeconfig(&kubeconfig, &pki, &Identity::user("proxy", Some("system:masters")))?;
    let (clients, endpoints) = (server.clients(CLIENTS).await?, Endpoints::listen().await?);
    let bench = Bench { clients, endpoints, changes: options.changes };
    services::create_node(&bench.clients[0]).await?;

    let proxies = [
        ("Trireme", &trireme.api.with_file_name("trireme-proxy"), &[][..]),
        ("kube-proxy", &options.kube_proxy, KUBE_PROXY_FLAGS),
    ];
    println!("| | Services | endpoints | CPU per change, ms | programming latency, ms | memory, MiB |");
    println!("|---|---|---|---|---|---|");
    let mut created = 0;
    for &size in &options.services {
        services::create(&bench.clients, std::mem::replace(&mut created, size)..size).await?;
        for (name, binary, flags) in proxies {
            let proxy = Proxy::start(binary, flags, &kubeconfig)?;
            bench.wait_for_endpoint(&proxy, Service(size - 1), Some(0)).await?;
            for (change, endpoints) in CHANGES {
                let (cpu, latency) = bench.change_endpoints(&proxy, size, endpoints).await?;
                let memory = Memory::of(proxy.0.pid())?.resident;
                println!("| {name} | {size} | {change} | {cpu:.1} | {latency:.1} | {memory:.0} |");
            }
        }
    }
    Ok(())
}

impl Bench {
    /// Changes some Services, one at a time. Returns the proxy's mean CPU time and the median latency, in ms.
    async fn change_endpoints(&self, proxy: &Proxy, size: u16, endpoints: &[u8]) -> anyhow::Result<(f64, f64)> {
        let before = proxy.settled_cpu_seconds().await?;
        let mut latencies = Vec::new();
        for service in (0..self.changes).map(|number| Service(number * (size / self.changes))) {
            let (transactions, started) = (NftMonitor::subscribe()?, Instant::now());
            let committed = async { transactions.wait_for_commit().await.map(|()| started.elapsed()) };
            let ((), latency) = tokio::try_join!(service.set_endpoints(&self.clients[0], endpoints), committed)?;
            latencies.push(latency.as_secs_f64() * 1e3);
            tokio::time::sleep(CHANGE_INTERVAL).await;
            self.wait_for_endpoint(proxy, service, endpoints.last().copied()).await?;
        }
        let cpu = (proxy.settled_cpu_seconds().await? - before) * 1e3 / f64::from(self.changes);
        Ok((cpu, median(&latencies)))
    }

    /// Connects to a Service until this endpoint gets the connection, or none does.
    async fn wait_for_endpoint(&self, proxy: &Proxy, service: Service, endpoint: Option<u8>) -> anyhow::Result<()> {
        let reaches = || async {
            let reached = self.endpoints.reached_by((service.cluster_ip(), PORT)).await;
            (reached == endpoint.map(|endpoint| service.endpoint_ip(endpoint).into())).then_some(())
        };
        proxy.0.wait_until("a connection reaches the endpoint", reaches).await
    }
}
