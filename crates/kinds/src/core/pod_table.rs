//! The table for `kubectl get pods`.

use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::{conditions, meta};

use crate::table::{AGE, NAME, TableColumn, column, field, literal, wide};
use crate::{cells, json};

/// The table's columns.
pub(super) static TABLE: &[TableColumn] = &[
    NAME,
    column("Ready", "string", literal("The aggregate readiness state of this pod for accepting traffic."), |o, now| {
        summary(o, now).ready.into()
    }),
    column("Status", "string", literal("The aggregate status of the containers in this pod."), |o, now| {
        summary(o, now).reason.into()
    }),
    column(
        "Restarts",
        "string",
        literal(
            "The number of times the containers in this pod have been restarted and when the last container in this pod has restarted.",
        ),
        |o, now| summary(o, now).restarts.into(),
    ),
    AGE,
    wide("IP", "string", field("core.v1.PodStatus", "podIP"), |o, _| {
        json::list(o, "status.podIPs").first().map_or_else(|| "<none>".into(), |ip| cells::text_or(ip, "ip", "<none>"))
    }),
    wide("Node", "string", field("core.v1.PodSpec", "nodeName"), |o, _| cells::text_or(o, "spec.nodeName", "<none>")),
    wide("Nominated Node", "string", field("core.v1.PodStatus", "nominatedNodeName"), |o, _| {
        cells::text_or(o, "status.nominatedNodeName", "<none>")
    }),
    wide("Readiness Gates", "string", field("core.v1.PodSpec", "readinessGates"), |o, _| readiness_gates(o).into()),
];

fn readiness_gates(pod: &Value) -> String {
    let gates = json::list(pod, "spec.readinessGates");
    if gates.is_empty() {
        return "<none>".to_owned();
    }
    let passed = gates.iter().filter(|g| conditions::is_true(pod, json::str(g, "conditionType"))).count();
    format!("{passed}/{}", gates.len())
}

/// The three cells that summarize a Pod's containers.
struct Summary {
    ready: String,
    reason: String,
    restarts: String,
}

/// The running totals over a Pod's containers.
struct Tally {
    /// The latest reason found for the Pod's status.
    reason: String,
    ready: usize,
    restarts: Restarts,
}

/// The restart count and the time of the last restart.
#[derive(Default)]
struct Restarts {
    count: i64,
    last: Option<Timestamp>,
}

fn summary(pod: &Value, now: Timestamp) -> Summary {
    let phase = json::str(pod, "status.phase");
    let is_gated = json::list(pod, "status.conditions")
        .iter()
        .any(|c| c["type"] == "PodScheduled" && c["reason"] == "SchedulingGated");
    let reason = match json::str(pod, "status.reason") {
        _ if is_gated => "SchedulingGated",
        "" => phase,
        reason => reason,
    };
    let mut tally = Tally { reason: reason.to_owned(), ready: 0, restarts: Restarts::default() };
    let (initialized, sidecars) = tally.count_init_containers(pod);
    if initialized || conditions::is_true(pod, "Initialized") {
        tally.restarts = sidecars;
        tally.count_containers(pod);
    }
    let Tally { mut reason, ready, restarts } = tally;
    if meta::is_deleting(pod) {
        if json::str(pod, "status.reason") == "NodeLost" {
            reason = "Unknown".to_owned();
        } else if !matches!(phase, "Failed" | "Succeeded") {
            reason = "Terminating".to_owned();
        }
    }
    let restarts = match restarts.last {
        Some(last) if restarts.count > 0 => {
            format!("{} ({} ago)", restarts.count, cells::since(&Value::from(last.to_string()), now))
        }
        _ => restarts.count.to_string(),
    };
    let sidecars = json::list(pod, "spec.initContainers").iter().filter(|c| c["restartPolicy"] == "Always");
    let total = json::list(pod, "spec.containers").len() + sidecars.count();
    Summary { ready: format!("{ready}/{total}"), reason, restarts }
}

/// Why a container terminated.
fn termination_reason(terminated: &Value) -> String {
    match (json::str(terminated, "reason"), json::int(terminated, "signal")) {
        ("", 0) => format!("ExitCode:{}", json::int(terminated, "exitCode")),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

// === impl Tally ===

impl Tally {
    /// Counts the init containers up to the first that blocks the rest. Returns whether none blocks, and the sidecars'
    /// restarts.
    fn count_init_containers(&mut self, pod: &Value) -> (bool, Restarts) {
        let inits = json::list(pod, "spec.initContainers");
        let mut sidecars = Restarts::default();
        for (i, container) in json::list(pod, "status.initContainerStatuses").iter().enumerate() {
            let name = json::str(container, "name");
            let is_sidecar = inits.iter().any(|c| c["name"] == name && c["restartPolicy"] == "Always");
            self.restarts.add(container);
            if is_sidecar {
                sidecars.add(container);
            }
            let (terminated, waiting) =
                (&container["state"]["terminated"], json::str(container, "state.waiting.reason"));
            if !terminated.is_null() && json::int(terminated, "exitCode") == 0 {
                continue;
            }
            if is_sidecar && container["started"] == true {
                self.ready += usize::from(container["ready"] == true);
                continue;
            }
            self.reason = if !terminated.is_null() {
                format!("Init:{}", termination_reason(terminated))
            } else if !waiting.is_empty() && waiting != "PodInitializing" {
                format!("Init:{waiting}")
            } else {
                format!("Init:{i}/{}", inits.len())
            };
            return (false, sidecars);
        }
        (true, sidecars)
    }

    /// Counts the regular containers.
    fn count_containers(&mut self, pod: &Value) {
        let mut running = false;
        let mut error = None;
        for container in json::list(pod, "status.containerStatuses").iter().rev() {
            self.restarts.add(container);
            let (terminated, waiting) =
                (&container["state"]["terminated"], json::str(container, "state.waiting.reason"));
            if !waiting.is_empty() {
                self.reason = waiting.to_owned();
            } else if !terminated.is_null() {
                self.reason = termination_reason(terminated);
                if json::int(terminated, "exitCode") != 0 {
                    error = Some(self.reason.clone());
                }
            } else if container["ready"] == true && !container["state"]["running"].is_null() {
                running = true;
                self.ready += 1;
            }
        }
        // If only some containers completed, the others determine the Pod's status.
        if self.reason == "Completed" {
            if running && conditions::is_true(pod, "Ready") {
                self.reason = "Running".to_owned();
            } else if let Some(error) = error {
                self.reason = error;
            } else if running {
                self.reason = "NotReady".to_owned();
            }
        }
    }
}

// === impl Restarts ===

impl Restarts {
    fn add(&mut self, container: &Value) {
        self.count += json::int(container, "restartCount");
        let finished_at = json::str(container, "lastState.terminated.finishedAt").parse::<Timestamp>().ok();
        self.last = self.last.max(finished_at);
    }
}
