//! Diagnoses a PersistentVolumeClaim that is waiting for a volume.

use crate::model::{Component, Facts, Finding, Object, Reason, references};
use crate::rules::binding;

/// The event reasons of the binder and of provisioners for a pending claim.
const PENDING_REASONS: [&str; 5] =
    ["ProvisioningFailed", "FailedBinding", "WaitForFirstConsumer", "WaitForPodScheduled", "ExternalProvisioning"];
/// The annotation of the default StorageClass.
const DEFAULT_CLASS_ANNOTATION: &str = "storageclass.kubernetes.io/is-default-class";
/// The node to provision a volume on. The scheduler sets it once a Pod that uses the claim fits there.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// How long a provisioner may take before it is overdue.
const PROVISIONING_SECS: i64 = 30;
const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
/// The provisioner of classes whose volumes are created by hand.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// Why a claim is pending, unless it is waiting for its Pod to be scheduled.
pub(crate) fn diagnose(facts: &Facts, claim: &Object) -> Option<Finding> {
    match claim.text("/status/phase") {
        "Bound" => facts
            .find("PersistentVolume", "", claim.text("/spec/volumeName"))
            .and_then(|volume| diagnose_missing_node(facts, volume)),
        "Lost" => {
            let sentence = format!("{claim} has lost its volume {}.", claim.text("/spec/volumeName"));
            Some(Finding::new(Component::Volume, Reason::ClaimLost, sentence).field(claim, "status.phase", "Lost"))
        }
        _ => diagnose_unbound(facts, claim)
            .or_else(|| diagnose_bypassed_scheduler(facts, claim))
            .or_else(|| Some(diagnose_pending(facts, claim))),
    }
}

/// A volume that is pinned to a node which no longer exists.
pub(crate) fn diagnose_missing_node(facts: &Facts, volume: &Object) -> Option<Finding> {
    let [term] = volume.list("/spec/nodeAffinity/required/nodeSelectorTerms") else { return None };
    let requirements = ["matchFields", "matchExpressions"].iter().filter_map(|field| term[field].as_array()).flatten();
    let node = requirements.filter(|requirement| requirement["operator"] == "In").find_map(|requirement| {
        let [node] = requirement["values"].as_array()?.as_slice() else { return None };
        node.as_str().filter(|_| requirement["key"] == HOSTNAME_LABEL || requirement["key"] == "metadata.name")
    })?;
    if !facts.lacks("Node", |other| other.name() == node || other.label(HOSTNAME_LABEL) == node) {
        return None;
    }
    let sentence = format!("{volume} is on the node {node}, which no longer exists.");
    let finding =
        Finding::new(Component::Volume, Reason::VolumeNodeNotFound, sentence).field(volume, "spec.nodeAffinity", node);
    Some(finding.next(format!("bring {node} back; or, to give up the volume's data, delete the claim and its Pod")))
}

/// The names of the Pod's claims, including those of its ephemeral volumes.
pub(crate) fn claim_names(pod: &Object) -> impl Iterator<Item = String> {
    pod.list("/spec/volumes").iter().filter_map(move |volume| {
        let claim_name = volume["persistentVolumeClaim"]["claimName"].as_str().map(str::to_owned);
        let ephemeral_name = || Some(format!("{}-{}", pod.name(), volume["name"].as_str()?));
        claim_name.or_else(|| if volume["ephemeral"].is_object() { ephemeral_name() } else { None })
    })
}

/// The Pods with a volume of the claim.
pub(crate) fn consumers<'a>(facts: &'a Facts, claim: &'a Object) -> impl Iterator<Item = &'a Object> {
    facts.in_namespace("Pod", claim.namespace()).filter(move |pod| claim_names(pod).any(|name| name == claim.name()))
}

/// Diagnoses the claim that prevents the Pod from being scheduled.
pub(crate) fn diagnose_pod_claims(facts: &Facts, pod: &Object) -> Option<Finding> {
    claim_names(pod).find_map(|name| {
        match facts.find("PersistentVolumeClaim", pod.namespace(), &name) {
            // No volume has been requested yet, so no provisioner is late.
            Some(claim) if awaited_consumer(facts, claim).is_some() && !is_statically_provisioned(facts, claim) => None,
            Some(claim) => diagnose(facts, claim),
            None if facts.is_fully_listed("PersistentVolumeClaim") => {
                let sentence = format!("{pod} names the claim {name}, which does not exist.");
                let finding = Finding::new(Component::Volume, Reason::PersistentVolumeClaimNotFound, sentence);
                let finding = references::note_namesake(facts, finding, "PersistentVolumeClaim", &name);
                Some(
                    finding
                        .field(pod, "spec.volumes", &*name)
                        .quoting(name)
                        .next("create the claim, in the Pod's namespace"),
                )
            }
            None => None,
        }
    })
}

