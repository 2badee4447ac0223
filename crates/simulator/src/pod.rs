//! The status of a simulated Pod.
//!
//! A status is written when a Pod starts, when its annotation or its spec changes, at its deadline, and when it is
//! deleted. In between, a test may write any status of its own.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container, Pod, PodCondition};
use serde_json::{Value, json};
use trireme_machinery::{time, tree};
use trireme_testing::simulation::{self, ANNOTATION};

/// The exit code of a container that is killed when its Pod is deleted.
const KILLED: i32 = 137;

/// The state of a Pod's containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    Unready,
    /// They have exited with this code, and would be restarted.
    CrashLoop(i32),
    Exited(i32),
    /// The annotation has an unknown value.
    Invalid,
}

/// The status that a Pod should get next, as a strategic merge patch. `address` is called if it needs one.
#[must_use]
pub fn next_status(pod: &Pod, host_ip: &str, address: impl FnOnce() -> String, now: Timestamp) -> Option<Value> {
    let old = pod.status.clone().unwrap_or_default();
    if matches!(old.phase.as_deref(), Some("Succeeded" | "Failed")) {
        return None;
    }
    let behavior = simulation::behavior(pod.metadata.annotations.as_ref());
    // The message of the condition Ready records the annotation that the status follows.
    let message = behavior.map(|behavior| format!("{ANNOTATION}: {behavior}"));
    let followed = condition(pod, "Ready").and_then(|it| it.message.clone()).filter(|it| it.starts_with(ANNOTATION));
    let is_new = old.start_time.is_none() && old.phase.as_deref().is_none_or(|phase| phase == "Pending");
    let spec = pod.spec.clone().unwrap_or_default();
    let exit = |code| match spec.restart_policy.as_deref() {
        Some("Never" | "OnFailure") => State::Exited(code),
        _ => State::CrashLoop(code),
    };
    let is_overdue = deadline(pod).is_some_and(|deadline| deadline <= now);
    let is_current = old.observed_generation.is_none_or(|observed| Some(observed) == pod.metadata.generation);
    let state = match behavior {
        _ if is_overdue || pod.metadata.deletion_timestamp.is_some() => State::Exited(KILLED),
        _ if !is_new && is_current && message == followed => return None,
        None | Some("ready") => State::Ready,
        Some("unready") => State::Unready,
        Some("complete") => exit(0),
        Some("fail") => exit(1),
        Some(_) => State::Invalid,
    };
    // This process may not have seen the latest advance of the clock.
    let now = time::format(pod.metadata.creation_timestamp.as_ref().map_or(now, |created| now.max(created.0)));
    let started = old.start_time.map_or_else(|| now.clone(), |started| time::format(started.0));
    let ip = old.pod_ip.unwrap_or_else(|| if spec.host_network == Some(true) { host_ip.to_owned() } else { address() });
    let statuses = Statuses { pod, started: &started, now: &now };
    let init_state = |container: &Container| match state {
        _ if container.restart_policy.as_deref() != Some("Always") => None,
        State::Exited(_) => Some(state),
        _ => Some(State::Ready),
    };
    let init = spec.init_containers.iter().flatten().map(|it| statuses.container(it, init_state(it)));
    let mut status = json!({
        "phase": match state {
            State::Exited(0) => "Succeeded",
            State::Exited(_) => "Failed",
            State::Invalid => "Pending",
            _ => "Running",
        },
        "startTime": started,
        "observedGeneration": pod.metadata.generation,
        "podIP": ip,
        "podIPs": [{"ip": ip}],
        "conditions": statuses.conditions(state, message.as_deref()),
        "initContainerStatuses": Value::from_iter(init),
        "containerStatuses": Value::from_iter(spec.containers.iter().map(|it| statuses.container(it, Some(state)))),
    });
    if is_overdue {
        status["reason"] = json!("DeadlineExceeded");
        status["message"] = json!("Pod was active on the node longer than the specified deadline");
    }
    if !host_ip.is_empty() && old.host_ip.is_none() {
        status["hostIP"] = json!(host_ip);
        status["hostIPs"] = json!([{"ip": host_ip}]);
    }
    Some(status)
}

/// Whether a result of [`next_status`] reports the Pod as ready, or as having completed.
pub(crate) fn is_ready(status: &Value) -> bool {
    let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
    status["phase"] == "Succeeded" || tree::items(&status["conditions"]).any(is_ready)
}

/// When a running Pod exceeds its `activeDeadlineSeconds`.
pub(crate) fn deadline(pod: &Pod) -> Option<Timestamp> {
    let running = pod.status.as_ref().filter(|status| status.phase.as_deref() == Some("Running"))?;
    let seconds = pod.spec.as_ref()?.active_deadline_seconds?;
    running.start_time.as_ref()?.0.checked_add(SignedDuration::from_secs(seconds)).ok()
}

