//! A claim that waits for a volume.

use trireme_machinery::quantity::Quantity;

use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::object::Object;

/// What the binder and provisioners tell of a claim that waits.
const TOLD: [&str; 5] =
    ["ProvisioningFailed", "FailedBinding", "WaitForFirstConsumer", "WaitForPodScheduled", "ExternalProvisioning"];
/// Marks the class of claims that name none.
const DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
/// On which node a volume is to be made; the scheduler says so once a Pod that uses the claim fits there.
const SELECTED: &str = "volume.kubernetes.io/selected-node";
/// The provisioner of classes whose volumes people make.
const NOBODY: &str = "kubernetes.io/no-provisioner";

/// What a claim waits for, but for the node of its Pod.
pub(crate) fn answer(facts: &Facts, claim: &Object) -> Option<Answer> {
    match claim.text("/status/phase") {
        "Bound" => None,
        "Lost" => {
            let sentence = format!("{claim} has lost its volume {}.", claim.text("/spec/volumeName"));
            Some(Answer::new(Component::Volume, "ClaimLost", sentence).field(claim, "status.phase", "Lost"))
        }
        _ => provisioning(facts, claim).or_else(|| Some(pending(facts, claim))),
    }
}

/// The claims of the Pod's volumes by name: those that it names, and those that are made for it.
fn names(pod: &Object) -> impl Iterator<Item = String> {
    pod.list("/spec/volumes").iter().filter_map(move |volume| {
        let named = volume["persistentVolumeClaim"]["claimName"].as_str().map(str::to_owned);
        let made = || Some(format!("{}-{}", pod.name(), volume["name"].as_str()?));
        named.or_else(|| if volume["ephemeral"].is_object() { made() } else { None })
    })
}

/// The Pods with a volume of the claim.
pub(crate) fn users<'a>(facts: &'a Facts, claim: &'a Object) -> impl Iterator<Item = &'a Object> {
    let here = move |pod: &&Object| pod.namespace() == claim.namespace();
    facts.all("Pod").filter(here).filter(move |pod| names(pod).any(|name| name == claim.name()))
}

/// The claim that keeps the Pod from being scheduled.
pub(crate) fn of_pod(facts: &Facts, pod: &Object) -> Option<Answer> {
    names(pod).find_map(|name| {
        match facts.find("PersistentVolumeClaim", pod.namespace(), &name) {
            // Nobody was asked for a volume yet, so nobody is late.
            Some(claim) if awaited(facts, claim).is_some() && !is_made_by_people(facts, claim) => None,
            Some(claim) => answer(facts, claim),
            None if facts.lacks("PersistentVolumeClaim", |claim| claim.name() == name) => {
                let sentence = format!("{pod} names the claim {name}, which does not exist.");
                let answer = Answer::new(Component::Volume, "PersistentVolumeClaimNotFound", sentence);
                Some(answer.field(pod, "spec.volumes", name).next("create the claim, in the Pod's namespace"))
            }
            None => None,
        }
    })
}

/// The node that the volume is to be created on is down, or the provisioner has reported a failure.
fn provisioning(facts: &Facts, claim: &Object) -> Option<Answer> {
    let selected = facts.find("Node", "", claim.annotation(SELECTED));
    if let Some(cause) = selected.and_then(|node| crate::node::silent(facts, node)) {
        return Some(cause.field(claim, SELECTED, claim.annotation(SELECTED)));
    }
    let Class::Known(class) = class(facts, claim) else { return None };
    let failure = facts.event(claim, &["ProvisioningFailed"]).filter(|_| class.text("/provisioner") != NOBODY)?;
    let sentence = format!("{} cannot provision {claim}: {}", class.text("/provisioner"), failure.note());
    Some(Answer::new(Component::Volume, "ProvisioningFailed", sentence).event(failure))
}

