//! `trireme why` names the component at fault, with real objects and real faults.

use std::fmt::Write as _;
use std::fs;
use std::process::Command;

use anyhow::{Context as _, bail};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use trireme_testkit::{Cluster, Options, poll, program};

use crate::support::{LONG, WEB, ready_pods};

const BROKEN: &str = include_str!("why/broken.yaml");

/// The arguments, and the expected component and reason.
type Case<'a> = (&'a str, &'a str, &'a str);

/// Misconfigured objects on a healthy cluster.
const OBJECTS: [Case<'static>; 17] = [
    ("deployment/web", "none", "Healthy"),
    ("node/node-1", "none", "Healthy"),
    ("pod/cpu", "scheduler", "InsufficientCPU"),
    ("pod/label", "scheduler", "NodeAffinity"),
    ("pod/exit", "workload", "CrashLoopBackOff"),
    ("pod/liveness", "workload", "Unhealthy"),
    ("pod/readiness", "workload", "Unhealthy"),
    ("service/unready", "workload", "Unhealthy"),
    ("service/nothing", "client", "NoEndpoints"),
    ("svc balancer", "cloud-controller", "LoadBalancerPending"),
    ("deploy/image", "image", "ErrImageNeverPull"),
    ("pod/configmap", "volume", "CreateContainerConfigError"),
    ("pod/secret", "volume", "FailedMount"),
    ("pvc/claim", "volume", "StorageClassNotFound"),
    ("deployment/guarded -n guarded", "admission", "PodSecurity"),
    ("configmap/held", "client", "Finalizer"),
    ("pod/absent", "client", "NotFound"),
];

/// Callers that the API server rejects, and dry runs of manifests.
const REFUSED: [Case<'static>; 7] = [
    ("deployment/web --as ann", "authorization", "Forbidden"),
    ("deployment/web --token not-a-token", "authentication", "Unauthorized"),
    ("deployment/web --kubeconfig FOREIGN/server", "authentication", "UnknownAuthority"),
    ("deployment/web --kubeconfig FOREIGN/client", "authentication", "Unauthorized"),
    ("deployment/web --server https://127.0.0.1:1", "apiserver", "Unreachable"),
    ("-f FOREIGN/wrong.yaml", "validation", "Invalid"),
    ("-f FOREIGN/shop.yaml", "none", "Accepted"),
];

/// One cluster for all cases, because starting it takes longest. Failures are reported at the end.
#[test]
fn the_component_at_fault_is_named() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--store-members 3"))?;
    let mut judge = Judge { cluster: &cluster, complaints: String::new() };
    cluster.apply(WEB)?;
    ready_pods(&cluster, "app=web", 2)?;
    // The Deployment's status lags behind its Pods, and until it catches up the diagnosis names the controllers.
    cluster.kubectl("rollout status deployment/web --timeout=60s")?.ok()?;
    // Services retain only their most recent spans.
    traced(&cluster)?;
    cluster.apply(BROKEN)?;
    cluster.kubectl("delete configmap held --wait=false")?.ok()?;
    foreign(&cluster)?;
    judge.all(&OBJECTS);
    judge.all(&REFUSED);
    // Both renew their Leases every ten seconds. Other cases run until the missed renewals show.
    cluster.kill("proxy-1")?;
    cluster.kill("dns")?;
    tainted(&mut judge)?;
    network(&mut judge)?;
    components(&mut judge)?;
    runtime(&mut judge)?;
    node(&mut judge)?;
    store(&mut judge)?;
    if !judge.complaints.is_empty() {
        bail!("{}", judge.complaints);
    }
    Ok(())
}

struct Judge<'a> {
    cluster: &'a Cluster,
    complaints: String,
}

impl Judge<'_> {
    /// Polls until every diagnosis is the expected one. A fault shows only after its component has made an attempt.
    fn all(&mut self, cases: &[Case<'_>]) {
        let mut open = cases.to_vec();
        let answered = poll::until("answers", LONG, || {
            let mut wrong = String::new();
            open.retain(|case| match judge(self.cluster, *case) {
                Ok(()) => false,
                Err(error) => writeln!(wrong, "{error:#}").is_ok(),
            });
            if open.is_empty() { Ok(()) } else { bail!("{wrong}") }
        });
        if let Err(error) = answered {
            let _ = writeln!(self.complaints, "{error:#}");
        }
    }
}

fn judge(cluster: &Cluster, (asked, component, reason): Case<'_>) -> anyhow::Result<()> {
    let answer = why(cluster, asked)?;
    if answer["component"] != component || answer["reason"] != reason {
        bail!("{asked}: not {component} {reason}, but {answer}");
    }
    Ok(())
}

/// `trireme why … -o json`.
fn why(cluster: &Cluster, asked: &str) -> anyhow::Result<Value> {
    let asked = asked.replace("FOREIGN", &cluster.state().join("foreign").display().to_string());
    ask(cluster, &format!("why {asked}"))
}

/// Checks that `trireme trace` lists the services that took part in the apply, from their own spans.
fn traced(cluster: &Cluster) -> anyhow::Result<()> {
    let state = cluster.state();
    let trace = ask(cluster, &format!("trace deployment/web --state-dir {}", state.display()))?;
    let components = trace["components"].as_array().context("components")?;
    for service in ["apiserver", "store", "controllers", "scheduler", "kubelet"] {
        let took = components.iter().find(|took| took["service"] == service).with_context(|| service.to_owned())?;
        assert!(took["micros"].as_u64() > Some(0), "{took}");
    }
    assert_eq!(trace["now"]["component"], "none");
    let elsewhere = ask(cluster, "trace deployment/web --state-dir nowhere")?;
    assert!(trace["gap"].is_null() && elsewhere["gap"].is_string(), "{}", elsewhere["gap"]);
    Ok(())
}

