//! Simulated nodes. A pending Pod on one becomes Ready, and a deleted one disappears. No other status is touched, so a
//! test can make a Pod fail or succeed.

use std::net::Ipv4Addr;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Container, Node, Pod};
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions, WatchEvent, WatchParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};
use tokio::time::sleep;

const RENEW_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Pods get the addresses after this one.
const POD_NETWORK: Ipv4Addr = Ipv4Addr::new(10, 244, 0, 0);

/// Runs until the process is killed.
pub(super) async fn simulate(client: Client, count: u8) -> anyhow::Result<()> {
    let names = Vec::from_iter((1..=count).map(|number| format!("node-{number}")));
    let heartbeats = async {
        let mut is_registered = false;
        loop {
            is_registered |= report(heartbeat(&client, &names, is_registered).await);
            sleep(if is_registered { RENEW_INTERVAL } else { RETRY_DELAY }).await;
        }
    };
    let pods = async {
        let mut last_address = POD_NETWORK;
        loop {
            report(follow_pods(&client, &names, &mut last_address).await);
            sleep(RETRY_DELAY).await;
        }
    };
    tokio::select! {
        never = heartbeats => never,
        never = pods => never,
    }
}

fn report(result: kube::Result<()>) -> bool {
    result.inspect_err(|error| eprintln!("simulated nodes: {error}")).is_ok()
}

async fn heartbeat(client: &Client, names: &[String], is_registered: bool) -> kube::Result<()> {
    let (nodes, leases) =
        (Api::<Node>::all(client.clone()), Api::<Lease>::namespaced(client.clone(), "kube-node-lease"));
    let params = PatchParams::apply("trireme-envtest").force();
    for name in names {
        if !is_registered {
            nodes.patch(name, &params, &Patch::Apply(node(name))).await?;
            nodes.patch_status(name, &params, &Patch::Apply(node(name))).await?;
        }
        let renewed = format!("{:.6}", Timestamp::now());
        let spec = json!({"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": renewed});
        let lease =
            json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}, "spec": spec});
        leases.patch(name, &params, &Patch::Apply(lease)).await?;
    }
    Ok(())
}

fn node(name: &str) -> Value {
    let (resources, now) = (json!({"cpu": "64", "memory": "256Gi", "ephemeral-storage": "1Ti", "pods": "250"}), now());
    let ready = json!({"type": "Ready", "status": "True", "lastHeartbeatTime": now, "lastTransitionTime": now});
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"}},
        "status": {"capacity": resources, "allocatable": resources, "conditions": [ready]},
    })
}

async fn follow_pods(client: &Client, nodes: &[String], last_address: &mut Ipv4Addr) -> kube::Result<()> {
    // A watch from version 0 begins with the existing Pods.
    let mut events = Api::<Pod>::all(client.clone()).watch(&WatchParams::default(), "0").await?.boxed();
    while let Some(event) = events.try_next().await? {
        let (WatchEvent::Added(pod) | WatchEvent::Modified(pod)) = event else { continue };
        if !pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()).is_some_and(|node| nodes.contains(node)) {
            continue;
        }
        let (pods, name) =
            (Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default()), pod.name_any());
        let result = if pod.metadata.deletion_grace_period_seconds.is_some_and(|seconds| seconds > 0) {
            let same_pod = Preconditions { uid: pod.uid(), resource_version: None };
            pods.delete(&name, &DeleteParams::default().grace_period(0).preconditions(same_pod)).await.map(drop)
        } else if pod
            .status
            .as_ref()
            .is_some_and(|it| it.phase.as_deref() == Some("Pending") && it.start_time.is_none())
        {
            *last_address = Ipv4Addr::from_bits(last_address.to_bits() + 1);
            let metadata = json!({"resourceVersion": pod.resource_version()});
            let patch = json!({"metadata": metadata, "status": running(&pod, *last_address)});
            pods.patch_status(&name, &PatchParams::default(), &Patch::Strategic(patch)).await.map(drop)
        } else {
            Ok(())
        };
        match result {
            // Another event follows.
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
            result => result?,
        }
    }
    Ok(())
}

fn running(pod: &Pod, address: Ipv4Addr) -> Value {
    let (spec, now) = (pod.spec.clone().unwrap_or_default(), now());
    let status = |container: &Container, is_running: bool| {
        let completed =
            json!({"terminated": {"exitCode": 0, "reason": "Completed", "startedAt": now, "finishedAt": now}});
        let state = if is_running { json!({"running": {"startedAt": now}}) } else { completed };
        json!({
            "name": container.name, "image": container.image, "imageID": "", "restartCount": 0,
            "ready": true, "started": is_running, "state": state,
        })
    };
    let is_sidecar = |container: &Container| container.restart_policy.as_deref() == Some("Always");
    let conditions = ["PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready"];
    json!({
        "phase": "Running",
        "startTime": now,
        "observedGeneration": pod.metadata.generation,
        "podIP": address,
        "podIPs": [{"ip": address}],
        "conditions": conditions.map(|kind| json!({"type": kind, "status": "True", "lastTransitionTime": now})),
        "initContainerStatuses": Vec::from_iter(spec.init_containers.iter().flatten().map(|it| status(it, is_sidecar(it)))),
        "containerStatuses": Vec::from_iter(spec.containers.iter().map(|it| status(it, true))),
    })
}

fn now() -> String {
    format!("{:.0}", Timestamp::now())
}