/// A fault of one of the Pod's claims that no scheduling attempt can overcome.
pub(crate) fn diagnose_scheduling_blocker(facts: &Facts, pod: &Object) -> Option<Finding> {
    let claims = claim_names(pod).filter_map(|name| facts.find("PersistentVolumeClaim", pod.namespace(), &name));
    claims.into_iter().find_map(|claim| match claim.text("/status/phase") {
        "Bound" => diagnose(facts, claim),
        _ => diagnose_unbound(facts, claim),
    })
}

/// A volume that almost fits is the cause, unless the claim is about to get one of its own.
fn diagnose_unbound(facts: &Facts, claim: &Object) -> Option<Finding> {
    let failure = diagnose_provisioning(facts, claim);
    let is_dynamic =
        matches!(resolve_class(facts, claim), Class::Found(class) if class.text("/provisioner") != NO_PROVISIONER);
    let wants_existing = claim.at("/spec/selector").is_object() || !claim.text("/spec/volumeName").is_empty();
    match binding::diagnose(facts, claim).filter(|_| !is_dynamic || wants_existing) {
        Some(mismatch) => Some(failure.into_iter().fold(mismatch, Finding::with_evidence_of)),
        None => failure,
    }
}

/// The node that the volume is to be created on is down, or the provisioner has reported a failure.
fn diagnose_provisioning(facts: &Facts, claim: &Object) -> Option<Finding> {
    let selected = facts.find("Node", "", claim.annotation(SELECTED_NODE));
    if let Some(cause) = selected.and_then(|node| crate::rules::node::diagnose_lost_heartbeat(facts, node)) {
        return Some(cause.field(claim, SELECTED_NODE, claim.annotation(SELECTED_NODE)));
    }
    let Class::Found(class) = resolve_class(facts, claim) else { return None };
    let failure =
        facts.latest_event(claim, &["ProvisioningFailed"]).filter(|_| class.text("/provisioner") != NO_PROVISIONER)?;
    let sentence = format!("{} cannot provision {claim}: {}", class.text("/provisioner"), failure.note());
    let finding = Finding::new(Component::Volume, Reason::ProvisioningFailed, sentence).event(failure);
    Some(
        finding
            .next("recreate the claim with what its class supports, or with another class; see the provisioner's log"),
    )
}

/// Only the scheduler selects the node for such a claim, and a Pod that is created with a node never reaches it.
fn diagnose_bypassed_scheduler(facts: &Facts, claim: &Object) -> Option<Finding> {
    let waits = matches!(resolve_class(facts, claim), Class::Found(class) if waits_for_consumer(class));
    if !waits || !claim.annotation(SELECTED_NODE).is_empty() {
        return None;
    }
    facts.has_all("Pod", claim.namespace());
    let pod = consumers(facts, claim).find(|pod| pod.is_active() && !pod.text("/spec/nodeName").is_empty())?;
    let sentence = format!(
        "{claim} waits for the scheduler to choose a node, but {pod} sets spec.nodeName and bypasses the scheduler."
    );
    let (node, finding) =
        (pod.text("/spec/nodeName"), Finding::new(Component::Client, Reason::SchedulerBypassed, sentence));
    let finding = finding.since(pod.creation_timestamp()).field(pod, "spec.nodeName", node);
    Some(finding.next(format!("replace spec.nodeName with the nodeSelector {HOSTNAME_LABEL}: {node}")))
}

