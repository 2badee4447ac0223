//! Compares Trireme's API server with kube-apiserver, each on its own store, on the same machine in the same run.
//!
//! Both pairs stay running and are measured one after the other, in an order that alternates between rounds.
//! Client-side results (requests per second, milliseconds until the last of many watchers has an event) are reported
//! with the CPU time of the API server and store. The load generator shares the CPUs and may limit the former, but
//! never the latter.
//!
//! All traffic is on loopback, with at most eight concurrent requests, 5,501 Pods and 500 custom resources plus those
//! that a trial adds, and `--watchers` watchers.

mod loads;
pub(crate) mod objects;
mod watchers;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use http::Method;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use trireme_pki::Pki;

use crate::{
    cpu,
    harness::{
        client::{Client, Connector},
        machine::{CpuSnapshot, Machine},
        server::{Binaries, Server},
        table::{Table, median},
    },
    memory::Memory,
};
use loads::{LOADS, Load, WATCHED_LIST, WATCHED_POD};
use watchers::Watchers;

/// How many times both are started, each time on an empty store.
const STARTS: usize = 5;
/// The number of clients per load.
const CLIENTS: usize = 8;
/// The number of events that each watcher receives per trial.
const EVENTS_PER_TRIAL: usize = 10;
/// Lets a trial's background work finish, so that its CPU time is not attributed to the next trial.
const COOLDOWN: Duration = Duration::from_millis(500);
/// The idle time before memory is measured. A garbage-collected runtime releases memory late.
const IDLE_TIME: Duration = Duration::from_secs(30);

/// Options of the API server benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Number of rounds per server.
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// Run only the loads whose names contain one of these texts, and skip memory and watches.
    #[arg(long, value_name = "TEXTS", value_delimiter = ',')]
    only: Option<Vec<String>>,
    /// Number of watchers of one Pod.
    #[arg(long, default_value_t = 5000)]
    watchers: usize,
    /// Number of rounds with watchers.
    #[arg(long, default_value_t = 3)]
    watcher_rounds: usize,
    /// Compare with the build of Trireme in this directory instead of Kubernetes.
    #[arg(long, value_name = "DIR")]
    baseline: Option<PathBuf>,
    /// Path of the etcd binary to compare with.
    #[arg(long, env = "ETCD")]
    etcd: Option<PathBuf>,
    /// Path of the kube-apiserver binary to compare with.
    #[arg(long, env = "KUBE_APISERVER")]
    kube_apiserver: Option<PathBuf>,
}

/// One of the two servers, with its clients.
struct Side {
    server: Server,
    clients: Vec<Client>,
}

/// Both servers and their results. The first is Trireme's.
struct Comparison {
    sides: [Side; 2],
    table: Table,
    machine: Machine,
}

/// Prints the machine's load and the results table.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<()> {
    let baseline = match options {
        Options { baseline: Some(directory), .. } => {
            println!("The upstream column is the build in {}.", directory.display());
            Binaries::trireme(directory)
        }
        Options { etcd: Some(etcd), kube_apiserver: Some(api), .. } => Binaries::upstream(etcd, api),
        _ => bail!("specify --baseline, or both --etcd and --kube-apiserver"),
    };
    // Each watcher is a connection.
    let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit)?;
    let only = options.only.as_deref().unwrap_or_default();
    for text in only {
        ensure!(LOADS.iter().any(|load| load.name.contains(text)), "--only: no load's name contains {text:?}");
    }
    let is_selected = |load: &&Load| only.is_empty() || only.iter().any(|text| load.name.contains(text));
    let loads: Vec<&Load> = LOADS.iter().filter(is_selected).collect();
    let machine = Machine::sample().await?;
    let dir = tempfile::tempdir()?;
    let pki = Pki::open(dir.path())?;
    let mut comparison = Comparison::start(&[Binaries::current()?, baseline], &pki, machine).await?;
    if options.only.is_none() {
        tokio::time::sleep(IDLE_TIME).await;
        comparison.record_memory("idle", resident)?;
    }
    for side in &comparison.sides {
        loads::seed(&side.clients).await?;
    }
    // This round only warms up.
    comparison.round(&loads, 0, false).await?;
    for round in 1..=options.rounds {
        comparison.round(&loads, round, true).await?;
    }
    if options.only.is_none() {
        tokio::time::sleep(IDLE_TIME).await;
        comparison.record_memory("with 5,501 Pods", resident)?;
        comparison.record_memory("at peak", Memory::peak)?;
        for round in 0..options.watcher_rounds {
            for side in order(round) {
                comparison.measure_watch(side, options.watchers).await?;
            }
        }
    }
    println!("{}\n\n{}", comparison.machine.description()?, comparison.table);
    Ok(())
}

