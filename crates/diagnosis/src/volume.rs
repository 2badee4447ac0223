//! A PersistentVolume that no claim can use.

use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::object::Object;
use crate::text::quoted;
use crate::workload;

pub(crate) fn answer(facts: &Facts, volume: &Object) -> Option<Answer> {
    let phase = volume.text("/status/phase");
    let answer = match phase {
        "Available" | "Bound" => return crate::claim::stranded(facts, volume),
        "Failed" => {
            let sentence = format!("{volume} could not be reclaimed: {}", volume.text("/status/message"));
            Answer::new(Component::Volume, "VolumeFailed", sentence)
        }
        "Released" if volume.text("/spec/persistentVolumeReclaimPolicy") == "Retain" => {
            let sentence =
                format!("The claim of {volume} was deleted. Its data is retained, and no other claim binds to it.");
            let patch = r#"--type=merge -p '{"spec":{"claimRef":null}}'"#;
            let next = format!("to offer it again, with its data: kubectl patch pv {} {patch}", quoted(volume.name()));
            Answer::new(Component::Client, "VolumeReleased", sentence).next(next)
        }
        "Released" => {
            let provisioner = match volume.annotation("pv.kubernetes.io/provisioned-by") {
                "" => "its provisioner",
                name => name,
            };
            let sentence =
                format!("The claim of {volume} was deleted, and {provisioner} has not deleted the volume yet.");
            Answer::new(Component::Volume, "VolumeReleased", sentence)
                .next(format!("check that {provisioner} is running"))
        }
        _ => workload::controllers(facts, volume, "has not made it available yet"),
    };
    Some(answer.since(volume.time("/status/lastPhaseTransitionTime")).field(volume, "status.phase", phase))
}
