//! The next steps for one volume. No I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, Node, PersistentVolume};
use k8s_openapi::api::storage::v1::{VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use tokio::time::Instant;
use trireme_client::{Object, Store, csi, storage};

use super::consumer::Consumer;
use crate::common::effects::PlannedEvent;
use crate::common::nodes::{is_out_of_service, is_ready};

/// How long an unhealthy node may keep a volume that no Pod there needs.
const FORCE_DETACH_AFTER: Duration = Duration::from_secs(6 * 60);
const MANAGED_ANNOTATION: &str = "volumes.kubernetes.io/controller-managed-attach-detach";

/// A PersistentVolume of an external CSI driver.
pub(super) struct Volume<'a> {
    name: &'a str,
    pub(super) source: &'a CSIPersistentVolumeSource,
    allows_multi_attach: bool,
}

pub(super) struct Observed<'a> {
    /// The Pods that need the volume attached.
    pub(super) consumers: Vec<Arc<Consumer>>,
    pub(super) attachments: Vec<Arc<VolumeAttachment>>,
    pub(super) nodes: &'a Store<Node>,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// To be executed in order, until one fails.
    pub(super) steps: Vec<Step>,
    /// The nodes that still use the volume although no Pod there needs it.
    pub(super) detach_requested_at: BTreeMap<String, Instant>,
    pub(super) recheck: Option<Duration>,
}

#[derive(Debug)]
pub(super) enum Step {
    Attach {
        node: String,
    },
    Detach {
        attachment: Arc<VolumeAttachment>,
    },
    /// Adds the volume to the Node's `volumesAttached`, or removes it.
    SetAttached {
        node: Arc<Node>,
        is_attached: bool,
    },
    Event {
        pod: Arc<Consumer>,
        event: PlannedEvent,
    },
}

impl<'a> Volume<'a> {
    pub(super) fn of(volume: &'a PersistentVolume) -> Option<Self> {
        let spec = volume.spec.as_ref()?;
        Some(Self {
            name: volume.metadata.name.as_deref()?,
            source: spec.csi.as_ref().filter(|source| source.driver != csi::LOCAL_PATH_DRIVER)?,
            allows_multi_attach: spec.access_modes.iter().flatten().any(|mode| mode.ends_with("Many")),
        })
    }

    pub(super) fn unique_name(&self) -> String {
        csi::unique_volume_name(&self.source.driver, &self.source.volume_handle)
    }

    pub(super) fn attachment(&self, node: &str) -> VolumeAttachment {
        let source =
            VolumeAttachmentSource { persistent_volume_name: Some(self.name.to_owned()), inline_volume_spec: None };
        VolumeAttachment {
            metadata: ObjectMeta { name: Some(csi::attachment_name(self.source, node)), ..ObjectMeta::default() },
            spec: VolumeAttachmentSpec { attacher: self.source.driver.clone(), node_name: node.to_owned(), source },
            status: None,
        }
    }
}

