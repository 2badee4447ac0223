//! Reports an unschedulable Pod in its `PodScheduled` condition and an Event, and evicts the victims of preemption.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use serde_json::{Value, json};
use tracing::Instrument as _;
use trireme_client::events::reference;
use trireme_client::{Client, DeleteParams, Error, EventType, Patch, PatchParams, context};
use trireme_machinery::time;

use super::inputs::TaskResult;
use super::{Scheduler, SharedPod};
use crate::preemption::Victims;

/// The maximum length of an Event's note.
const MAX_NOTE_LENGTH: usize = 1024;
/// How often a status patch is repeated for a Pod that keeps changing.
const MAX_CONFLICTS: usize = 10;

/// Why a pod has no node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    /// No node is feasible.
    Unschedulable,
    /// The attempt ended in an error.
    SchedulerError,
}

impl Reason {
    fn as_str(self) -> &'static str {
        match self {
            Self::Unschedulable => "Unschedulable",
            Self::SchedulerError => "SchedulerError",
        }
    }
}

impl Scheduler {
    /// Reports a failed attempt and evicts its victims. The writes take a bind slot, so that they cannot pile up.
    pub(super) fn report_failure(
        &mut self,
        pod: &SharedPod,
        reason: Reason,
        message: String,
        victims: Option<Victims>,
    ) {
        let reason_and_action = ("FailedScheduling", "Scheduling");
        self.recorder.event(pod.pod.as_ref(), None, EventType::Warning, reason_and_action, truncate_note(&message));
        let nominated = victims.as_ref().map(|victims| victims.node.clone());
        let patch = status_patch(pod, reason, &message, nominated.as_deref(), self.deps.clock.now());
        if patch.is_none() && victims.is_none() {
            return;
        }
        let Some(fence) = self.fence(pod) else { return };
        let (client, recorder, pod) = (self.deps.client.clone(), self.recorder.clone(), pod.clone());
        let scheduler_name = self.deps.scheduler_name.clone();
        let now = self.deps.clock.now();
        let writes = async move {
            if let Some(patch) = patch {
                let patched = patch_unless_bound(&client, &pod, patch).await;
                if matches!(patched, Ok(false)) {
                    return TaskResult::Reported;
                }
                warn_on_error(&pod, "failed to update the PodScheduled condition", patched.map(drop));
            }
            for victim in victims.into_iter().flat_map(|victims| victims.pods) {
                if victim.is_terminating() {
                    continue;
                }
                let pods = client.namespaced::<Pod>(victim.namespace());
                let disruption = disruption_patch(&victim, &scheduler_name, now);
                let patched =
                    pods.patch_status(victim.name(), &PatchParams::default(), &Patch::Strategic(disruption)).await;
                warn_on_error(&victim, "failed to set the DisruptionTarget condition", patched.map(|_| ()));
                let deleted = pods.delete(victim.name(), &DeleteParams::uid(victim.uid())).await;
                if deleted.is_ok() {
                    metrics::counter!("scheduler_preemption_victims_total").increment(1);
                    let note = format!("Preempted by pod {} on node {}", pod.uid(), victim.node_name());
                    let reason_and_action = ("Preempted", "Preempting");
                    let preemptor = Some(reference(pod.pod.as_ref()));
                    recorder.event(&victim.metadata_only(), preemptor, EventType::Normal, reason_and_action, note);
                }
                warn_on_error(&victim, "failed to delete preemption victim", deleted.map(|_| ()));
            }
            TaskResult::Reported
        };
        let span = tracing::Span::current();
        self.write_in_slot(context::fenced(fence, writes).instrument(span));
    }
}

/// Patches the status only of a version that has no node. The binding of a later attempt can overtake this write, which
/// would then report a bound Pod as unschedulable. Returns whether the Pod still needs a node.
async fn patch_unless_bound(client: &Client, pod: &SharedPod, mut patch: Value) -> Result<bool, Error> {
    let pods = client.namespaced::<Pod>(pod.namespace());
    let mut conflicts = 0;
    patch["metadata"]["resourceVersion"] = pod.revision().to_string().into();
    loop {
        match pods.patch_status(pod.name(), &PatchParams::default(), &Patch::Strategic(patch.clone())).await {
            Err(error) if error.is_conflict() && !error.is_lease_lost() && conflicts < MAX_CONFLICTS => conflicts += 1,
            Err(error) if error.is_not_found() => return Ok(false),
            result => return result.map(|_| true),
        }
        let Some(current) = pods.get_opt(pod.name()).await? else { return Ok(false) };
        let is_bound = current.spec.and_then(|spec| spec.node_name).is_some_and(|node| !node.is_empty());
        if is_bound || current.metadata.uid.as_deref() != Some(pod.uid()) {
            return Ok(false);
        }
        patch["metadata"]["resourceVersion"] = current.metadata.resource_version.into();
    }
}

fn warn_on_error(pod: &SharedPod, message: &str, result: Result<(), Error>) {
    match result {
        Err(error) if !error.is_not_found() => tracing::warn!(pod = %pod.key(), "{message}: {error}"),
        _ => {}
    }
}

