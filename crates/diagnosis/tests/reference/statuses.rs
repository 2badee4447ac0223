//! The recorded faults lack the changes of statuses. These follow from how they were made: each application was healthy
//! before its mutation, and its Pods show what has happened since.

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::recording::{Recording, time, without_object};
use crate::{list, text};

/// How long a rollout of those applications takes.
const ROLLOUT: SignedDuration = SignedDuration::from_secs(2);
const COUNTERS: [&str; 6] =
    ["readyReplicas", "updatedReplicas", "replicas", "numberReady", "updatedNumberScheduled", "desiredNumberScheduled"];

pub(super) fn reconstruct(recording: &Recording<'_>, workload: &Value) -> Vec<Value> {
    let [kind, name] = [&workload["kind"], &workload["metadata"]["name"]].map(text);
    let starts_rollout = |change: &&Value| {
        let is_rolled_out = |path: String| path.starts_with("spec.template") || path == "spec.replicas";
        change["action"] != "Updated" || list(&change["fields"]).any(|field| is_rolled_out(text(&field["path"])))
    };
    let writes = Vec::from_iter(recording.changes(&kind, &name).filter(starts_rollout));
    let pods = recording.objects("Pod").filter(|pod| text(&pod["metadata"]["name"]).starts_with(&format!("{name}-")));
    let pods = Vec::from_iter(pods.filter(|pod| pod["metadata"]["deletionTimestamp"].is_null()));
    let newest = pods.iter().map(|pod| time(&pod["metadata"]["creationTimestamp"])).max().unwrap_or_default();
    let readiness = pods.iter().map(|pod| {
        let ready = list(&pod["status"]["conditions"]).find(|it| it["type"] == "Ready");
        ready.map_or((time(&pod["metadata"]["creationTimestamp"]), false), |it| {
            (time(&it["lastTransitionTime"]), it["status"] == "True")
        })
    });
    let readiness = Vec::from_iter(readiness);
    let failed = readiness.iter().filter(|(_, is_ready)| !is_ready).map(|(at, _)| *at).min();
    let mut changes = Vec::new();
    for (position, write) in writes.iter().enumerate() {
        let at = time(&write["time"]);
        changes.extend([without_object(write), status(at, 0)]);
        let ready_at = match (writes.get(position + 1), failed) {
            (Some(next), _) => Some(at + ROLLOUT).filter(|at| *at + ROLLOUT < time(&next["time"])),
            (None, Some(failed)) => Some(at.max(newest) + ROLLOUT).filter(|at| *at + ROLLOUT < failed),
            // Those times are in whole seconds.
            (None, None) => {
                readiness.iter().map(|(since, _)| *since + ROLLOUT / 2).max().map(|since| since.max(at + ROLLOUT / 2))
            }
        };
        changes.extend(ready_at.filter(|_| write["action"] != "Deleted").map(|at| status(at, 1)));
    }
    changes.extend(
        failed.filter(|at| changes.last().is_some_and(|last| time(&last["time"]) < *at)).map(|at| status(at, 0)),
    );
    changes
}

fn status(at: Timestamp, ready: u8) -> Value {
    let counters = COUNTERS.map(|name| json!({"path": format!("status.{name}"), "after": ready.to_string()}));
    let fields = [&counters[..], &[json!({"path": "status.unavailableReplicas"})]].concat();
    json!({"action": "Updated", "revision": 0, "time": at, "user": "", "fields": fields})
}