/// Plans the next steps. `unwanted_since` comes from the previous plan.
pub(super) fn plan(
    volume: &Volume<'_>,
    observed: &Observed<'_>,
    unwanted_since: &BTreeMap<String, Instant>,
    now: Instant,
) -> Plan {
    let mut desired: BTreeMap<&str, Vec<Arc<Consumer>>> = BTreeMap::new();
    for pod in &observed.consumers {
        if observed.nodes.find("", pod.node()).is_some_and(|node| is_managed(&node)) {
            desired.entry(pod.node()).or_default().push(pod.clone());
        }
    }
    let is_for_volume = |attachment: &&Arc<VolumeAttachment>| {
        attachment.key().name == csi::attachment_name(volume.source, &attachment.spec.node_name)
    };
    let attachments: BTreeMap<&str, &Arc<VolumeAttachment>> = observed
        .attachments
        .iter()
        .filter(is_for_volume)
        .map(|attachment| (attachment.spec.node_name.as_str(), attachment))
        .collect();

    let mut plan = Plan::default();
    // Remove the volume from the status of Nodes whose VolumeAttachment was deleted externally.
    let name = volume.unique_name();
    for node in observed.nodes.list().into_iter().filter(|node| csi::is_attached(node, &name)) {
        if attachments.get(node.key().name.as_str()).is_none_or(|attachment| attachment.is_deleting()) {
            plan.steps.push(Step::SetAttached { node, is_attached: false });
        }
    }
    for (&node_name, &attachment) in attachments.iter().filter(|(_, attachment)| !attachment.is_deleting()) {
        match (observed.nodes.find("", node_name), desired.get(node_name)) {
            (Some(node), Some(pods)) => plan.report_attach_result(volume, attachment, node, pods),
            (Some(node), None) => {
                let since = unwanted_since.get(node_name).copied().unwrap_or(now);
                plan.detach(volume, attachment, node, since, now);
            }
            (None, _) => plan.steps.push(Step::Detach { attachment: attachment.clone() }),
        }
    }
    // The volume counts as attached to a node until its VolumeAttachment has been removed.
    let mut holder = attachments.keys().next().copied();
    for (&node, pods) in desired.iter().filter(|(node, _)| !attachments.contains_key(*node)) {
        match holder.filter(|_| !volume.allows_multi_attach) {
            Some(holder) => {
                let message = multi_attach_error(volume, desired.get(holder).map(Vec::as_slice).unwrap_or_default());
                plan.add_events(pods, || PlannedEvent::warning("FailedAttachVolume", &message));
            }
            None => {
                plan.steps.push(Step::Attach { node: node.to_owned() });
                holder = Some(node);
            }
        }
    }
    plan
}

impl Plan {
    /// Reports the attacher's result to the node and its Pods.
    fn report_attach_result(
        &mut self,
        volume: &Volume<'_>,
        attachment: &VolumeAttachment,
        node: Arc<Node>,
        pods: &[Arc<Consumer>],
    ) {
        let status = attachment.status.clone().unwrap_or_default();
        let name = volume.name;
        if status.attached != csi::is_attached(&node, &volume.unique_name()) {
            self.steps.push(Step::SetAttached { node, is_attached: status.attached });
            if status.attached {
                let message = format!("AttachVolume.Attach succeeded for volume {name:?} ");
                self.add_events(pods, || PlannedEvent::normal("SuccessfulAttachVolume", &message));
            }
        }
        if let Some(error) = status.attach_error.filter(|_| !status.attached) {
            let cause = error.message.unwrap_or_default();
            let message = format!("AttachVolume.Attach failed for volume {name:?} : {cause}");
            self.add_events(pods, || PlannedEvent::warning("FailedAttachVolume", &message));
        }
    }

    /// Detaching a mounted volume can corrupt it, so that waits for the kubelet unless the node has failed.
    fn detach(
        &mut self,
        volume: &Volume<'_>,
        attachment: &Arc<VolumeAttachment>,
        node: Arc<Node>,
        since: Instant,
        now: Instant,
    ) {
        let name = volume.unique_name();
        let remaining = (since + FORCE_DETACH_AFTER).saturating_duration_since(now);
        let is_forced = is_out_of_service(&node) || (remaining.is_zero() && !is_ready(&node));
        if csi::is_in_use(&node, &name) && !is_forced {
            self.detach_requested_at.insert(node.key().name, since);
            self.recheck = self.recheck.into_iter().chain((!remaining.is_zero()).then_some(remaining)).min();
            return;
        }
        if csi::is_attached(&node, &name) {
            self.steps.push(Step::SetAttached { node, is_attached: false });
        }
        self.steps.push(Step::Detach { attachment: attachment.clone() });
    }

    fn add_events(&mut self, pods: &[Arc<Consumer>], event: impl Fn() -> PlannedEvent) {
        self.steps.extend(pods.iter().map(|pod| Step::Event { pod: pod.clone(), event: event() }));
    }
}

fn multi_attach_error(volume: &Volume<'_>, users: &[Arc<Consumer>]) -> String {
    let mut names: Vec<String> = users.iter().map(|pod| pod.key().name).collect();
    names.sort();
    let cause = match names.as_slice() {
        [] => "Volume is already exclusively attached to one node and can't be attached to another".to_owned(),
        names => format!("Volume is already used by pod(s) {}", names.join(", ")),
    };
    format!("Multi-Attach error for volume {:?} {cause}", volume.name)
}

fn is_managed(node: &Node) -> bool {
    storage::annotation(&node.metadata, MANAGED_ANNOTATION).is_some()
}
