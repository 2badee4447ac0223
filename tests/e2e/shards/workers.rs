//! Controller worker processes, started with the flags of the one that `trireme up` started, and the faults injected
//! into them.

use std::{
    fs,
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use trireme_client::Fence;
use trireme_testkit::{Cluster, poll, ports};

use crate::support::{LONG_TIMEOUT, http_get};

/// The name of the workers' shard lease group.
const GROUP: &str = "trireme-controllers";
/// The maximum number of concurrent workers.
const MAX_WORKERS: usize = 8;

struct Worker {
    /// The holder identity in its Leases.
    identity: String,
    port: u16,
    process: Child,
    is_paused: bool,
}

/// All workers, and a second API server.
pub(super) struct Workers {
    /// The binary and its arguments.
    command: Vec<String>,
    endpoints: [String; 2],
    logs: std::path::PathBuf,
    /// The oldest comes first.
    workers: Vec<Worker>,
    /// The port of the worker that `up` started, which gets no faults.
    first_port: u16,
    /// The fences that the paused workers held when they were paused.
    stale_fences: Vec<Fence>,
    apiserver: Child,
}

/// The command line of a process that `up` started.
fn command_line(cluster: &Cluster, process: &str) -> anyhow::Result<Vec<String>> {
    let line = fs::read(format!("/proc/{}/cmdline", cluster.pid(process)?))?;
    let cmdline = String::from_utf8(line)?;
    Ok(cmdline.split_terminator('\0').map(str::to_owned).collect())
}

/// Sets a flag's value.
fn set_flag(command: &mut Vec<String>, flag: &str, value: &str) {
    command.retain(|arg| !arg.starts_with(&format!("--{flag}=")));
    command.push(format!("--{flag}={value}"));
}

fn spawn(command: &[String], log: &std::path::Path) -> anyhow::Result<Child> {
    let (binary, arguments) = command.split_first().context("empty command line")?;
    let log = fs::File::create(log)?;
    let mut command = Command::new(binary);
    Ok(command.args(arguments).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?)
}

/// A worker's view of the shard leases. `/debug/shards` lists those first, and then the leader's lease.
fn fetch_overview(port: u16) -> anyhow::Result<Value> {
    let body: Value = serde_json::from_str(&http_get("127.0.0.1", port, "/debug/shards")?)?;
    ensure!(body[0]["identity"].is_string(), "no shard leases: {body}");
    Ok(body[0].clone())
}

impl Workers {
    /// Begins with the worker that `up` started, and starts a second API server that all other workers also use.
    pub(super) fn new(cluster: &Cluster) -> anyhow::Result<Self> {
        let logs = cluster.state().join("logs");
        let (port, resources_port) = (ports::reserve()?, ports::reserve()?);
        let mut apiserver = command_line(cluster, "apiserver")?;
        set_flag(&mut apiserver, "secure-port", &port.to_string());
        set_flag(&mut apiserver, "resources-port", &resources_port.to_string());
        let apiserver = spawn(&apiserver, &logs.join("apiserver-2.log"))?;
        poll::until("the second API server listens", LONG_TIMEOUT, || {
            Ok(std::net::TcpStream::connect(("127.0.0.1", resources_port)).map(drop)?)
        })?;
        let mut command = command_line(cluster, "controllers")?;
        let endpoints = [cluster.port("resources")?, resources_port].map(|port| format!("https://127.0.0.1:{port}"));
        set_flag(&mut command, "resources-endpoint", &endpoints.join(","));
        let port = cluster.port("controllers")?;
        poll::until("the first worker lists its shards", LONG_TIMEOUT, || fetch_overview(port))?;
        Ok(Self {
            command,
            endpoints,
            logs,
            workers: Vec::new(),
            first_port: port,
            stale_fences: Vec::new(),
            apiserver,
        })
    }

    /// The gRPC endpoints of both API servers.
    pub(super) fn endpoints(&self) -> &[String; 2] {
        &self.endpoints
    }

    /// Starts another worker.
    pub(super) fn start(&mut self) -> anyhow::Result<()> {
        if self.workers.len() + 1 >= MAX_WORKERS {
            return Ok(());
        }
        let port = ports::reserve()?;
        let mut command = self.command.clone();
        set_flag(&mut command, "health-bind-address", &format!("127.0.0.1:{port}"));
        let process = spawn(&command, &self.logs.join(format!("worker-{port}.log")))?;
        let identity =
            poll::until("the worker lists its shards", LONG_TIMEOUT, || fetch_overview(port))?["identity"].clone();
        let identity = identity.as_str().context("identity")?.to_owned();
        self.workers.push(Worker { identity, port, process, is_paused: false });
        Ok(())
    }

    /// Resumes the paused workers whose Lease has expired and whose shards have all been taken over. Returns how many
    /// are still paused.
    pub(super) fn resume_replaced(&mut self) -> anyhow::Result<usize> {
        let overview = fetch_overview(self.first_port)?;
        let shards = overview["shards"].as_array().context("shards")?;
        let live = overview["workers"].as_array().context("workers")?;
        let has_moved = |fence: &Fence| {
            shards.iter().any(|shard| shard["shard"] == fence.shard && shard["epoch"].as_i64() > Some(fence.epoch))
        };
        if self.stale_fences.iter().all(has_moved) {
            for worker in &mut self.workers {
                if worker.is_paused && live.iter().all(|live| live["identity"] != *worker.identity) {
                    worker.is_paused = false;
                    signal(worker, Signal::SIGCONT)?;
                }
            }
        }
        Ok(self.workers.iter().filter(|worker| worker.is_paused).count())
    }

    /// The longest-running worker that is not paused, which gets the next fault.
    fn victim(&self) -> Option<usize> {
        self.workers.iter().position(|worker| !worker.is_paused)
    }

    /// Pauses a worker with SIGSTOP, once it holds a shard.
    pub(super) fn pause(&mut self) -> anyhow::Result<()> {
        let Some(victim) = self.victim() else { return Ok(()) };
        let is_held = |shard: &&Value| shard["holder"] == *self.workers[victim].identity;
        let fence = |shard: &Value| {
            let number = shard["shard"].as_u64().and_then(|number| u32::try_from(number).ok())?;
            Some(Fence {
                controller: "woken".to_owned(),
                key: String::new(),
                shard: number,
                epoch: shard["epoch"].as_i64()?,
                claim: format!("{GROUP}-{number}"),
            })
        };
        let fences = poll::until("the worker holds a shard", LONG_TIMEOUT, || {
            let overview = fetch_overview(self.workers[victim].port)?;
            let shards = overview["shards"].as_array().context("shards")?;
            let fences: Vec<Fence> = shards.iter().filter(is_held).filter_map(fence).collect();
            ensure!(!fences.is_empty(), "{}", overview["workers"]);
            Ok(fences)
        })?;
        signal(&self.workers[victim], Signal::SIGSTOP)?;
        self.workers[victim].is_paused = true;
        self.stale_fences.extend(fences);
        Ok(())
    }

    /// Sends SIGTERM to a worker.
    pub(super) fn terminate(&mut self) -> anyhow::Result<()> {
        self.stop(Signal::SIGTERM)
    }

    /// Sends SIGKILL to a worker.
    pub(super) fn kill(&mut self) -> anyhow::Result<()> {
        self.stop(Signal::SIGKILL)
    }

    fn stop(&mut self, sig: Signal) -> anyhow::Result<()> {
        let Some(victim) = self.victim() else { return Ok(()) };
        let mut worker = self.workers.remove(victim);
        signal(&worker, sig)?;
        worker.process.wait()?;
        Ok(())
    }

    /// The shard leases that workers held when they were paused, as the fences of writes that they may still have
    /// pending.
    pub(super) fn stale_fences(&self) -> &[Fence] {
        &self.stale_fences
    }

    /// Checks that each running worker has its share of the shards.
    pub(super) fn check_balanced(&self) -> anyhow::Result<()> {
        let overview = fetch_overview(self.first_port)?;
        let workers = overview["workers"].as_array().context("workers")?;
        ensure!(workers.len() == self.workers.len() + 1, "{workers:?}");
        let sum = |field: &str| workers.iter().filter_map(|worker| worker[field].as_u64()).sum::<u64>();
        let total_shards = sum("shards");
        ensure!(
            total_shards == overview["shards"].as_array().map_or(0, Vec::len) as u64,
            "some shards are unassigned: {workers:?}"
        );
        // Shards are balanced by weight, which is a shard's number of keys plus one.
        let load = |worker: &Value| Some(worker["shards"].as_u64()? + worker["keys"].as_u64()?);
        let min_load = workers.iter().filter_map(load).min().unwrap_or_default();
        ensure!(min_load * workers.len() as u64 * 2 >= total_shards + sum("keys"), "{workers:?}");
        Ok(())
    }
}

fn signal(worker: &Worker, signal: Signal) -> anyhow::Result<()> {
    kill(Pid::from_raw(i32::try_from(worker.process.id())?), signal).with_context(|| worker.identity.clone())
}

impl Drop for Workers {
    fn drop(&mut self) {
        for process in self.workers.iter_mut().map(|worker| &mut worker.process).chain([&mut self.apiserver]) {
            let _already_exited = process.kill();
            let _ignored = process.wait();
        }
    }
}
