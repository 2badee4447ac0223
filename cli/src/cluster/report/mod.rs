//! The processes, controller workers, nodes and endpoints of a cluster, and whether they are healthy.

mod gauges;
pub(super) mod remote;
mod text;

use std::{fs, os::unix::fs::MetadataExt as _, path::PathBuf};

use anyhow::Context as _;
use serde::Serialize;
use serde_json::Value;
use trireme_client::{
    Client, Config,
    leases::{self, WorkerLoad},
};
use trireme_cluster::service_name;
use trireme_inspect::{
    access::{Api, ConnectionFlags},
    notices,
};
use trireme_lifecycle::{
    admin::{self, AdminClient},
    backup::schedule::{Scheduler, Summary},
    converge,
    membership::health::ControlPlane,
    rotation, specification,
};
use trireme_machine::{
    host::virtual_addresses,
    process::{Processes, probe},
    state::StateDir,
    upkeep::Upkeep,
};
use trireme_machinery::meta;
use trireme_testing::simulation;

pub(super) use self::text::render;
use crate::{
    rootless::{self, ports::Published},
    ui::{disk, kubeconfig, terminal},
    up::summary::browser_url,
    version::Version,
};

/// The default name of the controller workers' group of shard leases.
pub(crate) const WORKER_GROUP: &str = "trireme-controllers";
pub(crate) const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(super) enum ClusterStatus {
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
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    pub(super) status: ClusterStatus,
    /// The version of this command. A warning reports a cluster that runs another binary.
    version: Version,
    state_dir: PathBuf,
    server: Option<String>,
    kubeconfig: Option<PathBuf>,
    processes: Vec<ProcessStatus>,
    /// These two are only for a cluster without a state directory on this machine.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    services: Vec<remote::ServiceStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    store_members: Vec<remote::StoreMember>,
    workers: Vec<WorkerLoad>,
    nodes: Vec<NodeStatus>,
    /// Only for a cluster without root.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    published: Vec<Published>,
    /// Only for a control plane of several machines.
    #[serde(skip_serializing_if = "Option::is_none")]
    control_plane: Option<ControlPlane>,
    /// Only if the specification schedules backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<Summary>,
    pub(super) problems: Vec<String>,
    /// Risks, which leave the cluster healthy.
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct ProcessStatus {
    name: String,
    status: Health,
    pid: Option<i32>,
    /// Since the agent started.
    restarts: u32,
    /// Where its health is checked.
    endpoint: Option<String>,
    /// Where a browser opens it, if it has a page.
    #[serde(skip_serializing_if = "Option::is_none")]
    url: Option<String>,
    log: PathBuf,
}

#[derive(Serialize)]
struct NodeStatus {
    name: String,
    status: Health,
    address: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    simulated: bool,
}

/// The report as text.
pub(crate) async fn text(state: &StateDir) -> anyhow::Result<String> {
    inspect(state).await.map(|report| render(&report))
}

pub(super) async fn inspect(state: &StateDir) -> anyhow::Result<Report> {
    let mut report = Report { state_dir: state.root().to_owned(), ..Report::default() };
    let (cluster, processes) = (state.cluster()?, state.processes());
    if cluster.is_none() && !state.is_joined_node() {
        return Ok(report);
    }
    report.problems.extend(disk::problem(state));
    report.problems.extend(state.successor()?.map(|successor| successor.explain()));
    if processes.running()?.is_empty() && !(state.is_joined_node() && processes.any_started_here()?) {
        return Ok(Report { status: ClusterStatus::Stopped, ..report });
    }
    let mut exclusion = None;
    if let Some(member) = cluster.as_ref().and_then(|cluster| cluster.member.as_ref()) {
        let mut control_plane = ControlPlane::inspect(state, member).await?;
        exclusion = control_plane.exclusion.take();
        report.problems.extend(control_plane.problems());
        report.warnings = control_plane.warnings(state);
        if control_plane.machines.iter().any(|machine| machine.ready && machine.name == member.name) {
            let progress = tokio::time::timeout(probe::CHECK_TIMEOUT * 2, specification::progress(state)).await;
            for lag in progress.ok().and_then(Result::ok).unwrap_or_default() {
                if lag.has_failed { &mut report.problems } else { &mut report.warnings }.push(lag.message);
            }
        }
        report.control_plane = Some(control_plane);
    }
    if state.is_joined_node() && is_rejected(&processes).await {
        let problem = "the cluster rejects this node's certificate, as after `trireme remove`; to add the node again, stop it \
                       and join with a new token";
        exclusion = Some(problem.to_owned());
    }
    let agent = processes.status().unwrap_or_default();
    report.problems.extend(agent.problems);
    report.warnings.extend(agent.warnings.into_iter().chain(rootless::warnings(state)));
    report.warnings.extend(converge::route_warnings(state).unwrap_or_default());
    match rootless::publish::verified(state).await {
        Ok(published) => report.published = published,
        Err(error) => report.problems.push(format!("no port is published: {error:#}; run `trireme down` and `up`")),
    }
    let addresses = processes.plan().and_then(|plan| virtual_addresses::check_addresses(&plan.agent).ok());
    report.warnings.extend(addresses.unwrap_or_default());
    report.backup = Scheduler::load(state.clone()).summary(jiff::Timestamp::now()).ok().flatten();
    report.warnings.extend(report.backup.as_ref().and_then(|backup| backup.warning.clone()));
    if processes.pid(trireme_machine::process::AGENT).is_some_and(runs_another_binary) {
        let remedy = if state.is_joined_node() { "`systemctl restart trireme-node`" } else { "`trireme up`" };
        report.warnings.push(format!("the agent runs another binary, whose version may differ; {remedy} replaces it"));
    }
    if cluster.is_some_and(|cluster| cluster.id != state.id()) {
        report.problems.push("the state directory was moved while running; run `trireme up` again".to_owned());
    }
    let checks = processes.expected()?.into_iter().map(|name| inspect_process(state, &processes, name));
    for (process, problems) in futures::future::join_all(checks).await {
        report.problems.extend(problems.iter().map(|problem| format!("{}: {problem}", process.name)));
        report.processes.push(process);
    }
    if processes.pid("apiserver").is_some() {
        report.server = state.ports()?.get("apiserver").map(|port| format!("https://127.0.0.1:{port}"));
        report.kubeconfig = Some(state.kubeconfig());
        let admin = AdminClient::open(state)?;
        let (nodes, workers, rotation) =
            tokio::join!(get(&admin, "/api/v1/nodes"), worker_shares(&admin), rotation::warning(state));
        report.warnings.extend(rotation);
        if nodes.is_ok() {
            report.warnings.extend(notices(state).await);
        }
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
    // A runtime that is down cannot list its images.
    if report.processes.iter().all(|it| service_name(&it.name) != "containerd" || it.status == Health::Ready) {
        report.problems.extend(Upkeep::default().check(state).iter().map(ToString::to_string));
    }
    // The other problems follow from it, and their advice would mislead.
    if let Some(exclusion) = exclusion {
        report.problems = vec![exclusion];
    }
    report.status = if report.problems.is_empty() { ClusterStatus::Healthy } else { ClusterStatus::Degraded };
    Ok(report)
}

/// Whether the API server refuses a joined node's own certificate. Its processes stay ready on their open watches.
async fn is_rejected(processes: &Processes) -> bool {
    let request = async {
        let kubeconfig = processes.plan()?.requested.pop()?.kubeconfig;
        Client::new(Config::from_kubeconfig(kubeconfig, None).ok()?).ok()?.get_path("/api").await.err()
    };
    let error = tokio::time::timeout(probe::CHECK_TIMEOUT, request).await.ok().flatten();
    matches!(error, Some(trireme_client::Error::Api(status)) if status.code() == 401)
}

/// How tests affect the cluster.
async fn notices(state: &StateDir) -> Vec<String> {
    let access = ConnectionFlags {
        kubeconfig: Some(state.kubeconfig()),
        context: kubeconfig::own_context(state),
        ..ConnectionFlags::default()
    };
    let Ok(api) = Api::open(&access).await else { return Vec::new() };
    Vec::from_iter(notices::read(&api).await.iter().map(|notice| terminal::sanitize(notice).to_string()))
}

/// False if that cannot be determined.
fn runs_another_binary(pid: i32) -> bool {
    let file = |process: &str| fs::metadata(format!("/proc/{process}/exe")).map(|file| (file.dev(), file.ino()));
    matches!((file(&pid.to_string()), file("self")), (Ok(other), Ok(own)) if other != own)
}

async fn get(admin: &AdminClient, path: &str) -> anyhow::Result<Value> {
    tokio::time::timeout(probe::CHECK_TIMEOUT * 2, admin.get(path)).await.context("no response").flatten()
}

async fn worker_shares(admin: &AdminClient) -> anyhow::Result<Vec<WorkerLoad>> {
    let mut list = get(admin, LEASES).await?;
    let items: Vec<_> = serde_json::from_value(list["items"].take())?;
    Ok(leases::worker_loads(WORKER_GROUP, &items))
}

async fn inspect_process(state: &StateDir, processes: &Processes, name: String) -> (ProcessStatus, Vec<String>) {
    let (pid, check, log) = (processes.pid(&name), processes.readiness(&name), processes.log_file(&name));
    let history = processes.status().and_then(|mut status| status.processes.remove(&name)).unwrap_or_default();
    let (status, problem) = match (pid, &check) {
        (Some(_), Some(check)) => match probe::check(check).await {
            Ok(()) => (Health::Ready, None),
            Err(error) => (Health::NotReady, Some(format!("{error:#}"))),
        },
        _ => (Health::Exited, Some(explain_exit(processes, &name, history.failure).await)),
    };
    let mut problems = Vec::from_iter(problem);
    if let Some(check) = check.as_ref().filter(|_| status == Health::Ready) {
        problems.extend(gauges::problems(service_name(&name), check).await);
    }
    let endpoint = check.map(|check| check.to_string());
    let url = browser_url(state, &name);
    (ProcessStatus { name, status, pid, restarts: history.restarts, endpoint, url, log }, problems)
}

/// Why a process is not running.
async fn explain_exit(processes: &Processes, name: &str, failure: Option<String>) -> String {
    let is_node = processes.plan().is_some_and(|plan| !plan.requested.is_empty());
    if name == trireme_machine::process::AGENT {
        let remedy = if is_node { "`systemctl start trireme-node` or `trireme agent`" } else { "`trireme up`" };
        return format!("exited, so nothing restarts the other processes; {remedy} starts it");
    }
    if processes.is_held(name) {
        return if is_node { "waiting for images and certificates" } else { "stopped; `trireme up` starts it" }
            .to_owned();
    }
    let planned = processes.plan().unwrap_or_default().processes.into_iter().find(|process| process.name == name);
    if let Some(requirement) = planned.and_then(|process| process.requires)
        && let Err(error) = probe::check(&requirement).await
    {
        return format!("cannot start without {requirement}: {error:#}");
    }
    let log = Some(processes.log_file(name)).filter(|log| log.exists());
    let log = log.map_or_else(|| "the agent's output".to_owned(), |log| log.display().to_string());
    format!("{}; see {log}", failure.as_deref().unwrap_or("exited"))
}

fn add_nodes(report: &mut Report, list: &Value) {
    for node in list["items"].as_array().into_iter().flatten() {
        let name = node["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let mut addresses = node["status"]["addresses"].as_array().into_iter().flatten();
        let address = addresses.find(|a| a["type"] == "InternalIP").and_then(|a| a["address"].as_str());
        let problem = admin::check_condition(node, "Ready").err();
        let status = if problem.is_none() { Health::Ready } else { Health::NotReady };
        report.problems.extend(problem.map(|problem| format!("{name}: {problem}")));
        let simulated = meta::label(node, simulation::NODE_LABEL) == Some("true");
        report.nodes.push(NodeStatus { name, status, address: address.map(str::to_owned), simulated });
    }
    let kubelets = report.processes.iter().filter(|process| service_name(&process.name) == "kubelet").count();
    if report.nodes.len() < kubelets {
        report.problems.push(format!("only {} of {kubelets} nodes are registered", report.nodes.len()));
    }
}
