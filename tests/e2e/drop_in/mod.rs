//! Upstream's components, each replacing its Trireme counterpart. `cargo xtask drop-in` builds them and runs these
//! tests, which CI skips.

mod api_server;
mod controller_manager;
mod etcdctl;
mod kubelet;
mod scheduler;

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, bail, ensure};
use trireme_testkit::{Cluster, Options, kubectl, poll};

use crate::{
    containers,
    support::{Ending, LONG, WEB, http_get, items, ready_pods},
};

/// The parts that start before the component. The others depend on its work, such as a Node or its Pod CIDR.
const FIRST: &str = "store,nats,apiserver,containerd";
/// All of Trireme's parts.
const PARTS: [&str; 10] =
    ["store", "nats", "apiserver", "controllers", "scheduler", "containerd", "kubelet", "proxy", "network", "dns"];

/// Starts an instance with an upstream binary in place of Trireme's `part`. `command` builds its command line, and an
/// environment variable named after it, such as `KUBE_SCHEDULER`, has its path.
///
/// The process stops when the second return value is dropped. That must precede the instance's shutdown, or a kubelet
/// would restart what `trireme down` stops.
fn instead_of(
    part: &str,
    program: &str,
    options: Options,
    command: impl FnOnce(&Cluster, &Path) -> anyhow::Result<Command>,
) -> anyhow::Result<(Cluster, Ending)> {
    let path = upstream(program)?;
    let cluster = Cluster::new(options)?;
    cluster.start_only(FIRST)?;
    identities(&cluster)?;
    let log = File::create(cluster.state().join("logs").join(format!("{program}.log")))?;
    let mut command = command(&cluster, &path)?;
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
    let component = Ending(command.spawn().with_context(|| format!("cannot run {command:?}"))?);
    let others: Vec<&str> = PARTS.into_iter().filter(|other| *other != part).collect();
    cluster.start_only(&others.join(",")).with_context(|| last_words(&cluster, program))?;
    let running = cluster.processes()?;
    ensure!(!running.iter().any(|process| process.starts_with(part)), "ours is there too: {running:?}");
    Ok((cluster, component))
}

/// The path of an upstream binary, from the environment variable named after it.
fn upstream(program: &str) -> anyhow::Result<PathBuf> {
    let variable = program.to_uppercase().replace('-', "_");
    let path = std::env::var_os(&variable).map(PathBuf::from);
    path.with_context(|| format!("{variable} is not set: `cargo xtask drop-in` builds {program} and sets it"))
}

/// Runs `trireme pki` to create the kubeconfigs of components that were not started.
fn identities(cluster: &Cluster) -> anyhow::Result<()> {
    let mut pki = Command::new(trireme_testkit::program()?);
    pki.arg("pki").arg("--dir").arg(cluster.state().join("pki"));
    pki.arg(format!("--server=https://127.0.0.1:{}", cluster.port("apiserver")?));
    kubectl::run(pki, "")?.ok().map(drop)
}

/// The end of a component's log, for error messages.
fn last_words(cluster: &Cluster, program: &str) -> String {
    const LINES: usize = 80;
    let log = cluster.log(program);
    let lines: Vec<&str> = log.lines().collect();
    format!("{program}:\n{}", lines[lines.len().saturating_sub(LINES)..].join("\n"))
}

/// Checks that a Deployment's Pods run, serve behind their Service, scale up and down, and are deleted with it.
fn runs_a_deployment(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.apply(WEB)?;
    for pod in ready_pods(cluster, "app=web", 2)? {
        ensure!(pod["status"]["phase"] == "Running", "{}", pod["status"]);
    }
    let service = cluster.kubectl("get service web -o json")?.json()?;
    let address = service["spec"]["clusterIP"].as_str().context("clusterIP")?;
    poll::until("the Service answers", LONG, || http_get(address, 80, "/"))?;
    let said = cluster.kubectl("logs deployment/web")?.ok()?;
    ensure!(said.contains("serves on port 8080"), "{said}");

    let scaled = |count: usize| {
        cluster.kubectl(&format!("scale deployment web --replicas={count}"))?.ok()?;
        ready_pods(cluster, "app=web", count)
    };
    scaled(4)?;
    let last = scaled(1)?;
    cluster.kubectl("delete deployment web")?.ok()?;
    poll::until("no Pods", LONG, || {
        let left = items(cluster, "get pods -l app=web -o json")?;
        if !left.is_empty() {
            bail!("{} are left", left.len());
        }
        Ok(())
    })?;
    for pod in &last {
        ensure!(!containers::runs(cluster, 1, &containers::id(pod)?)?, "its container still runs: {pod}");
    }
    Ok(())
}