/// The patch for a Pod that the node controller has marked as not ready, although its containers are.
pub(crate) fn restore_readiness(pod: &Pod, now: Timestamp) -> Option<Value> {
    let is_true = |kind| condition(pod, kind).is_some_and(|condition| condition.status == "True");
    let ready = json!({"type": "Ready", "status": "True", "reason": null, "lastTransitionTime": time::format(now)});
    (is_true("ContainersReady") && !is_true("Ready")).then(|| json!({"conditions": [ready]}))
}

fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

struct Statuses<'a> {
    pod: &'a Pod,
    started: &'a str,
    now: &'a str,
}

impl Statuses<'_> {
    fn conditions(&self, state: State, message: Option<&str>) -> Value {
        let reason = match state {
            State::Ready => None,
            State::Exited(0) => Some("PodCompleted"),
            State::Exited(_) => Some("PodFailed"),
            _ => Some("ContainersNotReady"),
        };
        let all = [
            ("PodReadyToStartContainers", !matches!(state, State::Exited(_)), None, None),
            ("Initialized", true, None, None),
            ("Ready", reason.is_none(), reason, message),
            ("ContainersReady", reason.is_none(), reason, None),
            ("PodScheduled", true, None, None),
        ];
        Value::from_iter(all.map(|(kind, is_true, reason, message)| {
            let status = if is_true { "True" } else { "False" };
            let unchanged = condition(self.pod, kind).filter(|old| old.status == status);
            let since = unchanged.and_then(|old| old.last_transition_time.as_ref()).map(|since| time::format(since.0));
            let since = since.as_deref().unwrap_or(self.now);
            json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since})
        }))
    }

    /// Without a state, it is an init container that has completed.
    fn container(&self, container: &Container, state: Option<State>) -> Value {
        let name = &container.name;
        let id = format!("simulated://{}-{name}", self.pod.metadata.uid.as_deref().unwrap_or_default());
        let terminated = |code, finished: &str| {
            let reason = if code == 0 { "Completed" } else { "Error" };
            json!({"terminated": {
                "exitCode": code, "reason": reason, "startedAt": self.started, "finishedAt": finished, "containerID": id,
            }})
        };
        let waiting = |reason: &str, message: String| json!({"waiting": {"reason": reason, "message": message}});
        let mut status = json!({
            "name": name,
            "image": container.image,
            "imageID": container.image,
            "containerID": id,
            "restartCount": 0,
            "ready": matches!(state, None | Some(State::Ready)),
            "started": matches!(state, Some(State::Ready | State::Unready)),
        });
        status["state"] = match state {
            None => terminated(0, self.started),
            Some(State::Ready | State::Unready) => json!({"running": {"startedAt": self.started}}),
            Some(State::Exited(code)) => terminated(code, self.now),
            Some(State::CrashLoop(code)) => {
                status["restartCount"] = json!(1);
                status["lastState"] = terminated(code, self.now);
                waiting("CrashLoopBackOff", format!("back-off restarting failed container={name}"))
            }
            Some(State::Invalid) => waiting(
                "CreateContainerConfigError",
                format!("the annotation {ANNOTATION} must be ready, unready, complete or fail"),
            ),
        };
        status
    }
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    fn pod(restart_policy: &str, behavior: Option<&str>, status: &Value) -> Pod {
        let metadata = json!({"annotations": behavior.map(|behavior| json!({ANNOTATION: behavior}))});
        let spec = json!({"restartPolicy": restart_policy, "containers": [{"name": "c", "image": "i"}]});
        from_value(json!({"metadata": metadata, "spec": spec, "status": status})).unwrap()
    }

    fn next(pod: &Pod) -> Option<Value> {
        next_status(pod, "198.18.0.1", || "10.244.0.1".into(), Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn the_annotation_chooses_the_status_and_is_followed_once() {
        for (policy, behavior, phase, ready, state) in [
            ("Always", None, "Running", "True", "running"),
            ("Always", Some("unready"), "Running", "False", "running"),
            ("Always", Some("fail"), "Running", "False", "waiting"),
            ("Never", Some("fail"), "Failed", "False", "terminated"),
            ("OnFailure", Some("complete"), "Succeeded", "False", "terminated"),
            ("Never", Some("typo"), "Pending", "False", "waiting"),
        ] {
            let status = next(&pod(policy, behavior, &json!({"phase": "Pending"}))).unwrap();
            assert_eq!([&status["phase"], &status["conditions"][2]["status"]], [phase, ready], "{behavior:?}");
            assert!(status["containerStatuses"][0]["state"][state].is_object(), "{status}");
            assert_eq!(next(&pod(policy, behavior, &status)), None, "{behavior:?}");
        }
    }

    #[test]
    fn a_pod_recovers_without_the_annotation_but_a_tests_own_status_stays() {
        let unready = next(&pod("Always", Some("unready"), &json!({}))).unwrap();
        assert_eq!(next(&pod("Always", None, &unready)).unwrap()["conditions"][2]["status"], "True");
        let own = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "False"}]});
        assert_eq!(next(&pod("Always", None, &own)), None);
    }
}
