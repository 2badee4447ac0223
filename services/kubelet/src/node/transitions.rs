//! The events that are recorded when a Node's conditions change.

use k8s_openapi::api::core::v1::NodeCondition;

/// The reasons of the events for a change from the stored conditions to the new ones. A condition that appears for the
/// first time counts as changed, except for Ready.
pub(super) fn event_reasons(old: &[NodeCondition], new: &[NodeCondition]) -> Vec<&'static str> {
    let old_status = |type_: &str| old.iter().find(|c| c.type_ == type_).map(|c| c.status.as_str());
    new.iter()
        .filter(|c| old_status(&c.type_) != Some(c.status.as_str()))
        .filter(|c| c.type_ != "Ready" || old_status("Ready").is_some())
        .filter_map(|c| reason(&c.type_, c.status == "True"))
        .collect()
}

fn reason(type_: &str, is_true: bool) -> Option<&'static str> {
    Some(match (type_, is_true) {
        ("Ready", true) => "NodeReady",
        ("Ready", false) => "NodeNotReady",
        ("MemoryPressure", true) => "NodeHasInsufficientMemory",
        ("MemoryPressure", false) => "NodeHasSufficientMemory",
        ("DiskPressure", true) => "NodeHasDiskPressure",
        ("DiskPressure", false) => "NodeHasNoDiskPressure",
        ("PIDPressure", true) => "NodeHasInsufficientPID",
        ("PIDPressure", false) => "NodeHasSufficientPID",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conditions(pairs: &[(&str, &str)]) -> Vec<NodeCondition> {
        let condition = |(type_, status): &(&str, &str)| NodeCondition {
            type_: (*type_).into(),
            status: (*status).into(),
            ..NodeCondition::default()
        };
        pairs.iter().map(condition).collect()
    }

    #[test]
    fn each_transition_has_an_event() {
        let healthy = conditions(&[
            ("MemoryPressure", "False"),
            ("DiskPressure", "False"),
            ("PIDPressure", "False"),
            ("Ready", "True"),
        ]);
        let sufficient = ["NodeHasSufficientMemory", "NodeHasNoDiskPressure", "NodeHasSufficientPID"];
        assert_eq!(event_reasons(&[], &healthy), sufficient, "a new node: Ready has no event");
        assert!(event_reasons(&healthy, &healthy).is_empty());
        let full = conditions(&[("DiskPressure", "True"), ("Ready", "False")]);
        assert_eq!(event_reasons(&healthy, &full), ["NodeHasDiskPressure", "NodeNotReady"]);
        let unknown = conditions(&[("DiskPressure", "Unknown"), ("Ready", "Unknown")]);
        assert_eq!(event_reasons(&unknown, &full), ["NodeHasDiskPressure", "NodeNotReady"]);
        assert_eq!(
            event_reasons(&unknown, &healthy)[1..],
            ["NodeHasNoDiskPressure", "NodeHasSufficientPID", "NodeReady"]
        );
    }
}
