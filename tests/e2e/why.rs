//! `trireme why` names the component at fault, with real objects and real faults.

use std::fmt::Write as _;
use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use trireme_testkit::{Cluster, Options, poll, trireme_binary};

use crate::support::{LONG_TIMEOUT, WEB, wait_for_ready_pods};

const BROKEN: &str = include_str!("why/broken.yaml");

/// An unresponsive node is NotReady after 15 s.
const FLAGS: &str =
    "--store-members 3 --set controllers.node-monitor-grace-period=15s --set kubelet.node-lease-duration-seconds=8";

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
const REJECTED: [Case<'static>; 7] = [
    ("deployment/web --as ann", "authorization", "Forbidden"),
    ("deployment/web --token not-a-token", "authentication", "Unauthorized"),
    ("deployment/web --kubeconfig FOREIGN/server", "authentication", "UnknownAuthority"),
    ("deployment/web --kubeconfig FOREIGN/client", "authentication", "Unauthorized"),
    ("deployment/web --server https://127.0.0.1:1", "apiserver", "Unreachable"),
    ("-f FOREIGN/wrong.yaml", "validation", "Invalid"),
    ("-f FOREIGN/shop.yaml", "none", "Accepted"),
];

/// One cluster for all cases, because startup dominates the run time. Failures are reported at the end.
#[test]
fn identifies_the_component_at_fault() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new(FLAGS))?;
    let mut checker = Checker { cluster: &cluster, failures: String::new() };
    cluster.apply(WEB)?;
    wait_for_ready_pods(&cluster, "app=web", 2)?;
    // The Deployment's status lags behind its Pods, and until it catches up the diagnosis names the controllers.
    cluster.kubectl("rollout status deployment/web --timeout=120s")?.ok()?;
    // Services retain only their most recent spans.
    check_trace(&cluster)?;
    cluster.apply(BROKEN)?;
    cluster.kubectl("delete configmap held --wait=false")?.ok()?;
    write_foreign_files(&cluster)?;
    checker.check_all(&OBJECTS);
    checker.check_all(&REJECTED);
    check_recorded_evidence(&cluster)?;
    check_remedy(&cluster)?;
    // Both renew their Leases every ten seconds. Run other cases until the missed renewals become visible.
    cluster.kill("proxy-1")?;
    cluster.kill("dns")?;
    check_taint(&mut checker)?;
    check_network(&mut checker)?;
    check_components(&mut checker)?;
    check_runtime(&mut checker)?;
    check_node(&mut checker)?;
    check_store(&mut checker)?;
    // Without a quorum, a graceful shutdown would wait for timeouts.
    for process in ["controllers", "scheduler", "cloud-controller", "apiserver"] {
        cluster.kill(process)?;
    }
    if !checker.failures.is_empty() {
        bail!("{}", checker.failures);
    }
    Ok(())
}

struct Checker<'a> {
    cluster: &'a Cluster,
    failures: String,
}

impl Checker<'_> {
    /// Polls until every diagnosis is the expected one. A fault shows only after its component has made an attempt.
    fn check_all(&mut self, cases: &[Case<'_>]) {
        let mut pending = cases.to_vec();
        let result = poll::until("the expected diagnoses", LONG_TIMEOUT, || {
            let mut mismatches = String::new();
            pending.retain(|case| match check(self.cluster, *case) {
                Ok(()) => false,
                Err(error) => writeln!(mismatches, "{error:#}").is_ok(),
            });
            if pending.is_empty() { Ok(()) } else { bail!("{mismatches}") }
        });
        if let Err(error) = result {
            let _ = writeln!(self.failures, "{error:#}");
        }
    }
}

fn check(cluster: &Cluster, (arguments, component, reason): Case<'_>) -> anyhow::Result<()> {
    let diagnosis = why(cluster, arguments)?;
    if diagnosis["component"] != component || diagnosis["reason"] != reason {
        bail!("{arguments}: expected {component} {reason}, got {diagnosis}");
    }
    Ok(())
}

/// `trireme why … -o json`.
fn why(cluster: &Cluster, arguments: &str) -> anyhow::Result<Value> {
    let arguments = arguments.replace("FOREIGN", &cluster.state().join("foreign").display().to_string());
    run_json(cluster, &format!("why {arguments}"))
}

