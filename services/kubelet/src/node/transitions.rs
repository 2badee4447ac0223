//! The events that are recorded when a Node's conditions change.

use k8s_openapi::api::core::v1::NodeCondition;

/// The reasons of the events for a change from the stored conditions to the new ones. A condition that appears for the
/// first time counts as changed, except for Ready.
pub(super) fn between(known: &[NodeCondition], now: &[NodeCondition]) -> Vec<&'static str> {
    let before = |type_: &str| known.iter().find(|one| one.type_ == type_).map(|one| one.status.as_str());
    now.iter()
        .filter(|one| before(&one.type_) != Some(one.status.as_str()))
        .filter(|one| one.type_ != "Ready" || before("Ready").is_some())
        .filter_map(|one| reason(&one.type_, one.status == "True"))
        .collect()
}

fn reason(type_: &str, is: bool) -> Option<&'static str> {
    Some(match (type_, is) {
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

    fn conditions(all: &[(&str, &str)]) -> Vec<NodeCondition> {
        let one = |(type_, status): &(&str, &str)| NodeCondition {
            type_: (*type_).into(),
            status: (*status).into(),
            ..NodeCondition::default()
        };
        all.iter().map(one).collect()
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
        assert_eq!(between(&[], &healthy), sufficient, "a new node: Ready has no event");
        assert!(between(&healthy, &healthy).is_empty());
        let full = conditions(&[("DiskPressure", "True"), ("Ready", "False")]);
        assert_eq!(between(&healthy, &full), ["NodeHasDiskPressure", "NodeNotReady"]);
        let unknown = conditions(&[("DiskPressure", "Unknown"), ("Ready", "Unknown")]);
        assert_eq!(between(&unknown, &full), ["NodeHasDiskPressure", "NodeNotReady"]);
        assert_eq!(between(&unknown, &healthy)[1..], ["NodeHasNoDiskPressure", "NodeHasSufficientPID", "NodeReady"]);
    }
}
