//! What a reset does with a PersistentVolume that holds files. No I/O.

use serde_json::{Value, json};
use trireme_machinery::{meta, tree};
use trireme_testing::REVIVED_ANNOTATION;

/// Names the Checkpoint for whose sake a volume has the policy Retain instead of Delete.
pub(super) const RETAINED_FOR: &str = "testing.trireme.dev/retained-for";
const POLICY: &str = "persistentVolumeReclaimPolicy";

/// What happens to a volume's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub(super) enum Files {
    /// The volume loses its claim, and stays for as long as the reset can be undone.
    Retained,
    /// The volume loses its claim, and its provisioner deletes it.
    Deleted,
    /// The volume comes back, but its provisioner has deleted it since the checkpoint.
    Lost,
}

/// The volume after a reset, if there is one. `has_claim` is whether the checkpoint has the current volume's claim, and
/// `undo` names the Checkpoint that undoes the reset.
pub(super) fn restore(
    saved: Option<&Value>,
    current: Option<&Value>,
    has_claim: bool,
    undo: Option<&str>,
) -> (Option<Value>, Option<Files>) {
    match (saved.filter(|saved| !is_leaving(saved)), current) {
        (Some(saved), Some(current)) if !is_being_reclaimed(current) && !is_revived(current) => {
            let mut volume = saved.clone();
            // The checkpoint may resume a deletion from which an administrator has rescued the files.
            if current["spec"][POLICY] == "Retain" && retained_for(current).is_none() {
                volume["spec"][POLICY] = json!("Retain");
            }
            (Some(volume), None)
        }
        (Some(saved), _) => {
            let mut volume = saved.clone();
            if is_provisioned(saved) {
                meta::set_annotation(&mut volume, REVIVED_ANNOTATION, "true");
            }
            (Some(volume), is_deleted_with_claim(saved).then_some(Files::Lost))
        }
        (None, Some(current)) if is_deleted_with_claim(current) || retained_for(current).is_some() => {
            let mut volume = current.clone();
            if has_claim || is_leaving(current) {
                return (Some(volume), None);
            }
            let Some(checkpoint) = undo else {
                volume["spec"][POLICY] = json!("Delete");
                return (Some(volume), Some(Files::Deleted));
            };
            meta::set_annotation(&mut volume, RETAINED_FOR, checkpoint);
            volume["spec"][POLICY] = json!("Retain");
            volume["status"]["phase"] = json!("Released");
            (Some(volume), Some(Files::Retained))
        }
        // Only the object says where the files are, and that they are to be kept.
        (None, Some(current))
            if current["spec"][POLICY] == "Retain" && (is_provisioned(current) || was_bound(current)) =>
        {
            let mut volume = current.clone();
            if !has_claim && was_bound(current) {
                volume["status"]["phase"] = json!("Released");
            }
            (Some(volume), None)
        }
        // No provisioner learns of this deletion, so the files stay.
        (None, _) => (None, None),
    }
}

pub(super) fn retained_for(volume: &Value) -> Option<&str> {
    meta::annotation(volume, RETAINED_FOR)
}

/// Hands a retained volume back to its provisioner for deletion, unless an administrator has put it to use again.
pub(super) fn stop_retaining(volume: &mut Value) {
    tree::remove(volume, &["metadata", "annotations", RETAINED_FOR]);
    if is_released(volume) && was_bound(volume) {
        volume["spec"][POLICY] = json!("Delete");
    }
}

/// Whether a reset to a checkpoint with this volume does not need its files.
pub(super) fn is_leaving(volume: &Value) -> bool {
    is_being_reclaimed(volume) || (is_released(volume) && retained_for(volume).is_some())
}

fn is_being_reclaimed(volume: &Value) -> bool {
    is_released(volume) && is_deleted_with_claim(volume)
}

fn is_released(volume: &Value) -> bool {
    volume["status"]["phase"] == "Released"
}

fn was_bound(volume: &Value) -> bool {
    volume["spec"]["claimRef"]["uid"].is_string()
}

