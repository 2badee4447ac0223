//! Writes Pod statuses to the API server.
//!
//! A worker must not wait for the API server, because containers are restarted even while the control plane is down.
//! This actor holds the newest unwritten status of each Pod and retries it, with one request in flight per Pod.

use super::conditions::{RESIZE_TYPES, is_kubelet_disruption, is_kubelet_owned};
use super::write_tracker::WriteTracker;
use crate::api::Pods;
use crate::desired::Desired;
use crate::error::{Error, Result};
use crate::model::view;
use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, Handler, Message, WrapFuture as _};
use k8s_openapi::api::core::v1::{PodCondition, PodStatus};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tracing::Instrument as _;
use trireme_service::Backoff;
use trireme_service::actor::{self, Address, Limits};

/// The object that is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    /// Its namespace.
    pub(crate) namespace: String,
    /// Its name.
    pub(crate) name: String,
    /// Its UID, which guards against writing to another Pod with the same name.
    pub(crate) uid: String,
}

impl Target {
    /// The Pod itself or its mirror Pod, or `None` if it has no object in the API.
    pub(crate) fn for_pod(desired: &Desired) -> Option<Self> {
        let pod = match &desired.mirror {
            Some(mirror) => mirror,
            None if view::is_static(&desired.pod) => return None,
            // A restore may bring the Pod back with the same UID. A terminal status would then keep it from starting.
            None if desired.gone => return None,
            None => &desired.pod,
        };
        Some(Self {
            namespace: view::namespace(pod).to_owned(),
            name: view::name(pod).to_owned(),
            uid: view::uid(pod).to_owned(),
        })
    }
}

/// A status to be written.
#[derive(Debug, Clone)]
pub(crate) struct Report {
    /// The object to write to.
    pub(crate) target: Target,
    /// The status.
    pub(crate) status: PodStatus,
    /// The span of the sync that produced the status.
    pub(crate) span: tracing::Span,
    /// The Pod has been removed from this node: delete it after its status is written.
    pub(crate) delete: bool,
    /// Where the outcome is recorded.
    pub(crate) written: WriteTracker,
    /// The report's sequence number in `written`.
    pub(crate) number: u64,
}

impl Message for Report {
    type Result = ();
}

/// The reporter's address. Without an API server, reports are discarded.
#[derive(Clone)]
pub(crate) struct Reporter {
    address: Option<Address<Writer>>,
}

impl Reporter {
    /// Starts the reporter, which writes through `pods`.
    pub(crate) fn start(pods: Option<Arc<dyn Pods>>) -> Self {
        let address = pods.map(|pods| {
            let limits = Limits { mailbox: 4096, ..Limits::default() };
            actor::spawn("status reporter", move || Writer { pods: pods.clone(), slots: HashMap::new() }, limits)
        });
        Self { address }
    }

    /// Queues a report. It replaces an earlier one for the same Pod that has not been written yet.
    pub(crate) fn send(&self, report: Report) {
        let Some(address) = &self.address else { return };
        let (written, number) = (report.written.clone(), report.number);
        if let Err(error) = address.try_send(report) {
            // The next sync finds that the API server has an older status, and reports again.
            written.mark_finished(number, None);
            tracing::warn!(%error, "failed to queue status report");
        }
    }
}

/// The actor that writes statuses.
struct Writer {
    pods: Arc<dyn Pods>,
    slots: HashMap<String, Slot>,
}

/// The queue of one Pod: the report that waits while another is being written.
#[derive(Default)]
struct Slot {
    waiting: Option<Report>,
}

impl Actor for Writer {
    type Context = Context<Self>;
}

impl Handler<Report> for Writer {
    type Result = ();

    fn handle(&mut self, report: Report, ctx: &mut Context<Self>) {
        let uid = report.target.uid.clone();
        match self.slots.get_mut(&uid) {
            Some(slot) => {
                let delete = report.delete || slot.waiting.as_ref().is_some_and(|waiting| waiting.delete);
                slot.waiting = Some(Report { delete, ..report });
            }
            None => {
                self.slots.insert(uid, Slot::default());
                self.write(report, ctx);
            }
        }
    }
}

impl Writer {
    fn write(&mut self, report: Report, ctx: &mut Context<Self>) {
        let (pods, span) = (self.pods.clone(), report.span.clone());
        let write = write_until_done(pods, report).instrument(span).into_actor(self);
        ctx.spawn(write.map(
            |uid, writer, ctx| match writer.slots.get_mut(&uid).and_then(|slot| slot.waiting.take()) {
                Some(next) => writer.write(next, ctx),
                None => {
                    writer.slots.remove(&uid);
                }
            },
        ));
    }
}

