//! `trireme status`: the processes, controller workers, nodes and endpoints of a cluster, and whether they are
//! healthy.

mod gauges;

use std::{path::PathBuf, process::ExitCode};

use anyhow::Context as _;
use serde::Serialize;
use serde_json::Value;
use trireme_client::leases::{self, WorkerLoad};

use crate::{
    admin::{self, AdminClient},
    process, ready,
    state::{STATE_DIR, StateDir},
    terminal,
};

/// The default name of the controller workers' group of shard leases.
const WORKER_GROUP: &str = "trireme-controllers";

/// The command line.
#[derive(clap::Args)]
#[command(after_help = "Exit status: 0 if the cluster is healthy, 1 if it is degraded, 3 if it is stopped or absent.")]
pub(crate) struct Options {
    /// State directory of the cluster.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR)]
    state_dir: PathBuf,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "text")]
    output: Format,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Format {
    Text,
    Json,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
enum ClusterStatus {
    Healthy,
    Degraded,
    Stopped,
    #[default]
    NotFound,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
enum Health {
    Ready,
    NotReady,
    Exited,
    /// Started by an earlier version, which recorded no health endpoint.
    Running,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    status: ClusterStatus,
    state_dir: PathBuf,
    server: Option<String>,
    kubeconfig: Option<PathBuf>,
    processes: Vec<ProcessStatus>,
    workers: Vec<WorkerLoad>,
    nodes: Vec<NodeStatus>,
    problems: Vec<String>,
}

#[derive(Serialize)]
struct ProcessStatus {
    name: String,
    status: Health,
    pid: Option<i32>,
    endpoint: Option<String>,
    log: PathBuf,
}

#[derive(Serialize)]
struct NodeStatus {
    name: String,
    status: Health,
    address: Option<String>,
}

/// Prints the report. Takes no lock, so it also works while `up` is running.
pub(crate) fn run(options: &Options) -> anyhow::Result<ExitCode> {
    let state = StateDir::existing(&options.state_dir).map_or_else(|| StateDir::deleted(&options.state_dir), Ok)?;
    let report = tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(inspect(&state))?;
    terminal::line(match options.output {
        Format::Text => terminal::sanitize(&render(&report)),
        Format::Json => serde_json::to_string_pretty(&report)?,
    })?;
    Ok(ExitCode::from(match report.status {
        ClusterStatus::Healthy => 0,
        ClusterStatus::Degraded => 1,
        ClusterStatus::Stopped | ClusterStatus::NotFound => 3,
    }))
}

async fn inspect(state: &StateDir) -> anyhow::Result<Report> {
    let mut report = Report { state_dir: state.root().to_owned(), ..Report::default() };
    let Some(cluster) = state.cluster()? else { return Ok(report) };
    if !process::any_running(state)? {
        return Ok(Report { status: ClusterStatus::Stopped, ..report });
    }
    if cluster.id != state.id() {
        report.problems.push("the state directory was moved while running; run `trireme up` again".to_owned());
    }
    let checks = process::names(state)?.into_iter().map(|name| inspect_process(state, name));
    for (process, problems) in futures::future::try_join_all(checks).await? {
        report.problems.extend(problems.iter().map(|problem| format!("{}: {problem}", process.name)));
        report.processes.push(process);
    }
    if process::pid(state, "apiserver")?.is_some() {
        report.server = state.ports()?.get("apiserver").map(|port| format!("https://127.0.0.1:{port}"));
        report.kubeconfig = Some(state.kubeconfig());
        let admin = AdminClient::open(state)?;
        let (nodes, workers) = tokio::join!(get(&admin, "/api/v1/nodes"), worker_shares(&admin));
        match workers {
            Ok(workers) => report.workers = workers,
            Err(error) if nodes.is_ok() => report.problems.push(format!("failed to list shard leases: {error:#}")),
            // An unavailable API server is reported once.
            Err(_) => {}
        }
        match nodes {
            Ok(list) => add_nodes(&mut report, &list),
            Err(error) => report.problems.push(format!("failed to list nodes: {error:#}")),
        }
    }
    report.status = if report.problems.is_empty() { ClusterStatus::Healthy } else { ClusterStatus::Degraded };
    Ok(report)
}

async fn get(admin: &AdminClient, path: &str) -> anyhow::Result<Value> {
    tokio::time::timeout(ready::CHECK_TIMEOUT * 2, admin.get(path)).await.context("no response").flatten()
}

async fn worker_shares(admin: &AdminClient) -> anyhow::Result<Vec<WorkerLoad>> {
    let mut list = get(admin, "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases").await?;
    let items: Vec<_> = serde_json::from_value(list["items"].take())?;
    Ok(leases::worker_loads(WORKER_GROUP, &items))
}

async fn inspect_process(state: &StateDir, name: String) -> anyhow::Result<(ProcessStatus, Vec<String>)> {
    let (pid, check, log) = (process::pid(state, &name)?, process::readiness(state, &name), state.log_file(&name));
    let (status, problem) = match (pid, &check) {
        (None, _) => (Health::Exited, Some(format!("exited; see {}", log.display()))),
        (_, None) => (Health::Running, None),
        (_, Some(check)) => match ready::check(check).await {
            Ok(()) => (Health::Ready, None),
            Err(error) => (Health::NotReady, Some(format!("{error:#}"))),
        },
    };
    let mut problems = Vec::from_iter(problem);
    if let Some(check) = check.as_ref().filter(|_| status == Health::Ready) {
        problems.extend(gauges::problems(process::service_name(&name), check).await);
    }
    Ok((ProcessStatus { name, status, pid, endpoint: check.map(|check| check.to_string()), log }, problems))
}

fn add_nodes(report: &mut Report, list: &Value) {
    for node in list["items"].as_array().into_iter().flatten() {
        let name = node["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let mut addresses = node["status"]["addresses"].as_array().into_iter().flatten();
        let address = addresses.find(|a| a["type"] == "InternalIP").and_then(|a| a["address"].as_str());
        let problem = admin::check_condition(node, "Ready").err();
        let status = if problem.is_none() { Health::Ready } else { Health::NotReady };
        report.problems.extend(problem.map(|problem| format!("{name}: {problem}")));
        report.nodes.push(NodeStatus { name, status, address: address.map(str::to_owned) });
    }
    let kubelets = report.processes.iter().filter(|process| process::service_name(&process.name) == "kubelet").count();
    if report.nodes.len() < kubelets {
        report.problems.push(format!("only {} of {kubelets} nodes are registered", report.nodes.len()));
    }
}

fn render(report: &Report) -> String {
    let directory = report.state_dir.display();
    if report.status == ClusterStatus::NotFound {
        return format!("No cluster in {directory}. Create one with `trireme up`, or pass --state-dir.");
    }
    let mut lines = vec![format!("Status:           {:?}", report.status), format!("State directory:  {directory}")];
    lines.extend(report.server.iter().map(|server| format!("API server:       {server}")));
    lines.extend(report.kubeconfig.iter().map(|file| format!("Kubeconfig:       {}", file.display())));
    let mut section = |heading: String, rows: Vec<String>| {
        if !rows.is_empty() {
            lines.push(format!("\n{heading}\n{}", rows.join("\n")));
        }
    };
    let row = |name: &str, status: Health| format!("{name:<16} {:<9}", format!("{status:?}"));
    let processes = report.processes.iter().map(|process| {
        let pid = process.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
        format!("{} {pid:<8} {}", row(&process.name, process.status), process.endpoint.as_deref().unwrap_or("-"))
    });
    section(format!("{:<16} {:<9} {:<8} ENDPOINT", "PROCESS", "STATUS", "PID"), processes.collect());
    let width = report.workers.iter().map(|worker| worker.identity.len()).max().unwrap_or_default();
    let total = report.workers.iter().map(|worker| worker.keys).sum::<u64>();
    let workers = report.workers.iter().map(|WorkerLoad { identity, shards, parts, keys, .. }| {
        let share =
            (keys * 100 + total / 2).checked_div(total).map_or_else(|| "-".to_owned(), |share| format!("{share}%"));
        format!("{identity:<width$} {shards:<7} {parts:<6} {keys:<8} {share}")
    });
    section(format!("{:<width$} {:<7} {:<6} {:<8} SHARE", "WORKER", "SHARDS", "PARTS", "OBJECTS"), workers.collect());
    let nodes = report.nodes.iter();
    let nodes =
        nodes.map(|node| format!("{} {}", row(&node.name, node.status), node.address.as_deref().unwrap_or("-")));
    section(format!("{:<16} {:<9} ADDRESS", "NODE", "STATUS"), nodes.collect());
    section("Problems:".to_owned(), report.problems.iter().map(|problem| format!("  {problem}")).collect());
    lines.join("\n")
}
