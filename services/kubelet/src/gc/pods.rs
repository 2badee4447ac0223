//! Decides which Pods' containers and log directories can be removed.

use crate::desired::Desired;
use crate::model::view;
use k8s_openapi::api::core::v1::Pod;
use std::sync::Arc;

/// The Pods that have succeeded or failed. Their containers are there only for `kubectl logs`.
///
/// The phase is the one stored in the API, so the containers' exit codes have been reported.
pub(super) fn finished(pods: Vec<Desired>) -> impl Iterator<Item = Arc<Pod>> {
    pods.into_iter().map(|desired| desired.pod).filter(|pod| view::is_terminal_phase(view::phase(pod)))
}

/// Returns the directories, named `NAMESPACE_NAME_UID`, whose Pod is no longer on the node.
pub(super) fn orphaned_logs(mut directories: Vec<String>, pods: &[Desired]) -> Vec<String> {
    directories.retain(|directory| match directory.split('_').collect::<Vec<_>>()[..] {
        [_, _, uid] => !pods.iter().any(|desired| view::uid(&desired.pod) == uid),
        _ => false,
    });
    directories
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use trireme_telemetry::Cause;

    fn pods() -> Vec<Desired> {
        let desired = |phase: &str| {
            let pod = json!({"metadata": {"uid": phase}, "status": {"phase": phase}});
            Desired::new(Arc::new(serde_json::from_value(pod).unwrap()), Cause::default())
        };
        ["Pending", "Running", "Succeeded", "Failed"].map(desired).into()
    }

    #[test]
    fn only_finished_pods_are_collected() {
        let uids: Vec<String> = finished(pods()).map(|pod| view::uid(&pod).to_owned()).collect();
        assert_eq!(uids, ["Succeeded", "Failed"]);
    }

    #[test]
    fn only_log_directories_of_unknown_pods_are_orphans() {
        let directories = ["ns_a_Running", "ns_b_Failed", "ns_a_deleted", "lost+found", "my_notes"].map(String::from);
        assert_eq!(orphaned_logs(directories.into(), &pods()), ["ns_a_deleted"]);
    }
}