/// Retries until the API server accepts the status or rejects it permanently.
async fn write_until_done(pods: Arc<dyn Pods>, report: Report) -> String {
    let revision = try_until_done(&*pods, &report).await;
    report.written.mark_finished(report.number, revision);
    report.target.uid
}

/// Returns the revision of the write, if it succeeded.
async fn try_until_done(pods: &dyn Pods, report: &Report) -> Option<i64> {
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    loop {
        match write_once(pods, report).await {
            Ok(revision) => return Some(revision),
            // A Pod that was deleted or replaced needs no status.
            Err(Error::NotFound(_) | Error::Replaced(_)) => return None,
            Err(Error::Refused(error)) => {
                tracing::error!(error, pod = report.target.name, "API server rejected Pod status");
                return None;
            }
            Err(error) => {
                tracing::info!(%error, pod = report.target.name, "failed to update Pod status; retrying");
            }
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn write_once(pods: &dyn Pods, report: &Report) -> Result<i64> {
    let Target { namespace, name, uid } = &report.target;
    let result = pods.patch_status(namespace, name, patch(uid, &report.status)).await;
    // A terminated Pod is deleted even if its last status was rejected.
    if report.delete && matches!(result, Ok(_) | Err(Error::Refused(_))) {
        pods.delete_now(namespace, name, uid).await?;
    }
    let version = result?.metadata.resource_version.unwrap_or_default();
    Ok(version.parse().unwrap_or_default())
}

/// A strategic merge patch of the fields that the kubelet owns. Those that the status lacks are removed.
fn patch(uid: &str, status: &PodStatus) -> Value {
    let mut body = json!({
        "phase": status.phase,
        "reason": status.reason,
        "message": status.message,
        "startTime": status.start_time,
        "hostIP": status.host_ip,
        "hostIPs": status.host_ips,
        "podIP": status.pod_ip,
        "podIPs": status.pod_ips,
        "containerStatuses": status.container_statuses,
        "initContainerStatuses": status.init_container_statuses,
        "ephemeralContainerStatuses": status.ephemeral_container_statuses,
        "observedGeneration": status.observed_generation,
        "qosClass": status.qos_class,
        "resources": status.resources,
        "allocatedResources": status.allocated_resources,
    });
    let conditions = status.conditions.as_deref().unwrap_or_default();
    if let Value::Object(fields) = &mut body {
        // These need no explicit removal, because only the kubelet sets them.
        let omitted_if_null =
            ["qosClass", "startTime", "hostIP", "hostIPs", "observedGeneration", "resources", "allocatedResources"];
        fields.retain(|key, value| !value.is_null() || !omitted_if_null.contains(&key.as_str()));
        // These lists are merged by address, so an old entry would remain.
        for addresses in ["hostIPs", "podIPs"] {
            if let Some(Value::Array(list)) = fields.get_mut(addresses) {
                list.push(json!({"$patch": "replace"}));
            }
        }
        // Conditions of other components keep their position and are not written.
        let owned = conditions.iter().filter(|c| is_kubelet_owned(c) || is_kubelet_disruption(c)).map(condition);
        // Only a Pod whose spec has changed can have had a resize.
        let spec_changed = status.observed_generation.is_some_and(|generation| generation > 1);
        let absent_types =
            RESIZE_TYPES.iter().filter(|type_| spec_changed && !conditions.iter().any(|c| c.type_ == **type_));
        let deletions = absent_types.map(|type_| json!({"type": type_, "$patch": "delete"}));
        fields.insert("conditions".into(), owned.chain(deletions).collect());
        let order: Value = conditions.iter().map(|condition| json!({"type": condition.type_})).collect();
        fields.insert("$setElementOrder/conditions".into(), order);
    }
    json!({"metadata": {"uid": uid}, "status": body})
}

fn condition(condition: &PodCondition) -> Value {
    json!({
        "type": condition.type_,
        "status": condition.status,
        "reason": condition.reason,
        "message": condition.message,
        "lastProbeTime": condition.last_probe_time,
        "lastTransitionTime": condition.last_transition_time,
        "observedGeneration": condition.observed_generation,
    })
}

impl std::fmt::Debug for Reporter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reporter").field("address", &self.address).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_that_is_gone_gets_no_status() {
        let pod = serde_json::from_value(serde_json::json!({"metadata": {"name": "a", "uid": "1"}})).unwrap();
        let present = Desired::new(Arc::new(pod), trireme_telemetry::Cause::default());
        assert!(Target::for_pod(&present).is_some());
        assert!(Target::for_pod(&Desired { gone: true, ..present }).is_none());
    }
}
