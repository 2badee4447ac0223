//! Compares Trireme's API server with kube-apiserver, each on its own store, on the same machine in the same run.
//!
//! Both pairs stay running and take turns, and the order alternates between rounds. Client-side results (requests per
//! second, milliseconds until the last of many watchers has an event) are reported with the CPU time of the API server
//! and store. The load generator shares the CPUs and may limit the former, but never the latter.
//!
//! All traffic is on loopback, with at most eight concurrent requests, 5,501 Pods plus those that a turn adds, and
//! `--watchers` watchers.

mod audience;
mod client;
mod loads;
mod machine;
mod server;
mod table;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use http::Method;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use trireme_pki::Pki;

use crate::{memory::Memory, processor};
use audience::Audience;
use client::Client;
use loads::{AROUND_WATCHED, LOADS, WATCHED};
use machine::{Machine, Moment};
use server::{Programs, Server};
use table::{Table, median};

/// How many times both are started, each time on an empty store.
const STARTS: usize = 5;
/// The number of clients per load.
const CLIENTS: usize = 8;
/// The number of events that each watcher receives per turn.
const EVENTS: usize = 10;
/// Lets a turn's background work finish, so that its CPU time does not count for the next turn.
const AFTERMATH: Duration = Duration::from_millis(500);
/// The idle time before memory is measured. A garbage-collected runtime releases memory late.
const IDLE: Duration = Duration::from_secs(30);

/// How much is measured.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// How often each has its turn.
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// Watchers of one Pod.
    #[arg(long, default_value_t = 5000)]
    watchers: usize,
    /// Rounds with watchers.
    #[arg(long, default_value_t = 3)]
    watcher_rounds: usize,
    /// The etcd to measure against.
    #[arg(long, env = "ETCD")]
    etcd: PathBuf,
    /// The kube-apiserver to measure against.
    #[arg(long, env = "KUBE_APISERVER")]
    kube_apiserver: PathBuf,
}

/// One of the two servers, with its clients.
struct Side {
    server: Server,
    clients: Vec<Client>,
}

/// Both servers and their results. The first is Trireme's.
struct Contest {
    sides: [Side; 2],
    table: Table,
    machine: Machine,
}

/// Prints the machine's load and the results table.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<()> {
    // Each watcher is a connection.
    let (_, files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files, files)?;
    let machine = Machine::look().await?;
    let folder = tempfile::tempdir()?;
    let pki = Pki::open(folder.path())?;
    let mut contest = Contest::begin(&programs(options)?, &pki, machine).await?;
    tokio::time::sleep(IDLE).await;
    contest.memory("idle", resident)?;
    for side in &contest.sides {
        loads::stock(&side.clients).await?;
    }
    // This round only warms up.
    contest.round(0, false).await?;
    for round in 1..=options.rounds {
        contest.round(round, true).await?;
    }
    tokio::time::sleep(IDLE).await;
    contest.memory("with 5,501 Pods", resident)?;
    contest.memory("at most", Memory::peak)?;
    for round in 0..options.watcher_rounds {
        for side in order(round) {
            contest.events(side, options.watchers).await?;
        }
    }
    println!("{}\n\n{}", contest.machine.told()?, contest.table);
    Ok(())
}

/// The binaries of both sides.
fn programs(options: &Options) -> anyhow::Result<[Programs; 2]> {
    let trireme = trireme_testkit::program()?;
    let ours = Programs {
        store: trireme.with_file_name("trireme-store"),
        store_health: "/readyz",
        api: trireme.with_file_name("trireme-apiserver"),
        // The OS picks a free port.
        own: &["--resources-port=0"],
    };
    let theirs = Programs {
        store: options.etcd.clone(),
        store_health: "/health",
        api: options.kube_apiserver.clone(),
        own: &[],
    };
    Ok([ours, theirs])
}

fn resident(pid: i32) -> anyhow::Result<f64> {
    Ok(Memory::of(pid)?.resident)
}

