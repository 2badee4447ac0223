//! NodePools, with real nodes.

use std::{collections::BTreeSet, ffi::OsString, fs, path::Path, process::Command};

use anyhow::{Context as _, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use trireme_machine::{api::Agent, state::StateDir};
use trireme_proto::trireme::agent::v1::{CreateNodeRequest, DeleteNodeRequest};
use trireme_testkit::{Cluster, Collector, kubectl, poll, trireme_binary};

use crate::support::{LONG_TIMEOUT, is_ready, wait_for, wait_for_ready_pods, without_add_ons};

const POOL: &str = include_str!("../../examples/node-pool/pool.yaml");
const MEMBERS: &str = "/api/v1/nodes?labelSelector=trireme.dev/node-pool";
/// The trace of the requests that a test makes itself.
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const WORKLOAD: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: work}
spec:
  selector: {matchLabels: {app: work}}
  template:
    metadata: {labels: {app: work}}
    spec:
      nodeSelector: {workload: batch, topology.kubernetes.io/zone: local-b}
      containers: [{name: c, image: 'trireme.local/echo:1', resources: {requests: {cpu: 600m}}}]
";

fn apply_pool(cluster: &Cluster, spec: &Value) -> anyhow::Result<()> {
    poll::until("the NodePool resource", LONG_TIMEOUT, || cluster.apply(POOL))?;
    cluster.kubectl(&format!("patch nodepool batch --type=merge -p {}", json!({"spec": spec})))?.ok().map(drop)
}

/// Waits until the pools have this many Nodes, all Ready, and the host as many instances. Returns their names.
fn wait_for_nodes(cluster: &Cluster, count: usize, except: &str) -> anyhow::Result<Vec<String>> {
    wait_for(cluster, &format!("{count} nodes"), |api| {
        let nodes = api.list(MEMBERS)?;
        let names = Vec::from_iter(nodes.iter().filter_map(|node| Some(node["metadata"]["name"].as_str()?.to_owned())));
        ensure!(nodes.len() == count && nodes.iter().all(is_ready) && !names.contains(&except.to_owned()), "{names:?}");
        let kubelets = cluster.processes()?.iter().filter(|name| name.starts_with("kubelet")).count();
        let directories = fs::read_dir(cluster.state().join("nodes"))?.count();
        ensure!([kubelets, directories] == [count + 1; 2], "{kubelets} kubelets, {directories} directories");
        Ok(names)
    })
}

fn key_files(cluster: &Cluster) -> anyhow::Result<BTreeSet<OsString>> {
    fs::read_dir(cluster.state().join("pki"))?.map(|file| Ok(file?.file_name())).collect()
}

/// Makes the agent create a node of a pool, and delete it again after `work`.
pub(crate) fn with_node<T>(state: &Path, name: &str, work: impl Fn() -> anyhow::Result<T>) -> anyhow::Result<()> {
    let agent = Agent::of(&StateDir::existing(state).unwrap().processes())?;
    trireme_machine::runtime()?.block_on(async {
        let create = CreateNodeRequest { name: name.to_owned(), ..CreateNodeRequest::default() };
        agent.client().create_node(in_trace(create)?).await?;
        work()?;
        agent.client().delete_node(in_trace(DeleteNodeRequest { name: name.to_owned() })?).await?;
        Ok(())
    })
}

/// A request that belongs to the trace [`TRACE`].
fn in_trace<T>(message: T) -> anyhow::Result<tonic::Request<T>> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("traceparent", format!("00-{TRACE}-00f067aa0ba902b7-01").parse()?);
    Ok(request)
}

fn wait_for_diagnosis(cluster: &Cluster, object: &str, expected: &[&str]) -> anyhow::Result<()> {
    poll::until(&format!("{expected:?}"), LONG_TIMEOUT, || {
        let mut why = Command::new(trireme_binary()?);
        why.args(["why", object, "--kubeconfig"]).arg(cluster.kubeconfig());
        let text = kubectl::run(why, "")?.stdout;
        ensure!(expected.iter().all(|part| text.contains(part)), "{text}");
        Ok(())
    })
}

