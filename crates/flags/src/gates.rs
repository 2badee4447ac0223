//! The feature gates of Kubernetes 1.37. `--feature-gates` accepts each with the value that Trireme implements.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{Component, parse_bool};

/// One gate per line: its name and its state.
const GATES: &str = include_str!("gates.txt");

/// The last value of a gate in the validated values of `--feature-gates`.
#[must_use]
pub fn value(lists: &[String], name: &str) -> Option<bool> {
    parse(lists).ok()?.get(name).copied()
}

/// Validates the values of `--feature-gates`, and returns a warning for each gate that has no effect.
///
/// # Errors
/// A gate is unknown, or its value is malformed or unsupported.
pub fn validate(component: Component, lists: &[String]) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    for (name, requested) in parse(lists)? {
        let reason = check(component, name, requested)?;
        warnings.extend(reason.map(|reason| format!("feature gate {name} has no effect: {reason}")));
    }

    if value(lists, "ClusterTrustBundle") == Some(false) && value(lists, "ClusterTrustBundleProjection") != Some(false)
    {
        let reason = "depends on features that are disabled: [ClusterTrustBundle]";
        return Err(format!("ClusterTrustBundleProjection is enabled, but {reason}"));
    }
    Ok(warnings)
}

/// The warnings for the `featureGates` field of a configuration file. No value of that field is rejected.
#[must_use]
pub fn field_warnings(component: Component, field: &Value) -> Vec<String> {
    let warning = |(name, value): (&String, &Value)| {
        let outcome = parse_bool(&value.to_string()).and_then(|requested| check(component, name, requested));
        outcome.unwrap_or_else(Some).map(|reason| format!("featureGates.{name} has no effect: {reason}"))
    };
    field.as_object().into_iter().flatten().filter_map(warning).collect()
}

fn parse(lists: &[String]) -> Result<BTreeMap<&str, bool>, String> {
    let mut gates = BTreeMap::new();
    for gate in lists.iter().flat_map(|list| list.split(',')).filter(|gate| !gate.trim().is_empty()) {
        let (component, gate) = gate.split_once(':').unwrap_or(("kube", gate));
        if component.trim() != "kube" {
            return Err(format!("component not registered: {}", component.trim()));
        }
        let (name, value) = gate.split_once('=').ok_or_else(|| format!("missing bool value for {}", gate.trim()))?;
        let name = name.trim();
        let value = value.trim();
        let invalid = |reason| format!("invalid value of {name}={value}, err: {reason}");
        gates.insert(name, parse_bool(value).map_err(invalid)?);
    }
    Ok(gates)
}

/// Returns the reason if an accepted value has no effect.
fn check(component: Component, name: &str, requested: bool) -> Result<Option<String>, String> {
    let state = state(name).ok_or_else(|| format!("unrecognized feature gate: {name}"))?;
    let (state, qualifier) = state.split_once(' ').unwrap_or((state, ""));
    let prefix = format!("cannot set feature gate {name} to {requested}");
    match (state, requested) {
        ("either", _) | ("on", true) | ("off", false) => Ok(None),
        ("any", _) => Ok(Some("Trireme behaves the same with either value".to_owned())),
        ("mixed", _) => Err(format!("{prefix}: every gate keeps its own default in Trireme")),
        _ if qualifier == "locked" => Err(format!("{prefix}, feature is locked to {}", !requested)),
        _ if qualifier == "apiserver" && component == Component::ApiServer => Ok(None),
        _ if qualifier == "elsewhere" && component == Component::ApiServer => Ok(Some(format!("it is always {state}"))),
        _ => Err(format!("{prefix}: it is always {state} in Trireme")),
    }
}

fn state(name: &str) -> Option<&'static str> {
    GATES.lines().filter(|line| !line.starts_with('#')).find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validate_list(gates: &str) -> Result<(), String> {
        validate(Component::ApiServer, &[gates.to_owned()]).map(drop)
    }

    #[test]
    fn accepts_gates_set_to_their_actual_state() {
        for gates in [
            "",
            "NodeSwap=true,WatchList=true",
            "kube:WatchList=1, CBORServingAndStorage=false",
            // Kubelet gates, which are passed to every component.
            "RotateKubeletServerCertificate=false,GracefulNodeShutdown=false,EventedPLEG=true",
            "AllAlpha=false",
            "ComponentFlagz=true,ComponentStatusz=false",
            "ClusterTrustBundle=false,ClusterTrustBundleProjection=false",
        ] {
            assert_eq!(validate_list(gates), Ok(()), "{gates}");
        }
    }

    /// The first six messages are kube-apiserver's.
    #[test]
    fn rejects_other_gates() {
        for (gates, reason) in [
            ("Nope=true", "unrecognized feature gate: Nope"),
            ("NodeSwap=false", "cannot set feature gate NodeSwap to false, feature is locked to true"),
            ("WatchList", "missing bool value for WatchList"),
            (
                "WatchList=maybe",
                "invalid value of WatchList=maybe, err: strconv.ParseBool: parsing \"maybe\": invalid syntax",
            ),
            ("other:WatchList=true", "component not registered: other"),
            (
                "ClusterTrustBundle=false",
                "ClusterTrustBundleProjection is enabled, but depends on features that are disabled: [ClusterTrustBundle]",
            ),
            ("NodeSwap=true,EnvFiles=false", "cannot set feature gate EnvFiles to false: it is always on in Trireme"),
            (
                "CBORServingAndStorage=true",
                "cannot set feature gate CBORServingAndStorage to true: it is always off in Trireme",
            ),
            ("AllBeta=false", "cannot set feature gate AllBeta to false: every gate keeps its own default in Trireme"),
            ("#=true", "unrecognized feature gate: #"),
        ] {
            assert_eq!(validate_list(gates), Err(reason.to_owned()));
        }
    }

    #[test]
    fn only_the_api_server_tolerates_an_unsupported_gate_of_another_component() {
        let gates = ["ReduceDefaultCrashLoopBackOffDecay=true".to_owned()];
        assert_eq!(validate(Component::ApiServer, &gates).unwrap().len(), 1);
        assert!(validate(Component::Kubelet, &gates).unwrap_err().contains("ReduceDefaultCrashLoopBackOffDecay"));
    }

    #[test]
    fn the_gates_of_a_file_cause_only_warnings() {
        let field = serde_json::json!({"EnvFiles": false, "EventedPLEG": true, "ImageVolume": true, "Nope": true});
        let warnings = field_warnings(Component::Kubelet, &field);
        let names = Vec::from_iter(warnings.iter().filter_map(|warning| warning.split(['.', ' ']).nth(1)));
        assert_eq!(names, ["EnvFiles", "EventedPLEG", "Nope"]);
    }

    #[test]
    fn every_gate_has_a_state() {
        let gates = GATES.lines().filter(|line| !line.starts_with('#'));
        for gate in gates {
            let (name, state) = gate.split_once(' ').unwrap();
            assert!(name.chars().all(|c| c.is_ascii_alphanumeric()), "{gate}");
            let state = state.trim_end_matches(" locked").trim_end_matches(" elsewhere").trim_end_matches(" apiserver");
            assert!(["on", "off", "any", "either", "mixed"].contains(&state), "{gate}");
        }
    }
}
