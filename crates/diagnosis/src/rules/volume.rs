//! A PersistentVolume that no claim can use.

use crate::model::text::quoted;
use crate::model::{Component, Facts, Finding, Object, Reason};
use crate::rules::workload;

pub(crate) fn diagnose(facts: &Facts, volume: &Object) -> Option<Finding> {
    let phase = volume.text("/status/phase");
    let finding = match phase {
        "Available" | "Bound" => return crate::rules::claim::diagnose_missing_node(facts, volume),
        "Failed" => {
            let sentence = format!("{volume} could not be reclaimed: {}", volume.text("/status/message"));
            Finding::new(Component::Volume, Reason::VolumeFailed, sentence)
        }
        "Released" if volume.text("/spec/persistentVolumeReclaimPolicy") == "Retain" => {
            let sentence =
                format!("The claim of {volume} was deleted. Its data is retained, and no other claim binds to it.");
            let patch = r#"--type=merge -p '{"spec":{"claimRef":null}}'"#;
            let next = format!(
                "to make it available again, with its data: kubectl patch pv {} {patch}",
                quoted(volume.name())
            );
            Finding::new(Component::Client, Reason::VolumeReleased, sentence).next(next)
        }
        "Released" if crate::rules::claim::diagnose_missing_node(facts, volume).is_some() => {
            let orphaned = crate::rules::claim::diagnose_missing_node(facts, volume)?;
            let next =
                format!("bring that node back to delete the data, or: kubectl delete pv {}", quoted(volume.name()));
            orphaned
                .because("Its claim was deleted, but only that node can delete the volume.")
                .without_advice()
                .next(next)
        }
        "Released" => {
            let provisioner = match volume.annotation("pv.kubernetes.io/provisioned-by") {
                "" => "its provisioner",
                name => name,
            };
            let sentence =
                format!("The claim of {volume} was deleted, and {provisioner} has not deleted the volume yet.");
            Finding::new(Component::Volume, Reason::VolumeReleased, sentence)
                .next(format!("check that {provisioner} is running"))
        }
        _ => workload::diagnose_controller(facts, volume, "has not made it available yet"),
    };
    Some(finding.since(volume.time("/status/lastPhaseTransitionTime")).field(volume, "status.phase", phase))
}