/// Runs a `trireme` command and returns its JSON output. It runs as the administrator unless the line names another
/// user.
fn ask(cluster: &Cluster, line: &str) -> anyhow::Result<Value> {
    let mut command = Command::new(program()?);
    command.env("KUBECONFIG", cluster.kubeconfig()).args(line.split_whitespace()).args(["-o", "json"]);
    let output = command.output()?;
    if !output.status.success() {
        bail!("{}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Writes another cluster's keys, kubeconfigs that each use half of them, and three manifests: an invalid one, one for
/// something new, and one that creates the namespace it needs.
fn foreign(cluster: &Cluster) -> anyhow::Result<()> {
    let folder = cluster.state().join("foreign");
    let server = format!("https://127.0.0.1:{}", cluster.port("apiserver")?);
    let made = Command::new(program()?).args(["pki", "--server", &server, "--dir"]).arg(&folder).output()?;
    if !made.status.success() {
        bail!("trireme pki: {}", String::from_utf8_lossy(&made.stderr));
    }
    fs::copy(folder.join("admin.kubeconfig"), folder.join("server"))?;
    let authority = cluster.state().join("pki/ca.crt");
    let client = |extension| folder.join(format!("scheduler.{extension}"));
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "x",
        "clusters": [{"name": "x", "cluster": {"server": server, "certificate-authority": authority}}],
        "users": [{"name": "x", "user": {
            "client-certificate": client("crt"), "client-key": client("key"),
        }}],
        "contexts": [{"name": "x", "context": {"cluster": "x", "user": "x"}}],
    });
    fs::write(folder.join("client"), config.to_string())?;
    let wrong = WEB.replace("containerPort: 8080", "containerPort: 80800");
    fs::write(folder.join("wrong.yaml"), wrong)?;
    let shop = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
    let inside = WEB.replace("metadata:\n  name: web", "metadata:\n  namespace: shop\n  name: web");
    fs::write(folder.join("shop.yaml"), format!("{shop}\n---\n{inside}"))?;
    Ok(fs::write(folder.join("new.yaml"), WEB.replace("name: web", "name: new"))?)
}

fn pod(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    let spec = json!({"containers": [{"name": "echo", "image": "trireme.local/echo:1"}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    cluster.apply(&pod.to_string()).map(drop)
}

fn tainted(judge: &mut Judge<'_>) -> anyhow::Result<()> {
    judge.cluster.kubectl("taint node node-1 dedicated=x:NoSchedule")?.ok()?;
    pod(judge.cluster, "taint")?;
    judge.all(&[("pod/taint", "scheduler", "UntoleratedTaint")]);
    judge.cluster.kubectl("taint node node-1 dedicated-")?.ok()?;
    Ok(())
}

/// The network plugin is missing, and the agent that would repair its configuration is paused.
fn network(judge: &mut Judge<'_>) -> anyhow::Result<()> {
    let folder = judge.cluster.state().join("nodes/1/cni");
    let file = fs::read_dir(&folder)?.next().context("no CNI configuration")??.path();
    let config = fs::read_to_string(&file)?;
    judge.cluster.signal("network-1", Signal::SIGSTOP)?;
    fs::write(&file, config.replace("\"bridge\"", "\"gone\""))?;
    pod(judge.cluster, "network")?;
    judge.all(&[("pod/network", "network", "FailedCreatePodSandBox")]);
    fs::write(&file, config)?;
    judge.cluster.signal("network-1", Signal::SIGCONT)
}

/// The scheduler and the controllers are stopped. The proxy and DNS were stopped earlier.
fn components(judge: &mut Judge<'_>) -> anyhow::Result<()> {
    judge.cluster.kill("scheduler")?;
    judge.cluster.kill("controllers")?;
    pod(judge.cluster, "unscheduled")?;
    judge.cluster.apply(&WEB.replace("name: web", "name: late").replace("app: web", "app: late"))?;
    judge.all(&[
        ("pod/unscheduled", "scheduler", "SchedulerNotRunning"),
        ("service/web", "proxy", "ProxySilent"),
        ("service/outside", "dns", "DnsSilent"),
        ("deployment/late", "controllers", "ControllersNotRunning"),
        ("service/late", "controllers", "ControllersNotRunning"),
    ]);
    judge.cluster.start().map(drop)
}

/// containerd is unresponsive, but running containers continue.
fn runtime(judge: &mut Judge<'_>) -> anyhow::Result<()> {
    judge.cluster.signal("containerd-1", Signal::SIGSTOP)?;
    pod(judge.cluster, "unmade")?;
    judge.all(&[
        ("node/node-1", "runtime", "ContainerRuntimeNotReady"),
        ("pod/unmade", "runtime", "ContainerRuntimeNotReady"),
    ]);
    judge.cluster.signal("containerd-1", Signal::SIGCONT)
}

fn node(judge: &mut Judge<'_>) -> anyhow::Result<()> {
    judge.cluster.kill("kubelet-1")?;
    judge.all(&[("node/node-1", "node", "NodeStatusUnknown"), ("deployment/web", "node", "NodeStatusUnknown")]);
    Ok(())
}

/// Two of three members are down. Writes fail, but earlier data can still be read.
fn store(judge: &mut Judge<'_>) -> anyhow::Result<()> {
    judge.cluster.kill("store-2")?;
    judge.all(&[("node/node-1", "node", "NodeStatusUnknown")]);
    judge.cluster.kill("store-3")?;
    judge.all(&[("deployment/web", "store", "NoQuorum"), ("-f FOREIGN/new.yaml", "store", "NoQuorum")]);
    Ok(())
}