/// Sends every load once, and then watches, reads and updates a Pod as client-go does. See [`crate::training`].
pub(crate) async fn train(connector: &Connector) -> anyhow::Result<()> {
    const WATCHERS: usize = 20;
    const UPDATES: usize = 500;
    let clients = try_join_all((0..CLIENTS).map(|_| connector.connect())).await?;
    let client = &clients[0];
    loads::seed(&clients).await?;
    for load in &LOADS {
        load.run(&clients, 0).await?;
        load.clear(client).await?;
    }
    let _watchers = Watchers::start_all(connector, WATCHED_LIST, WATCHERS).await?;
    for update in 1..=UPDATES {
        client.send(Method::PATCH, WATCHED_POD, objects::merge_patch(update)).await?;
        client.send_protobuf(Method::GET, WATCHED_LIST, Bytes::new()).await?;
        let pod = client.send_protobuf(Method::GET, WATCHED_POD, Bytes::new()).await?;
        client.send_protobuf(Method::PUT, WATCHED_POD, pod).await?;
    }
    Ok(())
}

fn resident(pid: i32) -> anyhow::Result<f64> {
    Ok(Memory::of(pid)?.resident)
}

/// The order of the sides in a round.
fn order(round: usize) -> [usize; 2] {
    if round.is_multiple_of(2) { [0, 1] } else { [1, 0] }
}

impl Comparison {
    /// Starts both servers several times, and leaves the last pair running.
    async fn start(binaries: &[Binaries; 2], pki: &Pki, machine: Machine) -> anyhow::Result<Self> {
        let mut table = Table::default();
        let mut started = [None, None];
        for round in 0..STARTS {
            started = [None, None];
            for side in order(round) {
                let server = Server::start(&binaries[side], pki).await?;
                table.record("startup time, s", side, server.startup_time.as_secs_f64());
                started[side] = Some(Side { clients: server.clients(CLIENTS).await?, server });
            }
        }
        let [Some(trireme_side), Some(upstream_side)] = started else { bail!("no server was started") };
        Ok(Self { sides: [trireme_side, upstream_side], table, machine })
    }

    /// The process IDs of both sides.
    fn pids(&self) -> Vec<i32> {
        self.sides.iter().flat_map(|side| side.server.pids()).collect()
    }

    /// Runs each load once on each side.
    async fn round(&mut self, loads: &[&Load], round: usize, is_measured: bool) -> anyhow::Result<()> {
        for load in loads {
            for side in order(round) {
                let pids = self.pids();
                let Side { server, clients } = &self.sides[side];
                let (started, before) = (CpuSnapshot::now(&pids)?, cpu::process_seconds(&server.pids())?);
                let (completed, seconds) = load.run(clients, round).await?;
                tokio::time::sleep(COOLDOWN).await;
                let cpu_seconds = cpu::process_seconds(&server.pids())? - before;
                if is_measured {
                    self.machine.record(&started, &pids)?;
                    self.table.record(&format!("{}, requests/s", load.name), side, completed / seconds);
                    self.table.record(&format!("{}, CPU ms/request", load.name), side, cpu_seconds * 1e3 / completed);
                }
                load.clear(clients.first().context("no client")?).await?;
            }
        }
        Ok(())
    }

    /// Sends events one at a time to this many watchers of one side.
    async fn measure_watch(&mut self, side: usize, watchers: usize) -> anyhow::Result<()> {
        let pids = self.pids();
        let server = &self.sides[side].server;
        // The load clients have been idle for a long time, so the server may have closed their connections.
        let client = server.connector.connect().await?;
        let watcher_set = Watchers::start_all(&server.connector, WATCHED_LIST, watchers).await?;
        // The initial event for the existing Pod.
        watcher_set.wait_for_events(1).await?;
        tokio::time::sleep(COOLDOWN).await;
        let (started, before) = (CpuSnapshot::now(&pids)?, cpu::process_seconds(&server.pids())?);
        let mut latencies = Vec::with_capacity(EVENTS_PER_TRIAL);
        for event in 1..=EVENTS_PER_TRIAL {
            let started = Instant::now();
            let patch = client.send(Method::PATCH, WATCHED_POD, objects::merge_patch(event));
            tokio::try_join!(patch, watcher_set.wait_for_events(event + 1))?;
            latencies.push(started.elapsed().as_secs_f64() * 1e3);
            tokio::time::sleep(COOLDOWN).await;
        }
        let cpu_seconds = cpu::process_seconds(&server.pids())? - before;
        self.machine.record(&started, &pids)?;
        let label = format!("event to {watchers} watchers");
        self.table.record(&format!("{label}, fan-out latency, ms"), side, median(&latencies));
        self.table.record(&format!("{label}, CPU ms/event"), side, cpu_seconds * 1e3 / EVENTS_PER_TRIAL as f64);
        let resident_mib = Memory::of(server.api.pid())?.resident;
        self.table.record(&format!("API server memory with {watchers} watchers, MiB"), side, resident_mib);
        drop(watcher_set);
        // The cost of closing this many connections must not be attributed to the next trial.
        tokio::time::sleep(COOLDOWN).await;
        Ok(())
    }

    /// Records the API servers' memory usage.
    fn record_memory(&mut self, label: &str, mib: impl Fn(i32) -> anyhow::Result<f64>) -> anyhow::Result<()> {
        for (number, side) in self.sides.iter().enumerate() {
            let mib = mib(side.server.api.pid())?;
            self.table.record(&format!("API server memory {label}, MiB"), number, mib);
        }
        Ok(())
    }
}
