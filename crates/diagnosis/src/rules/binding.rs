//! Explains why an existing volume does not bind to a claim.

use serde_json::{Value, json};
use trireme_machinery::{labels::Selector, quantity::Quantity};

use crate::model::text::quoted;
use crate::model::{Component, Facts, Finding, Object, Reason};

/// A volume that differs in more ways was probably made for another claim.
const MAX_MISMATCHES: usize = 2;

/// What differs, and the remedy.
type Mismatch = (String, String);

/// The volume that the claim names, or else the closest of those that it may be meant for.
pub(crate) fn diagnose(facts: &Facts, claim: &Object) -> Option<Finding> {
    let (volume, mismatches) = match claim.text("/spec/volumeName") {
        "" => {
            let candidates = facts.all("PersistentVolume").filter(|volume| is_candidate(claim, volume));
            let compared = candidates.map(|volume| (volume, mismatches(claim, volume)));
            compared.min_by_key(|(_, found)| found.len()).filter(|(_, found)| found.len() <= MAX_MISMATCHES)?
        }
        name if facts.lacks("PersistentVolume", |volume| volume.name() == name) => {
            let sentence = format!("{claim} names the volume {name}, which does not exist.");
            let finding = Finding::new(Component::Volume, Reason::FailedBinding, sentence);
            return Some(finding.field(claim, "spec.volumeName", name).next("create it, or remove spec.volumeName"));
        }
        name => facts.find("PersistentVolume", "", name).map(|volume| (volume, mismatches(claim, volume)))?,
    };
    let (problems, remedies): (Vec<_>, Vec<_>) = mismatches.into_iter().unzip();
    let problems = Some(problems.join("; ")).filter(|problems| !problems.is_empty())?;
    let sentence = format!("{claim} cannot bind to {volume}: {problems}.");
    let finding = Finding::new(Component::Volume, Reason::FailedBinding, sentence).since(claim.creation_timestamp());
    Some(remedies.into_iter().fold(finding.field(volume, "spec", problems), Finding::next))
}

fn is_reserved_by_name(claim: &Object, volume: &Object) -> bool {
    volume.text("/spec/claimRef/name") == claim.name() && volume.text("/spec/claimRef/namespace") == claim.namespace()
}

/// A provisioned volume that belongs to another claim is none.
fn is_candidate(claim: &Object, volume: &Object) -> bool {
    let is_manual = volume.annotation("pv.kubernetes.io/provisioned-by").is_empty();
    let is_same_class = claim.text("/spec/storageClassName") == volume.text("/spec/storageClassName");
    let is_local = volume.text("/spec/claimRef/namespace") == claim.namespace();
    is_reserved_by_name(claim, volume)
        || is_manual && (volume.text("/status/phase") == "Available" || is_same_class && is_local)
}

/// Clearing the reference would offer the volume's data to every claim.
fn reserve(volume: &Object, claim: &Object) -> String {
    let reference = json!({"namespace": claim.namespace(), "name": claim.name(), "uid": null, "resourceVersion": null});
    let patch = json!({"spec": {"claimRef": reference}}).to_string();
    format!("to give this claim the volume's data: kubectl patch pv {} -p {}", quoted(volume.name()), quoted(&patch))
}

fn mismatches(claim: &Object, volume: &Object) -> Vec<Mismatch> {
    let both = |path: &str| (claim.at(path), volume.at(path));
    let recreate = |field: &str| format!("recreate the claim with the volume's spec.{field}");
    let mut found = Vec::new();
    let holder = volume.at("/spec/claimRef");
    let is_own = is_reserved_by_name(claim, volume) && holder["uid"].as_str().is_none_or(|uid| uid == claim.uid());
    if let (Some(name), false) = (holder["name"].as_str(), is_own) {
        let holder = format!("{}/{name}", volume.text("/spec/claimRef/namespace"));
        found.push(match volume.text("/status/phase") {
            "Released" | "Failed" => (
                format!("it is released, and its spec.claimRef still refers to the deleted claim {holder}"),
                reserve(volume, claim),
            ),
            _ => (
                format!("it belongs to the claim {holder}, and a volume has only one claim"),
                "use that claim in both Pods, or create another volume".to_owned(),
            ),
        });
    }
    let (wanted, class) = (claim.text("/spec/storageClassName"), volume.text("/spec/storageClassName"));
    if wanted != class {
        let default = if class.is_empty() { " (a claim that names no class gets the default one)" } else { "" };
        let remedy = format!("recreate the claim with storageClassName: {class:?}");
        found.push((format!("its class is {class:?}, and the claim's is {wanted:?}{default}"), remedy));
    }
    let (wanted, modes) = both("/spec/accessModes");
    if !claim.list("/spec/accessModes").iter().all(|mode| volume.list("/spec/accessModes").contains(mode)) {
        found.push((format!("its access modes are {modes}, and the claim needs {wanted}"), recreate("accessModes")));
    }
    let (wanted, size) = (claim.text("/spec/resources/requests/storage"), volume.text("/spec/capacity/storage"));
    if Quantity::parse(wanted).ok() > Quantity::parse(size).ok() {
        found.push((format!("it has {size}, and the claim requests {wanted}"), format!("request at most {size}")));
    }
    if let (Value::String(wanted), Value::String(mode)) = both("/spec/volumeMode")
        && wanted != mode
    {
        found.push((format!("its volumeMode is {mode}, and the claim's is {wanted}"), recreate("volumeMode")));
    }
    let selector = Some(claim.at("/spec/selector")).filter(|selector| selector.is_object());
    if let Some(Ok(selector)) = selector.map(Selector::from_label_selector)
        && !selector.matches(&volume.labels())
    {
        found.push((format!("its labels do not match the selector {selector}"), "label the volume".to_owned()));
    }
    found
}
