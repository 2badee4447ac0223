//! Black-box benchmarks that print tables. Each starts its own instance from the binaries in `$TRIREME_BIN` (`cargo
//! xtask bench` passes the release build). Results depend on the machine, so compare only those of one run.
//!
//! - `node` ([`startup`], [`memory`], [`pods`]): resource usage and latency of a single-node instance (root,
//!   containerd);
//! - `idle`, `pods` and `down` ([`single_node`]): the cost of an idle one-node cluster and the time to start 100 Pods,
//!   both compared with Kubernetes, and the time to stop a cluster;
//! - `tracing` ([`tracing`]): the overhead of recording traces;
//! - `workers` ([`workers`]): how throughput and memory scale with the number of controller workers;
//! - `backlog` ([`backlog`]): how much faster four workers drain the example's backlog under Compose (root);
//! - `recorder` ([`recorder`]): the recorder's overhead, and how its queries scale;
//! - `scan` ([`scan`]): how a scan by `trireme why` scales with the number of Pods;
//! - `secrets` ([`secrets`]): how MCP's calls and `trireme dump` scale with the number of Secrets (root);
//! - `api` ([`api`]): the API server compared with kube-apiserver;
//! - `scheduler` ([`scheduler`]): the scheduler compared with kube-scheduler;
//! - `store` ([`store`]): the store compared with etcd;
//! - `control-plane` ([`control_plane`]): how the whole control plane scales, compared with Kubernetes;
//! - `counts` ([`control_plane::counts`]): the instructions, allocations, system calls and context switches of a write;
//! - `overload` ([`control_plane::overload`]): a rollout on a control plane with a tenth of a core (root);
//! - `envtest` ([`envtest`]): the start and stop of envtest, compared with etcd and kube-apiserver;
//! - `test-clusters` ([`test_clusters`]): the start, the reset and the fork of a test server;
//! - `kind` ([`kind`]): the start and the idle memory of a kind cluster, compared with Kubernetes;
//! - `failover` ([`failover`]): how long a control plane of three machines is interrupted when it loses one;
//! - `proxy` ([`proxy`]): how the cost of an endpoint change scales with the number of Services.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command that prints")]

mod api;
mod backlog;
mod console;
mod control_plane;
mod cpu;
mod envtest;
mod failover;
mod harness;
mod kind;
#[path = "../../tests/e2e/lan.rs"]
#[allow(dead_code, reason = "the end-to-end tests use the rest")]
mod lan;
mod memory;
mod pods;
mod proxy;
mod recorder;
mod scan;
mod scheduler;
mod secrets;
mod single_node;
mod startup;
mod store;
mod test_clusters;
mod tracing;
#[path = "../../tests/e2e/traffic.rs"]
mod traffic;
mod training;
mod workers;

use std::path::Path;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use kube::{
    Client, Config,
    config::{KubeConfigOptions, Kubeconfig},
};
use trireme_testkit::{Cluster, Collector, Options};

// `lan` and `traffic` import these from the crate's root.
use self::failover::lan_support::{self as host, self as support};

/// The number of Pods, which are started one at a time.
const PODS: usize = 10;

/// Trireme's benchmarks.
#[derive(Parser)]
#[command(bin_name = "cargo xtask bench")]
struct Cli {
    #[command(subcommand)]
    benchmark: Benchmark,
}