fn diagnose_pending(facts: &Facts, claim: &Object) -> Finding {
    let class = resolve_class(facts, claim);
    let requested = claim.text("/spec/resources/requests/storage");
    let (reason, sentence, next) = match &class {
        Class::NotFound(name) => {
            let message = format!("{claim} is waiting for a volume of the class {name}, which does not exist.");
            ("StorageClassNotFound", message, "kubectl get storageclass: name one of these, or create it".to_owned())
        }
        Class::NameOnly(name) => {
            let message =
                format!("{claim} is waiting for a volume of the class {name}, and none matches ({requested}).");
            ("FailedBinding", message, format!("create a PersistentVolume of the class {name} with {requested}"))
        }
        Class::None => {
            let message = format!("{claim} names no class, and no volume without one fits it ({requested}).");
            let next = "create a volume that fits, or use a storage class with a provisioner".to_owned();
            ("FailedBinding", message, next)
        }
        Class::Found(class) if waits_for_consumer(class) && consumers(facts, claim).next().is_none() => {
            let message = format!("{claim} gets its volume when a Pod that uses it has a node; none does yet.");
            ("WaitForFirstConsumer", message, "create the Pod".to_owned())
        }
        Class::Found(class) if class.text("/provisioner") == NO_PROVISIONER => {
            let class = class.name();
            let message = format!(
                "{claim} is waiting for a volume of the class {class}, which is provisioned manually, and none matches."
            );
            let next =
                format!("create a PersistentVolume of the class {class} with {requested}, where the Pod can run");
            ("FailedBinding", message, next)
        }
        Class::Found(class) => {
            let provisioner = class.text("/provisioner");
            let on_node = match claim.annotation(SELECTED_NODE) {
                "" => String::new(),
                node => format!(" on node {node}"),
            };
            let message = format!("{claim} is waiting for {provisioner} to provision a volume{on_node}.");
            ("ExternalProvisioning", message, format!("check that {provisioner} is running, and read its logs"))
        }
        Class::Unreadable => ("Pending", format!("{claim} is waiting for a volume."), String::new()),
    };
    let finding = Finding::new(Component::Volume, reason, sentence);
    let finding = match facts.latest_event(claim, &PENDING_REASONS) {
        Some(event) => finding.event(event),
        None => finding.since(claim.creation_timestamp()).field(claim, "status.phase", "Pending"),
    };
    let finding = if finding.reason == Reason::ExternalProvisioning {
        finding.normal_for(facts, PROVISIONING_SECS)
    } else {
        finding
    };
    if next.is_empty() { finding } else { finding.next(next) }
}

enum Class<'a> {
    Found(&'a Object),
    NotFound(String),
    /// No StorageClass has this name, but manually created volumes do.
    NameOnly(String),
    /// The claim has an empty class, or has none and there is no default.
    None,
    /// Classes could not be read.
    Unreadable,
}

fn resolve_class<'a>(facts: &'a Facts, claim: &Object) -> Class<'a> {
    let class_name = claim.at("/spec/storageClassName").as_str();
    let found = match class_name {
        Some("") => return Class::None,
        Some(name) => facts.find("StorageClass", "", name),
        None => facts.all("StorageClass").find(|class| class.annotation(DEFAULT_CLASS_ANNOTATION) == "true"),
    };
    match (found, class_name) {
        (Some(class), _) => Class::Found(class),
        _ if !facts.is_fully_listed("StorageClass") => Class::Unreadable,
        // Static volumes may use a class name for which no StorageClass exists.
        (None, Some(name)) if facts.all("PersistentVolume").any(|v| v.text("/spec/storageClassName") == name) => {
            Class::NameOnly(name.to_owned())
        }
        (None, Some(name)) => Class::NotFound(name.to_owned()),
        (None, None) => Class::None,
    }
}

/// Whether the class has the binding mode `WaitForFirstConsumer`.
fn waits_for_consumer(class: &Object) -> bool {
    class.text("/volumeBindingMode") == "WaitForFirstConsumer"
}

fn is_statically_provisioned(facts: &Facts, claim: &Object) -> bool {
    matches!(resolve_class(facts, claim), Class::Found(class) if class.text("/provisioner") == NO_PROVISIONER)
}

/// The unscheduled Pod that the claim is waiting for.
pub(crate) fn awaited_consumer<'a>(facts: &'a Facts, claim: &'a Object) -> Option<&'a Object> {
    let is_unbound =
        !matches!(claim.text("/status/phase"), "Bound" | "Lost") && claim.annotation(SELECTED_NODE).is_empty();
    let waits = is_unbound && matches!(resolve_class(facts, claim), Class::Found(class) if waits_for_consumer(class));
    waits.then(|| consumers(facts, claim).find(|pod| pod.text("/spec/nodeName").is_empty()))?
}
