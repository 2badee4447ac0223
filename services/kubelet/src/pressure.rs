//! The node's pressure conditions, and the admission of Pods while they last.

use crate::model::qos::{self, Class};
use crate::model::rejection::{Reason, Rejection};
use crate::model::view::{self, spec};
use k8s_openapi::api::core::v1::{Pod, Taint};
use trireme_client::placement::tolerates;

/// Which resources the node is low on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Pressure {
    /// The `MemoryPressure` condition.
    pub(crate) memory: bool,
    /// The `DiskPressure` condition.
    pub(crate) disk: bool,
    /// The `PIDPressure` condition.
    pub(crate) pids: bool,
}

impl Pressure {
    /// The reason and message with which a new Pod is rejected.
    ///
    /// Memory pressure alone rejects only BestEffort Pods. Disk and PID pressure reject all but critical Pods.
    pub(crate) fn rejection(self, pod: &Pod) -> Option<Rejection> {
        if self == Self::default() || qos::is_critical(pod) || !is_new(pod) {
            return None;
        }
        let is_memory_only = !self.disk && !self.pids;
        if is_memory_only && (qos::class(pod) != Class::BestEffort || tolerates_memory_pressure(pod)) {
            return None;
        }
        let conditions = [(self.memory, "MemoryPressure"), (self.disk, "DiskPressure"), (self.pids, "PIDPressure")];
        let names: Vec<&str> = conditions.into_iter().filter_map(|(is_set, name)| is_set.then_some(name)).collect();
        Some(Rejection::new(Reason::Pressure, format!("The node had condition: [{}]. ", names.join(" "))))
    }
}

/// A Pod with a start time was admitted before the kubelet restarted.
fn is_new(pod: &Pod) -> bool {
    let has_started = pod.status.as_ref().is_some_and(|status| status.start_time.is_some());
    !has_started && !view::is_terminal_phase(view::phase(pod)) && pod.metadata.deletion_timestamp.is_none()
}

fn tolerates_memory_pressure(pod: &Pod) -> bool {
    let taint =
        Taint { key: "node.kubernetes.io/memory-pressure".into(), effect: "NoSchedule".into(), ..Taint::default() };
    spec(pod).tolerations.iter().flatten().any(|toleration| tolerates(toleration, &taint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const MEMORY: Pressure = Pressure { memory: true, disk: false, pids: false };
    const MEMORY_AND_DISK: Pressure = Pressure { disk: true, ..MEMORY };

    fn message(pressure: Pressure, pod: Value) -> Option<String> {
        pressure.rejection(&serde_json::from_value(pod).unwrap()).map(|rejection| rejection.message)
    }

    #[test]
    fn memory_pressure_rejects_only_best_effort_pods() {
        let best_effort = json!({"spec": {"containers": [{"name": "c"}]}});
        let burstable = json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "1"}}}]}});
        let tolerant = json!({"spec": {"containers": [{"name": "c"}], "tolerations": [{"operator": "Exists"}]}});
        assert_eq!(message(Pressure::default(), best_effort.clone()), None);
        assert_eq!(message(MEMORY, best_effort).unwrap(), "The node had condition: [MemoryPressure]. ");
        for pod in [burstable, tolerant] {
            assert_eq!(message(MEMORY, pod.clone()), None);
            let both = "The node had condition: [MemoryPressure DiskPressure]. ";
            assert_eq!(message(MEMORY_AND_DISK, pod).unwrap(), both);
        }
    }

    #[test]
    fn critical_and_running_pods_are_admitted() {
        let critical = json!({"spec": {"containers": [], "priority": 2_000_000_000}});
        let running = json!({"spec": {"containers": []}, "status": {"startTime": "2026-01-01T00:00:00Z"}});
        assert_eq!([message(MEMORY_AND_DISK, critical), message(MEMORY_AND_DISK, running)], [None, None]);
    }
}