#[derive(Subcommand)]
enum Benchmark {
    /// Startup time, idle memory and Pod latency of a single-node cluster.
    Node,
    /// CPU usage and disk writes of an idle one-node cluster, compared with Kubernetes.
    Idle(single_node::idle::Options),
    /// The time until 100 Pods are Ready, compared with direct CRI calls and with Kubernetes.
    Pods(single_node::pods::Options),
    /// The duration of `trireme down` with the example, and the Pods' own exit time.
    Down(single_node::down::Options),
    /// Requests per second with no, some and all traces sampled.
    Tracing {
        /// Number of rounds per sampling rate.
        #[arg(long, default_value_t = 24)]
        rounds: usize,
    },
    /// Throughput and memory with one to eight controller workers.
    Workers(workers::Options),
    /// The rates at which one and four workers drain the example's backlog under Compose, and the loss of a worker.
    Backlog,
    /// Write throughput with and without the recorder, and history queries as the database grows.
    Recorder(recorder::Options),
    /// The duration of `trireme why` for a namespace with 500 and with 5,000 Pods.
    Scan,
    /// MCP's calls and `trireme dump` with 1,000 and with 10,000 TLS Secrets, in at most 1 GiB of memory.
    Secrets,
    /// The web console's first screen with 1,000 and with 10,000 Pods, and its size.
    Console,
    /// Trireme's API server compared with kube-apiserver, each with its own store.
    Api(api::Options),
    /// Trireme's scheduler compared with kube-scheduler.
    Scheduler(scheduler::Options),
    /// Trireme's store compared with etcd.
    Store(store::Options),
    /// The cost of creating and deleting Pods as the cluster grows, compared with Kubernetes.
    ControlPlane(control_plane::Options),
    /// The rate at which Deployments from kubectl become Pods without a scheduler, compared with Kubernetes.
    Deployments(control_plane::deployments::Options),
    /// Instructions, allocations, system calls and context switches per operation. Needs valgrind and perf.
    Counts(control_plane::counts::Options),
    /// A rollout on a control plane that is starved of CPU time, compared with Kubernetes. Needs root.
    Overload(control_plane::overload::Options),
    /// The start and stop of controller-runtime's envtest, compared with etcd and kube-apiserver.
    Envtest(envtest::Options),
    /// The start, the reset and the fork of a test server, compared with a new etcd and kube-apiserver.
    TestClusters(test_clusters::Options),
    /// The start and the idle memory of a kind cluster, compared with Kubernetes in the same image.
    Kind(kind::Options),
    /// The gaps in writes, load balancing and DNS when one of three machines is lost.
    Failover(failover::Options),
    /// The cost of one endpoint change as the number of Services grows.
    Proxy(proxy::Options),
    /// The training load of `cargo xtask pgo`.
    #[command(hide = true)]
    Train,
}

fn main() -> anyhow::Result<()> {
    // Installing it a second time fails harmlessly.
    let _already_installed = trireme_service::tls::ring_provider().install_default();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    match Cli::parse().benchmark {
        Benchmark::Node => node(&runtime),
        Benchmark::Idle(options) => runtime.block_on(single_node::idle::measure(&options)),
        Benchmark::Pods(options) => runtime.block_on(single_node::pods::measure(&options)),
        Benchmark::Down(options) => runtime.block_on(single_node::down::measure(&options)),
        Benchmark::Tracing { rounds } => runtime.block_on(tracing::measure(rounds)),
        Benchmark::Workers(options) => runtime.block_on(workers::measure(&options)),
        Benchmark::Backlog => runtime.block_on(backlog::measure()),
        Benchmark::Recorder(options) => runtime.block_on(recorder::measure(&options)),
        Benchmark::Scan => scan::measure(),
        Benchmark::Secrets => secrets::measure(),
        Benchmark::Console => console::measure(),
        Benchmark::Api(options) => runtime.block_on(api::measure(&options)),
        Benchmark::Scheduler(options) => runtime.block_on(scheduler::measure(&options)),
        Benchmark::Store(options) => runtime.block_on(store::measure(&options)),
        Benchmark::ControlPlane(options) => runtime.block_on(control_plane::measure(&options)),
        Benchmark::Deployments(options) => runtime.block_on(control_plane::deployments::measure(&options)),
        Benchmark::Counts(options) => runtime.block_on(control_plane::counts::measure(&options)),
        Benchmark::Overload(options) => runtime.block_on(control_plane::overload::measure(&options)),
        Benchmark::Envtest(options) => envtest::measure(&options),
        Benchmark::TestClusters(options) => runtime.block_on(test_clusters::measure(&options)),
        Benchmark::Kind(options) => kind::measure(&options),
        Benchmark::Failover(options) => failover::measure(&options, &runtime),
        Benchmark::Proxy(options) => runtime.block_on(proxy::measure(&options)),
        Benchmark::Train => runtime.block_on(training::run()),
    }
}

fn node(runtime: &tokio::runtime::Runtime) -> anyhow::Result<()> {
    let cluster = startup::measure(runtime)?;
    memory::print_idle(&cluster)?;
    drop(cluster);

    let collector = Collector::start()?;
    let cluster = Cluster::up(Options::new(&format!("--otlp {}", collector.url())))?;
    runtime.block_on(pods::measure(&cluster, &collector))
}

/// A client with the administrator's credentials.
async fn client(cluster: &Cluster) -> anyhow::Result<Client> {
    connect(&cluster.kubeconfig()).await
}

async fn connect(kubeconfig: &Path) -> anyhow::Result<Client> {
    let kubeconfig = Kubeconfig::read_from(kubeconfig)?;
    let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    Client::try_from(config).context("client")
}
