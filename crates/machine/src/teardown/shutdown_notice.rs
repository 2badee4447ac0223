//! Reports a machine's Pods as not ready before it stops, so that the other machines send them no more traffic.
//!
//! The Node's condition stays. A taint for it would outlast a stop of the whole cluster, and evict the Pods at the next start.

use std::time::Duration;

use anyhow::Context as _;
use futures::future::{join_all, select_ok, try_join_all};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;
use trireme_client::{Client, Config, ListParams, Patch, PatchParams};
use trireme_cluster::{Plan, Process};

use crate::process::Processes;

const TIMEOUT: Duration = Duration::from_secs(5);
/// How long the Pods keep serving, until the controllers and every proxy have caught up.
const DRAIN_DELAY: Duration = Duration::from_secs(2);

/// Sends the notice with the credentials of these kubelets, which must have exited. A failure is only a warning, since
/// the Pods leave the endpoints anyway when their node times out.
pub(crate) fn send(processes: &Processes, plan: &Plan, kubelets: &[&Process]) {
    // The agent's balancer has exited too.
    let balancer = plan.agent.failover.as_ref().and_then(|failover| failover.balancer.as_ref());
    let registered =
        processes.known_servers().into_values().map(|server| format!("{}:{}", server.address, server.port));
    let servers = balancer.map(|balancer| Vec::from_iter(registered.chain(balancer.fallback[0].clone())));
    let notify = async {
        let notices = try_join_all(kubelets.iter().map(|kubelet| notify(kubelet, servers.as_deref())));
        if tokio::time::timeout(TIMEOUT, notices).await.context("no response")??.contains(&true) {
            tokio::time::sleep(DRAIN_DELAY).await;
        }
        anyhow::Ok(())
    };
    if let Err(error) = crate::runtime().map_err(Into::into).and_then(|runtime| runtime.block_on(notify)) {
        crate::notices::warn(format_args!("failed to take the Pods out of their Services: {error:#}"));
    }
}

/// Returns whether the node had Pods.
async fn notify(kubelet: &Process, servers: Option<&[String]>) -> anyhow::Result<bool> {
    let flag =
        |name: &str| kubelet.arguments.iter().find_map(|flag| flag.strip_prefix(name)).context("a flag is missing");
    let (node, config) = (flag("--hostname-override=")?, Config::from_kubeconfig(flag("--kubeconfig=")?, None)?);
    let own = [config.server.authority().to_owned()];
    let list = async |server: &String| {
        let client = Client::new(Config { server: format!("https://{server}").parse()?, ..config.clone() })?;
        let pods = client.api::<Pod>().list(&ListParams::default().fields(format!("spec.nodeName={node}"))).await?;
        anyhow::Ok((client, pods.items))
    };
    let ((client, pods), _) = select_ok(servers.unwrap_or(&own).iter().map(|server| Box::pin(list(server)))).await?;

    let (now, message) = (format!("{:.0}", Timestamp::now()), "node is shutting down");
    let ready = json!({"type": "Ready", "status": "False", "reason": "NodeShutdown", "message": message, "lastTransitionTime": now});
    let (parameters, not_ready) =
        (PatchParams::default(), Patch::Strategic(json!({"status": {"conditions": [ready]}})));
    let is_running = |pod: &&Pod| pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Running"));
    let patches = pods.iter().filter(is_running).map(async |pod| {
        let api = client.namespaced::<Pod>(pod.metadata.namespace.as_deref().unwrap_or_default());
        // It may have been deleted meanwhile.
        api.patch_status(pod.metadata.name.as_deref().unwrap_or_default(), &parameters, &not_ready).await.is_ok()
    });
    Ok(join_all(patches).await.contains(&true))
}