#[test]
fn an_apply_that_does_not_fit_is_one_trace_and_the_pool_shrinks_afterwards() -> anyhow::Result<()> {
    let collector = Collector::start()?;
    let cluster = Cluster::up(without_add_ons(&format!("--no-console --otlp {}", collector.url())))?;
    let keys = key_files(&cluster)?;
    apply_pool(&cluster, &json!({"idleSeconds": 1, "maxSize": 1}))?;
    cluster.apply(WORKLOAD)?;
    let pod = wait_for_ready_pods(&cluster, "app=work", 1)?.remove(0);
    let node = pod["spec"]["nodeName"].as_str().context("nodeName")?;
    assert_eq!(cluster.kubectl(&format!("get node {node} -o jsonpath={{.status.allocatable.cpu}}"))?.ok()?, "1");
    assert_eq!(cluster.kubectl(&format!("get node {node} -o jsonpath={{.status.allocatable.memory}}"))?.ok()?, "1Gi");
    poll::until("one trace", LONG_TIMEOUT, || {
        let spans = collector.spans();
        let start = spans.iter().find(|span| span.name == "cri.StartContainer").context("no container has started")?;
        let names = Vec::from_iter(spans.iter().filter(|span| span.trace == start.trace).map(|span| &span.name));
        for expected in [
            "POST /apis/apps/v1",
            "schedule ",
            "reconcile autoscaler",
            "POST /api/v1/nodes",
            "cloud.CreateInstance",
            "trireme.agent.v1.Machine/CreateNode",
        ] {
            ensure!(names.iter().any(|name| name.starts_with(expected)), "{expected} is not in {names:?}");
        }
        Ok(())
    })?;

    cluster.kubectl("scale deployment work --replicas=2")?.ok()?;
    wait_for_diagnosis(&cluster, "deployment/work", &["NodePool batch is at its maxSize of 1"])?;
    cluster.kubectl("delete deployment work")?.ok()?;
    wait_for_nodes(&cluster, 0, "")?;
    cluster.kubectl(r#"patch nodepool batch --type=merge -p {"spec":{"minSize":1}}"#)?.ok()?;
    let member = wait_for_nodes(&cluster, 1, "")?.remove(0);
    let mut node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "ca"}});
    let member = cluster.kubectl(&format!("get node {member} -o json"))?.json()?;
    node["metadata"]["ownerReferences"] = member["metadata"]["ownerReferences"].clone();
    node["metadata"]["labels"] = json!({"trireme.dev/node-pool": "batch"});
    let as_node = ["create", "-f", "-", "--as=system:node:ca", "--as-group=system:nodes"];
    let error = cluster.kubectl_with(&as_node, &node.to_string())?.stderr;
    assert!(error.contains("is not allowed to set ownerReferences"), "{error}");
    cluster.kubectl("delete nodepool batch --cascade=orphan --timeout=120s")?.ok()?;
    wait_for_nodes(&cluster, 0, "")?;
    // The names of two CAs' files end in this node's name.
    // The cloud-controller is paused, so that it does not delete the node as an orphan.
    cluster.signal("cloud-controller", Signal::SIGSTOP)?;
    with_node(&cluster.state(), "ca", || Ok(()))?;
    cluster.signal("cloud-controller", Signal::SIGCONT)?;
    poll::until("a forwarded request in its caller's trace", LONG_TIMEOUT, || {
        ensure!(collector.spans().iter().any(|span| span.trace == TRACE && span.name.ends_with("/DeleteNode")));
        Ok(())
    })?;
    poll::until("only the nodes' own keys are deleted", LONG_TIMEOUT, || {
        let remaining = key_files(&cluster)?;
        ensure!(remaining == keys, "{:?}", remaining.symmetric_difference(&keys));
        Ok(())
    })?;

    cluster.apply(&POOL.replace("name: batch", "name: huge").replace("cpu: 1,", "cpu: 4096,"))?;
    cluster.apply(&WORKLOAD.replace("600m", "'2000'"))?;
    wait_for_diagnosis(&cluster, "deployment/work", &["cloud-controller: FailedScaleUp", "cannot have 4096 CPUs"])?;
    wait_for_diagnosis(&cluster, "nodepool/huge", &["cloud-controller: CreateFailed"])?;
    cluster.apply(
        &POOL
            .replace("name: batch", "name: invalid")
            .replace("workload:", "a b:")
            .replace("maxSize: 3", "maxSize: 1\n  minSize: 1"),
    )?;
    wait_for_diagnosis(
        &cluster,
        "nodepool/invalid",
        &["CreateFailed", "Node \"invalid\" is invalid: metadata.labels"],
    )?;
    cluster.kubectl("delete nodepool invalid huge --timeout=120s")?.ok()?;
    wait_for_nodes(&cluster, 0, "").map(drop)
}