/// The order of the sides in a round.
fn order(round: usize) -> [usize; 2] {
    if round.is_multiple_of(2) { [0, 1] } else { [1, 0] }
}

impl Contest {
    /// Starts both several times, and keeps the last ones.
    async fn begin(programs: &[Programs; 2], pki: &Pki, machine: Machine) -> anyhow::Result<Self> {
        let mut table = Table::default();
        let mut started = [None, None];
        for round in 0..STARTS {
            started = [None, None];
            for side in order(round) {
                let server = Server::start(&programs[side], pki).await?;
                table.note("start to ready, seconds", side, server.readied.as_secs_f64());
                started[side] = Some(Side { clients: server.clients(CLIENTS).await?, server });
            }
        }
        let [Some(ours), Some(theirs)] = started else { bail!("nothing was started") };
        Ok(Self { sides: [ours, theirs], table, machine })
    }

    /// The process IDs of both sides.
    fn pids(&self) -> Vec<i32> {
        self.sides.iter().flat_map(|side| side.server.pids()).collect()
    }

    /// Runs every load once on each side.
    async fn round(&mut self, round: usize, counts: bool) -> anyhow::Result<()> {
        for load in &LOADS {
            for side in order(round) {
                let own = self.pids();
                let Side { server, clients } = &self.sides[side];
                let (begun, before) = (Moment::now(&own)?, processor::used(&server.pids())?);
                let (answered, seconds) = load.run(clients, round).await?;
                tokio::time::sleep(AFTERMATH).await;
                let used = processor::used(&server.pids())? - before;
                if counts {
                    self.machine.note(&begun, &own)?;
                    self.table.note(&format!("{}, a second", load.name), side, answered / seconds);
                    self.table.note(&format!("{}, processor ms", load.name), side, used * 1e3 / answered);
                }
                loads::clear(clients.first().context("no client")?).await?;
            }
        }
        Ok(())
    }

    /// Sends events one at a time to this many watchers of one side.
    async fn events(&mut self, side: usize, watchers: usize) -> anyhow::Result<()> {
        let own = self.pids();
        let server = &self.sides[side].server;
        // The load clients have been idle for a long time, so the server may have closed their connections.
        let client = server.access.connect().await?;
        let audience = Audience::gather(&server.access, AROUND_WATCHED, watchers).await?;
        // The initial event for the existing Pod.
        audience.has_heard(1).await?;
        tokio::time::sleep(AFTERMATH).await;
        let (begun, before) = (Moment::now(&own)?, processor::used(&server.pids())?);
        let mut took = Vec::with_capacity(EVENTS);
        for event in 1..=EVENTS {
            let begun = Instant::now();
            let change = client.ask(Method::PATCH, WATCHED, loads::change(event));
            tokio::try_join!(change, audience.has_heard(event + 1))?;
            took.push(begun.elapsed().as_secs_f64() * 1e3);
            tokio::time::sleep(AFTERMATH).await;
        }
        let used = processor::used(&server.pids())? - before;
        self.machine.note(&begun, &own)?;
        let what = format!("event to {watchers} watchers");
        self.table.note(&format!("{what}, ms until the last has it"), side, median(&took));
        self.table.note(&format!("{what}, processor ms"), side, used * 1e3 / EVENTS as f64);
        let held = Memory::of(server.api.pid())?.resident;
        self.table.note(&format!("memory of the API server with {watchers} watchers, MiB"), side, held);
        drop(audience);
        // Closing this many connections must not count for the next turn.
        tokio::time::sleep(AFTERMATH).await;
        Ok(())
    }

    /// Records the API servers' memory usage.
    fn memory(&mut self, when: &str, held: impl Fn(i32) -> anyhow::Result<f64>) -> anyhow::Result<()> {
        for (number, side) in self.sides.iter().enumerate() {
            let held = held(side.server.api.pid())?;
            self.table.note(&format!("memory of the API server {when}, MiB"), number, held);
        }
        Ok(())
    }
}