/// Checks that `trireme trace` lists the services that took part in the apply, from their own spans.
fn check_trace(cluster: &Cluster) -> anyhow::Result<()> {
    poll::until("the trace has all services", LONG_TIMEOUT, || {
        let trace = run_json(cluster, &format!("trace deployment/web --state-dir {}", cluster.state().display()))?;
        let components = trace["components"].as_array().context("components")?;
        for service in ["apiserver", "store", "controllers", "scheduler", "kubelet"] {
            let component = components
                .iter()
                .find(|component| component["service"] == service)
                .with_context(|| service.to_owned())?;
            assert!(component["micros"].as_u64() > Some(0), "{component}");
        }
        assert!(trace["now"]["component"] == "none" && trace["gap"].is_null(), "{} {}", trace["now"], trace["gap"]);
        Ok(())
    })
}

/// Runs a `trireme` command and returns its JSON output. It runs as the administrator unless `args` names another user.
fn run_json(cluster: &Cluster, args: &str) -> anyhow::Result<Value> {
    let mut command = Command::new(trireme_binary()?);
    command.env("KUBECONFIG", cluster.kubeconfig()).args(args.split_whitespace()).args(["-o", "json"]);
    let output = command.output()?;
    if !output.status.success() {
        bail!("{}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Writes another cluster's keys, two kubeconfigs (one with its CA, one with its client certificate), and three
/// manifests: an invalid one, one for a new object, and one that creates the namespace it needs.
fn write_foreign_files(cluster: &Cluster) -> anyhow::Result<()> {
    let directory = cluster.state().join("foreign");
    let server = format!("https://127.0.0.1:{}", cluster.port("apiserver")?);
    let generated =
        Command::new(trireme_binary()?).args(["pki", "--server", &server, "--dir"]).arg(&directory).output()?;
    if !generated.status.success() {
        bail!("trireme pki: {}", String::from_utf8_lossy(&generated.stderr));
    }
    fs::copy(directory.join("admin.kubeconfig"), directory.join("server"))?;
    let ca = cluster.state().join("pki/ca.crt");
    let client = |extension| directory.join(format!("scheduler.{extension}"));
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "x",
        "clusters": [{"name": "x", "cluster": {"server": server, "certificate-authority": ca}}],
        "users": [{"name": "x", "user": {
            "client-certificate": client("crt"), "client-key": client("key"),
        }}],
        "contexts": [{"name": "x", "context": {"cluster": "x", "user": "x"}}],
    });
    fs::write(directory.join("client"), config.to_string())?;
    let invalid = WEB.replace("containerPort: 8080", "containerPort: 80800");
    fs::write(directory.join("wrong.yaml"), invalid)?;
    let shop = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
    let namespaced = WEB.replace("metadata:\n  name: web", "metadata:\n  namespace: shop\n  name: web");
    fs::write(directory.join("shop.yaml"), format!("{shop}\n---\n{namespaced}"))?;
    Ok(fs::write(directory.join("new.yaml"), WEB.replace("name: web", "name: new"))?)
}

fn create_pod(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    let spec = json!({"containers": [{"name": "echo", "image": "trireme.local/echo:1"}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    cluster.apply(&pod.to_string()).map(drop)
}

/// The API server and the kubelet record what is gone by the time that a user asks.
fn check_recorded_evidence(cluster: &Cluster) -> anyhow::Result<()> {
    // The API server learns of the webhook a moment after its creation.
    poll::until("a Pod whose webhook has failed open", LONG_TIMEOUT, || {
        cluster.kubectl("delete pod injected --ignore-not-found --now")?.ok()?;
        cluster.kubectl("run injected --image=trireme.local/echo:1 --labels=inject=yes")?.ok()?;
        poll::until("its spans", Duration::from_secs(20), || {
            check(cluster, ("pod/injected", "admission", "WebhookFailedOpen"))
        })
    })?;
    poll::until("the sockets of a container that its probe has stopped", LONG_TIMEOUT, || {
        let events = cluster.kubectl("get events --field-selector=involvedObject.name=port,reason=Listening")?.ok()?;
        let diagnosis = why(cluster, "pod/port")?;
        ensure!(
            events.contains(":8080/TCP") && diagnosis["sentence"].to_string().contains("but not on 8081/TCP"),
            "{diagnosis}"
        );
        Ok(())
    })
}

/// Breaks a Service, and repairs it with the remedy.
fn check_remedy(cluster: &Cluster) -> anyhow::Result<()> {
    let patch = json!({"spec": {"selector": {"app": "wbe"}}}).to_string();
    cluster.kubectl_with(&["patch", "service/web", "--patch", &patch], "")?.ok()?;
    let step = poll::until("a remedy", LONG_TIMEOUT, || {
        let mut diagnosis = why(cluster, "service/web")?;
        ensure!(diagnosis["change"]["fields"] == json!(["spec.selector.app"]), "{diagnosis}");
        Ok(diagnosis["remedy"][0].take())
    })?;
    ensure!(step["kind"] == "Service" && step["name"] == "web" && step["patchType"] == "json", "{step}");
    cluster.kubectl_with(&["patch", "service/web", "--type=json", "--patch", &step["patch"].to_string()], "")?.ok()?;
    poll::until("the Service is repaired", LONG_TIMEOUT, || check(cluster, ("service/web", "none", "Healthy")))
}

fn check_taint(checker: &mut Checker<'_>) -> anyhow::Result<()> {
    checker.cluster.kubectl("taint node node-1 dedicated=x:NoSchedule")?.ok()?;
    create_pod(checker.cluster, "taint")?;
    checker.check_all(&[("pod/taint", "scheduler", "UntoleratedTaint")]);
    checker.cluster.kubectl("taint node node-1 dedicated-")?.ok()?;
    Ok(())
}

/// The network plugin is missing, and the agent that would repair its configuration is paused.
fn check_network(checker: &mut Checker<'_>) -> anyhow::Result<()> {
    let directory = checker.cluster.state().join("nodes/1/cni");
    let file = fs::read_dir(&directory)?.next().context("no CNI configuration")??.path();
    let config = fs::read_to_string(&file)?;
    checker.cluster.signal("network-1", Signal::SIGSTOP)?;
    let create_without_plugin = || {
        fs::write(&file, config.replace("\"bridge\"", "\"gone\""))?;
        create_pod(checker.cluster, "network")
    };
    create_without_plugin()?;
    // containerd reloads the configuration in the background, so a Pod may still start with the old one.
    poll::until("the Pod's sandbox fails", LONG_TIMEOUT, || {
        if checker.cluster.kubectl("get pod network -o jsonpath={.status.phase}")?.stdout == "Running" {
            checker.cluster.kubectl("delete pod network --now")?.ok()?;
            create_without_plugin()?;
        }
        check(checker.cluster, ("pod/network", "network", "FailedCreatePodSandBox"))
    })?;
    fs::write(&file, config)?;
    checker.cluster.signal("network-1", Signal::SIGCONT)
}

/// The scheduler and the controllers are stopped. The proxy and DNS were stopped earlier.
fn check_components(checker: &mut Checker<'_>) -> anyhow::Result<()> {
    checker.cluster.kill("scheduler")?;
    checker.cluster.kill("controllers")?;
    create_pod(checker.cluster, "unscheduled")?;
    checker.cluster.apply(&WEB.replace("name: web", "name: late").replace("app: web", "app: late"))?;
    checker.check_all(&[
        ("pod/unscheduled", "scheduler", "SchedulerNotRunning"),
        ("service/web", "proxy", "ProxySilent"),
        ("service/outside", "dns", "DnsSilent"),
        ("deployment/late", "controllers", "ControllersNotRunning"),
        ("service/late", "controllers", "ControllersNotRunning"),
    ]);
    checker.cluster.start().map(drop)
}

/// containerd is unresponsive, but running containers continue.
fn check_runtime(checker: &mut Checker<'_>) -> anyhow::Result<()> {
    checker.cluster.signal("containerd-1", Signal::SIGSTOP)?;
    create_pod(checker.cluster, "unmade")?;
    checker.check_all(&[
        ("node/node-1", "runtime", "ContainerRuntimeNotReady"),
        ("pod/unmade", "runtime", "ContainerRuntimeNotReady"),
    ]);
    checker.cluster.signal("containerd-1", Signal::SIGCONT)
}

fn check_node(checker: &mut Checker<'_>) -> anyhow::Result<()> {
    checker.cluster.kill("kubelet-1")?;
    checker.check_all(&[("node/node-1", "node", "NodeStatusUnknown"), ("deployment/web", "node", "NodeStatusUnknown")]);
    Ok(())
}

/// Two of three members are down. Writes fail, but earlier data can still be read.
fn check_store(checker: &mut Checker<'_>) -> anyhow::Result<()> {
    checker.cluster.kill("store-2")?;
    checker.check_all(&[("node/node-1", "node", "NodeStatusUnknown")]);
    checker.cluster.kill("store-3")?;
    checker.check_all(&[("deployment/web", "store", "NoQuorum"), ("-f FOREIGN/new.yaml", "store", "NoQuorum")]);
    Ok(())
}