fn pending(facts: &Facts, claim: &Object) -> Answer {
    let class = class(facts, claim);
    let asked = claim.text("/spec/resources/requests/storage");
    let (reason, sentence, next) = match &class {
        Class::Unknown(name) => {
            let words = format!("{claim} is waiting for a volume of the class {name}, which does not exist.");
            ("StorageClassNotFound", words, "kubectl get storageclass: name one of these, or create it".to_owned())
        }
        Class::None => {
            let words = format!("{claim} names no class, and no volume without one fits it ({asked}).");
            let next = "create a volume that fits, or use a storage class with a provisioner".to_owned();
            ("FailedBinding", words, next)
        }
        Class::Known(class) if is_late(class) && users(facts, claim).next().is_none() => {
            let words = format!("{claim} gets its volume when a Pod that uses it has a node; none does yet.");
            ("WaitForFirstConsumer", words, "create the Pod".to_owned())
        }
        Class::Known(class) if class.text("/provisioner") == NOBODY => {
            let class = class.name();
            let words = format!(
                "{claim} is waiting for a volume of the class {class}, which is provisioned manually, and none matches."
            );
            let next = format!("create a PersistentVolume of the class {class} with {asked}, where the Pod can run");
            ("FailedBinding", words, next)
        }
        Class::Known(class) => {
            let provisioner = class.text("/provisioner");
            let place = match claim.annotation(SELECTED) {
                "" => String::new(),
                node => format!(" on node {node}"),
            };
            let words = format!("{claim} is waiting for {provisioner} to provision a volume{place}.");
            ("ExternalProvisioning", words, format!("check that {provisioner} is running, and read its logs"))
        }
        Class::Unseen => ("Pending", format!("{claim} is waiting for a volume."), String::new()),
    };
    let answer = Answer::new(Component::Volume, reason, format!("{sentence}{}", candidates(facts, claim)));
    let answer = match facts.event(claim, &TOLD) {
        Some(event) => answer.event(event),
        None => answer.since(claim.created()).field(claim, "status.phase", "Pending"),
    };
    if next.is_empty() { answer } else { answer.next(next) }
}

enum Class<'a> {
    Known(&'a Object),
    Unknown(String),
    /// The claim wants none, or names none and there is no default.
    None,
    /// Classes could not be read.
    Unseen,
}

fn class<'a>(facts: &'a Facts, claim: &Object) -> Class<'a> {
    let named = claim.at("/spec/storageClassName").as_str();
    let found = match named {
        Some("") => return Class::None,
        Some(name) => facts.find("StorageClass", "", name),
        None => facts.all("StorageClass").find(|class| class.annotation(DEFAULT) == "true"),
    };
    match (found, named) {
        (Some(class), _) => Class::Known(class),
        _ if !facts.knows("StorageClass") => Class::Unseen,
        // A volume may be of a class that exists by name only.
        (None, Some(name)) if facts.all("PersistentVolume").any(|v| v.text("/spec/storageClassName") == name) => {
            Class::None
        }
        (None, Some(name)) => Class::Unknown(name.to_owned()),
        (None, None) => Class::None,
    }
}

/// Whether volumes of the class are made, or chosen, for the node of the Pod that uses them.
fn is_late(class: &Object) -> bool {
    class.text("/volumeBindingMode") == "WaitForFirstConsumer"
}

fn is_made_by_people(facts: &Facts, claim: &Object) -> bool {
    matches!(class(facts, claim), Class::Known(class) if class.text("/provisioner") == NOBODY)
}

/// The Pod without a node for whose node the claim's volume is to be made.
pub(crate) fn awaited<'a>(facts: &'a Facts, claim: &'a Object) -> Option<&'a Object> {
    let is_open = !matches!(claim.text("/status/phase"), "Bound" | "Lost") && claim.annotation(SELECTED).is_empty();
    let waits = is_open && matches!(class(facts, claim), Class::Known(class) if is_late(class));
    users(facts, claim).find(|pod| waits && pod.text("/spec/nodeName").is_empty())
}

/// What free volumes there are, where that tells something.
fn candidates(facts: &Facts, claim: &Object) -> String {
    let size = |text: &str| Quantity::parse(text).ok();
    let free: Vec<&Object> = facts.all("PersistentVolume").filter(|v| v.text("/status/phase") == "Available").collect();
    let largest = free.iter().filter_map(|volume| size(volume.text("/spec/capacity/storage"))).max();
    match (largest, size(claim.text("/spec/resources/requests/storage"))) {
        (Some(largest), Some(asked)) if asked > largest => {
            format!(" It requests {asked}; the largest available volume has {largest}.")
        }
        _ => String::new(),
    }
}