/// The patch for the Pod's status; `None` if it is up to date.
fn status_patch(
    pod: &SharedPod,
    reason: Reason,
    message: &str,
    nominated: Option<&str>,
    now: Timestamp,
) -> Option<Value> {
    let existing = condition(pod, "PodScheduled");
    let generation = pod.pod.metadata.generation;
    let is_current = existing.is_some_and(|existing| {
        existing.status == "False"
            && existing.reason.as_deref() == Some(reason.as_str())
            && existing.message.as_deref() == Some(message)
            && existing.observed_generation == generation
    });
    let nominated = nominated.filter(|node| *node != pod.nominated_node());
    if is_current && nominated.is_none() {
        return None;
    }
    let since = existing
        .filter(|existing| existing.status == "False")
        .and_then(|existing| existing.last_transition_time.as_ref());
    let mut condition = json!({
        "type": "PodScheduled",
        "status": "False",
        "reason": reason.as_str(),
        "message": message,
        "lastProbeTime": null,
        "lastTransitionTime": time::format(since.map_or(now, |since| since.0)),
    });
    if let Some(generation) = generation {
        condition["observedGeneration"] = generation.into();
    }
    let mut status = json!({"conditions": [condition]});
    if let Some(node) = nominated {
        status["nominatedNodeName"] = node.into();
    }
    Some(json!({"metadata": {"uid": pod.uid()}, "status": status}))
}

/// The patch for a victim's status.
fn disruption_patch(victim: &SharedPod, scheduler: &str, now: Timestamp) -> Value {
    let condition = json!({
        "type": "DisruptionTarget",
        "status": "True",
        "reason": "PreemptionByScheduler",
        "message": format!("{scheduler}: preempting to accommodate a higher priority pod"),
        "lastProbeTime": null,
        "lastTransitionTime": time::format(now),
    });
    json!({"metadata": {"uid": victim.uid()}, "status": {"conditions": [condition]}})
}

fn condition<'p>(pod: &'p SharedPod, name: &str) -> Option<&'p PodCondition> {
    let conditions = pod.pod.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.into_iter().flatten().find(|condition| condition.type_ == name)
}

pub(crate) fn truncate_note(message: &str) -> String {
    const ELLIPSIS: &str = " ...";
    if message.len() <= MAX_NOTE_LENGTH {
        return message.to_owned();
    }
    let mut end = MAX_NOTE_LENGTH - ELLIPSIS.len();
    while !message.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}{ELLIPSIS}", &message[..end])
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_client::Config;
    use trireme_testkit::MockApi;

    use super::*;
    use crate::model::PodInfo;
    use crate::testing::pod;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_late_report_changes_only_a_pod_that_is_still_pending() {
        let api = MockApi::start().await.unwrap();
        let client = Client::new(Config::from_kubeconfig(api.kubeconfig(), None).unwrap()).unwrap();
        for (part, field, is_reported) in
            [("spec", "nodeName", false), ("metadata", "uid", false), ("spec", "hostname", true)]
        {
            let pending = json!({"metadata": {"name": "p", "namespace": "default"}, "spec": {"containers": []}});
            let mut stored = api.put("pods", pending);
            let attempted = Arc::new(PodInfo::new(Arc::new(serde_json::from_value(stored.clone()).unwrap())));
            stored[part][field] = "changed".into();
            api.put("pods", stored);
            let patch = status_patch(&attempted, Reason::Unschedulable, "why", None, Timestamp::UNIX_EPOCH).unwrap();
            assert_eq!(patch_unless_bound(&client, &attempted, patch).await.unwrap(), is_reported, "{field}");
            assert_eq!(api.list("pods")[0]["status"]["conditions"][0]["status"] == "False", is_reported, "{field}");
        }
        let deleted = json!({"metadata": {"name": "deleted", "namespace": "default"}, "spec": {"containers": []}});
        let deleted = Arc::new(PodInfo::new(Arc::new(serde_json::from_value(deleted).unwrap())));
        assert!(!patch_unless_bound(&client, &deleted, json!({})).await.unwrap(), "a deleted Pod needs no node");
    }

    #[test]
    fn a_condition_is_written_once() {
        let now: Timestamp = "2026-01-02T03:04:05Z".parse().unwrap();
        let unreported = pod("p").set(&["metadata", "generation"], 1.into());
        let patch = status_patch(&unreported.info(), Reason::Unschedulable, "why", None, now).unwrap();
        let condition = &patch["status"]["conditions"][0];
        assert_eq!(condition["lastTransitionTime"], "2026-01-02T03:04:05Z");
        assert_eq!(condition["observedGeneration"], 1);
        let reported = || {
            pod("p")
                .set(&["metadata", "generation"], 1.into())
                .set(&["status", "conditions"], json!([condition]))
                .info()
        };
        let later = "2026-01-02T04:00:00Z".parse().unwrap();
        assert_eq!(status_patch(&reported(), Reason::Unschedulable, "why", None, later), None);
        let patch = status_patch(&reported(), Reason::Unschedulable, "else", Some("n1"), later).unwrap();
        assert_eq!(patch["status"]["nominatedNodeName"], "n1");
        assert_eq!(patch["status"]["conditions"][0]["lastTransitionTime"], "2026-01-02T03:04:05Z");
    }

    #[test]
    fn long_messages_are_truncated() {
        assert_eq!(truncate_note("short"), "short");
        let truncated = truncate_note(&"é".repeat(1000));
        assert!(truncated.len() <= MAX_NOTE_LENGTH && truncated.ends_with(" ..."));
    }
}
