//! Polls the runtime's health: every few seconds, and more often while it or its network is not ready.

use crate::cri::Cri;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;
use trireme_proto::runtime::v1 as pb;

const HEALTHY_POLL_INTERVAL: Duration = Duration::from_secs(5);
const UNHEALTHY_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Whether the Pod network is ready, with the runtime's message if it is not.
pub(crate) type Network = Result<(), String>;

/// The features that the runtime reports; older runtimes report none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Features {
    /// It supports `supplementalGroupsPolicy`.
    pub(crate) groups_policy: bool,
    /// The runtime handlers that support recursive read-only mounts.
    pub(crate) read_only_below: BTreeSet<String>,
    /// Handlers that support user namespaces.
    pub(crate) user_namespaces: BTreeSet<String>,
}

/// The health that the runtime reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Condition {
    /// Whether the runtime responds and is ready (`RuntimeReady`).
    pub(crate) runtime: Result<(), String>,
    /// Whether the Pod network is ready (`NetworkReady`).
    pub(crate) network: Network,
}

impl Default for Condition {
    fn default() -> Self {
        let unknown = "container runtime status check may not have completed yet".to_owned();
        Self { runtime: Err(unknown.clone()), network: Err(unknown) }
    }
}

/// Polls the runtime and publishes changes, until cancelled.
pub(crate) async fn poll_status(
    cri: Cri,
    health: watch::Sender<Condition>,
    network: watch::Sender<Network>,
    features_tx: watch::Sender<Features>,
) {
    loop {
        let condition = match cri.status().await {
            Ok(response) => {
                publish(&features_tx, features(&response));
                parse_condition(&response.status.unwrap_or_default())
            }
            Err(error) => {
                let down = format!("container runtime is down: {error}");
                Condition { runtime: Err(down.clone()), network: Err(down) }
            }
        };
        let is_healthy = condition.runtime.is_ok() && condition.network.is_ok();
        publish(&network, condition.network.clone());
        publish(&health, condition);
        tokio::time::sleep(if is_healthy { HEALTHY_POLL_INTERVAL } else { UNHEALTHY_POLL_INTERVAL }).await;
    }
}

/// The features in a runtime's status.
pub(crate) fn features(response: &pb::StatusResponse) -> Features {
    let has_recursive_read_only =
        |handler: &&pb::RuntimeHandler| handler.features.is_some_and(|features| features.recursive_read_only_mounts);
    let has_userns = |handler: &&pb::RuntimeHandler| handler.features.is_some_and(|features| features.user_namespaces);
    Features {
        user_namespaces: response
            .runtime_handlers
            .iter()
            .filter(has_userns)
            .map(|handler| handler.name.clone())
            .collect(),
        groups_policy: response.features.is_some_and(|features| features.supplemental_groups_policy),
        read_only_below: response
            .runtime_handlers
            .iter()
            .filter(has_recursive_read_only)
            .map(|handler| handler.name.clone())
            .collect(),
    }
}

fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| {
        let has_changed = *current != value;
        *current = value;
        has_changed
    });
}

fn parse_condition(status: &pb::RuntimeStatus) -> Condition {
    let find = |name: &str| match status.conditions.iter().find(|condition| condition.r#type == name) {
        Some(condition) if condition.status => Ok(()),
        Some(condition) => Err(format!("{name}=false reason:{} message:{}", condition.reason, condition.message)),
        None => Err(format!("{name}=false reason: message:")),
    };
    Condition {
        runtime: find("RuntimeReady").map_err(|reason| format!("container runtime not ready: {reason}")),
        network: find("NetworkReady").map_err(|reason| format!("container runtime network not ready: {reason}")),
    }
}
