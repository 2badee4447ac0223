//! Starts and stops the Pods of simulated nodes.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::json;
use trireme_client::{
    Action, Change, Client, Controller, DeleteParams, Informer, Object as _, ObjectKey, Patch, PatchParams,
    ReconcileError, Reconciler, Tasks,
};
use trireme_telemetry::{SpanExt as _, attributes::READY};

use crate::{Kubelet, WORKERS, is_silent, pod};

pub(crate) const BY_NODE: &str = "node";
const BY_ADDRESS: &str = "address";
/// Pods get the addresses after this one.
const NETWORK: Ipv4Addr = Ipv4Addr::new(10, 244, 0, 0);
const NETWORK_SIZE: u32 = 1 << 18;
const DEADLINE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) fn informer(client: &Client, tasks: &Tasks) -> Informer<Pod> {
    let node = |pod: &Pod| Vec::from_iter(pod.spec.as_ref().and_then(|spec| spec.node_name.clone()));
    let address = |pod: &Pod| Vec::from_iter(pod.status.as_ref().and_then(|status| status.pod_ip.clone()));
    Informer::builder(client).index(BY_NODE, node).index(BY_ADDRESS, address).start(tasks)
}

pub(crate) async fn run(kubelet: Kubelet) {
    let pods = kubelet.pods.store();
    let on_node = move |change: &Change<Node>| match change {
        Change::Updated { old, new } if is_silent(old) == is_silent(new) => Vec::new(),
        change => pods.by_index(BY_NODE, &change.object().key().name).iter().map(|pod| pod.key()).collect(),
    };
    let controller = Controller::new("simulated-pod").watch(&kubelet.pods, |pod| vec![pod.key()]);
    let controller = controller.depends_on(&kubelet.nodes, on_node);
    controller.run(WORKERS, Arc::new(Pods { kubelet, addresses_given: AtomicU32::new(0) })).await;
}

struct Pods {
    kubelet: Kubelet,
    addresses_given: AtomicU32,
}

#[async_trait::async_trait]
impl Reconciler for Pods {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Kubelet { client, nodes, pods, .. } = &self.kubelet;
        let Some(pod) = pods.store().get(key) else { return Ok(Action::Done) };
        let node = pod.spec.as_ref().and_then(|spec| nodes.store().find("", spec.node_name.as_ref()?));
        let Some(node) = node.filter(|node| !is_silent(node)) else { return Ok(Action::Done) };
        let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let host_ip = addresses.find(|it| it.type_ == "InternalIP").map_or("", |it| &it.address);

        let api = client.namespaced::<Pod>(&key.namespace);
        let version = &pod.metadata.resource_version;
        if let Some(status) = pod::next_status(&pod, host_ip, || self.free_address(), self.kubelet.now()) {
            let is_ready = pod::is_ready(&status);
            let patch = json!({"metadata": {"resourceVersion": version}, "status": status});
            api.patch_status(&key.name, &PatchParams::default(), &Patch::Strategic(patch)).await?;

            // `trireme trace` finds the end of a Pod's start by this attribute.
            if is_ready {
                tracing::Span::current().attribute(READY, "start");
            }
        } else if pod.metadata.deletion_grace_period_seconds.is_some_and(|seconds| seconds > 0) {
            // After a reset, a Pod with the same UID may be running again.
            let mut params = DeleteParams::default().grace(0);
            params.preconditions.get_or_insert_default().resource_version.clone_from(version);
            api.delete(&key.name, &params).await?;
        }
        // The clock may be advanced at any time.
        Ok(pod::deadline(&pod).map_or(Action::Done, |_| Action::RequeueAfter(DEADLINE_CHECK_INTERVAL)))
    }
}

impl Pods {
    /// Pods from a checkpoint or from a fork's source have addresses too.
    fn free_address(&self) -> String {
        let numbers = (0..NETWORK_SIZE).map(|_| self.addresses_given.fetch_add(1, Ordering::Relaxed) % NETWORK_SIZE);
        let mut addresses = numbers.map(|number| Ipv4Addr::from_bits(NETWORK.to_bits() + number + 1).to_string());
        addresses.find(|it| self.kubelet.pods.store().count_by_index(BY_ADDRESS, it) == 0).unwrap_or_default()
    }
}