fn is_revived(volume: &Value) -> bool {
    meta::annotation(volume, REVIVED_ANNOTATION).is_some()
}

fn is_provisioned(volume: &Value) -> bool {
    meta::annotation(volume, "pv.kubernetes.io/provisioned-by").is_some()
}

fn is_deleted_with_claim(volume: &Value) -> bool {
    is_provisioned(volume) && volume["spec"][POLICY] == "Delete"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(policy: &str, phase: &str) -> Value {
        json!({
            "metadata": {"annotations": {"pv.kubernetes.io/provisioned-by": "driver"}},
            "spec": {POLICY: policy, "claimRef": {"uid": "u"}},
            "status": {"phase": phase},
        })
    }

    #[test]
    fn a_newer_volume_is_retained_for_the_first_reset_that_takes_its_claim() {
        let bound = volume("Delete", "Bound");
        let (retained, files) = restore(None, Some(&bound), false, Some("first"));
        let mut retained = retained.unwrap();
        assert_eq!(files, Some(Files::Retained));
        assert_eq!(retained["spec"][POLICY], "Retain");
        for undo in [Some("second"), None] {
            assert_eq!(restore(None, Some(&retained), false, undo), (Some(retained.clone()), None));
        }
        assert_eq!(restore(Some(&bound), Some(&retained), true, Some("undo")), (Some(bound.clone()), None));
        let (again, _) = restore(Some(&retained), Some(&bound), false, Some("redo"));
        assert_eq!(retained_for(&again.unwrap()), Some("redo"));
        assert_eq!(restore(Some(&retained), None, false, None), (None, None));

        let mut reused = retained.clone();
        reused["status"]["phase"] = json!("Bound");
        stop_retaining(&mut reused);
        assert_eq!(reused, volume("Retain", "Bound"));
        stop_retaining(&mut retained);
        assert_eq!(retained, volume("Delete", "Released"));
    }

    #[test]
    fn a_newer_volume_with_the_policy_retain_only_loses_its_claim() {
        let (bound, released) = (volume("Retain", "Bound"), volume("Retain", "Released"));
        for (current, undo) in [(&bound, Some("undo")), (&bound, None), (&released, Some("second"))] {
            assert_eq!(restore(None, Some(current), false, undo), (Some(released.clone()), None));
        }
        assert_eq!(restore(Some(&bound), Some(&released), true, Some("redo")), (Some(bound.clone()), None));
        assert_eq!(restore(None, Some(&bound), true, None), (Some(bound.clone()), None));

        // One that an administrator has created stays too, unless no claim has ever used it.
        let mut manual = released;
        manual["metadata"] = json!({});
        assert_eq!(restore(None, Some(&manual), false, None), (Some(manual.clone()), None));
        manual["spec"]["claimRef"] = Value::Null;
        assert_eq!(restore(None, Some(&manual), false, None), (None, None));
    }

    #[test]
    fn a_volume_whose_claim_was_pending_in_the_checkpoint_stays() {
        let bound = volume("Delete", "Bound");
        assert_eq!(restore(None, Some(&bound), true, Some("undo")), (Some(bound), None));
    }

    #[test]
    fn a_rescued_volume_is_not_handed_back_to_its_provisioner() {
        let rescued = volume("Retain", "Bound");
        let (restored, _) = restore(Some(&volume("Delete", "Released")), Some(&rescued), false, Some("undo"));
        assert_eq!(restored, Some(volume("Retain", "Released")));
        let (restored, _) = restore(Some(&volume("Delete", "Bound")), Some(&volume("Retain", "Released")), true, None);
        assert_eq!(restored, Some(rescued));
    }

    #[test]
    fn a_reclaimed_volume_is_reported_and_marked_for_its_provisioner() {
        for current in [None, Some(&volume("Delete", "Released"))] {
            let (revived, files) = restore(Some(&volume("Delete", "Bound")), current, true, None);
            assert!(is_revived(&revived.unwrap()));
            assert_eq!(files, Some(Files::Lost));
        }
    }
}