#[test]
fn a_killed_node_is_replaced_and_budgets_and_volumes_hold_nodes() -> anyhow::Result<()> {
    let settings = "--set=controllers.node-monitor-grace-period=15s --set=kubelet.node-lease-duration-seconds=8";
    let cluster = Cluster::up(without_add_ons(&format!("--no-console {settings}")))?;
    let kubectl = |line: &str| cluster.kubectl(line)?.ok();
    apply_pool(&cluster, &json!({"unhealthySeconds": 1, "zones": ["local-b"]}))?;
    kubectl("scale nodepool batch --replicas=1")?;
    let first = wait_for_nodes(&cluster, 1, "")?.remove(0);

    // The agent restarts the cloud-controller, which is killed as each step begins.
    cluster.kill("kubelet-101")?;
    for reason in ["RemovingNode", "CreatedNode"] {
        wait_for(&cluster, reason, |api| {
            let nodes = api.list(MEMBERS)?;
            let is_reached = |node: &Value| match reason {
                "RemovingNode" => {
                    node.to_string().contains("trireme.dev/draining") || node["metadata"]["name"] != *first
                }
                _ => node["metadata"]["name"] != *first,
            };
            ensure!(nodes.iter().any(is_reached));
            Ok(kill(Pid::from_raw(cluster.pid("cloud-controller")?), Signal::SIGKILL)?)
        })?;
    }
    let second = wait_for_nodes(&cluster, 1, &first)?.remove(0);

    cluster.apply(WORKLOAD)?;
    wait_for_ready_pods(&cluster, "app=work", 1)?;
    kubectl("create poddisruptionbudget work --selector=app=work --min-available=1")?;
    let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [
        {"key": "kubernetes.io/hostname", "operator": "In", "values": [second]}]}]}});
    let spec = json!({"capacity": {"storage": "1Mi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": "/srv"}, "nodeAffinity": affinity});
    cluster.apply(
        &json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "data"}, "spec": spec})
            .to_string(),
    )?;
    // The node returns with the cluster.
    cluster.stop()?;
    cluster.start()?;
    assert_eq!(wait_for_nodes(&cluster, 1, "")?, [second.as_str()]);
    kubectl("delete nodepool batch --wait=false")?;
    wait_for_diagnosis(&cluster, "nodepool/batch", &["holds a local volume"])?;
    kubectl("wait pod --selector=app=work --for=condition=Ready --timeout=120s")?;
    kubectl("delete persistentvolume data")?;
    wait_for_diagnosis(&cluster, "nodepool/batch", &["failed to evict Pod default/work-", "disruption budget"])?;
    kubectl("delete poddisruptionbudget work")?;
    kubectl("wait nodepool/batch --for=delete --timeout=120s")?;
    wait_for_nodes(&cluster, 0, "").map(drop)
}

#[test]
fn a_drain_moves_a_pod_that_tolerates_all_taints_and_stops_the_daemons_gracefully() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons("--no-console"))?;
    let hooks = tempfile::tempdir()?;
    apply_pool(&cluster, &json!({"replicas": 1}))?;
    let node = wait_for_nodes(&cluster, 1, "")?.remove(0);
    let workload = |kind: &str, name: &str, spec: Value| {
        let labels = json!({"app": name});
        let spec =
            json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}});
        cluster.apply(
            &json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}).to_string(),
        )?;
        wait_for_ready_pods(&cluster, &format!("app={name}"), 1)
    };
    let everything = json!([{"operator": "Exists"}]);
    let agent = json!({"name": "c", "image": "trireme.local/echo:1", "securityContext": {"runAsUser": 0},
        "volumeMounts": [{"name": "hooks", "mountPath": "/hooks"}], "lifecycle": {"preStop": {"exec": {"command": ["/echo", "write", "/hooks/ran", "yes"]}}}});
    let spec = json!({"nodeSelector": {"workload": "batch"}, "tolerations": everything, "containers": [agent],
        "terminationGracePeriodSeconds": 3, "volumes": [{"name": "hooks", "hostPath": {"path": hooks.path()}}]});
    workload("DaemonSet", "agent", spec)?;
    let preference =
        json!({"weight": 100, "preference": {"matchExpressions": [{"key": "workload", "operator": "Exists"}]}});
    let spec = json!({"tolerations": everything, "containers": [{"name": "c", "image": "trireme.local/echo:1"}],
        "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [preference]}}});
    assert_eq!(workload("Deployment", "web", spec)?[0]["spec"]["nodeName"], node.as_str());

    apply_pool(&cluster, &json!({"idleSeconds": 1}))?;
    wait_for_nodes(&cluster, 0, "")?;
    assert_eq!(wait_for_ready_pods(&cluster, "app=web", 1)?[0]["spec"]["nodeName"], "node-1");
    let created = cluster
        .kubectl("get events --field-selector=reason=SuccessfulCreate,involvedObject.kind=ReplicaSet -o name")?
        .ok()?;
    assert!(created.lines().count() <= 2, "{created}");
    assert!(hooks.path().join("ran").exists());
    Ok(())
}
