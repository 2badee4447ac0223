//! The feature gates of Kubernetes 1.37. `--feature-gates` accepts each with the value that Trireme implements.

use trireme_machinery::go::quote;

/// One gate per line: its name and its state.
const GATES: &str = include_str!("features.txt");

/// The gates that Trireme implements with either value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Gates {
    pub(crate) api_server_identity: bool,
    pub(crate) cross_namespace_volume_data_source: bool,
    pub(crate) watch_list: bool,
}

impl Gates {
    /// Reads settings that have been validated.
    pub(super) fn new(settings: &[String]) -> Self {
        let value = |name: &str| {
            let pairs = settings.iter().rev().filter_map(|setting| setting.rsplit(':').next()?.split_once('='));
            pairs.filter(|(key, _)| key.trim() == name).find_map(|(_, value)| parse_bool(value.trim()).ok())
        };
        Self {
            api_server_identity: value("APIServerIdentity").unwrap_or(true),
            cross_namespace_volume_data_source: value("CrossNamespaceVolumeDataSource").unwrap_or(false),
            watch_list: value("WatchList").unwrap_or(true),
        }
    }
}

/// Rejects unknown gates and unsupported values.
pub(super) fn validate(gates: &[String]) -> Result<(), String> {
    gates.iter().filter(|gate| !gate.trim().is_empty()).try_for_each(|gate| validate_gate(gate))
}

/// Like Go's `strconv.ParseBool`, with the same error message.
pub(super) fn parse_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(format!("strconv.ParseBool: parsing {}: invalid syntax", quote(text))),
    }
}

fn validate_gate(gate: &str) -> Result<(), String> {
    let (component, gate) = gate.split_once(':').unwrap_or(("kube", gate));
    if component.trim() != "kube" {
        return Err(format!("component not registered: {}", component.trim()));
    }
    let Some((name, value)) = gate.split_once('=') else {
        return Err(format!("missing bool value for {}", gate.trim()));
    };
    let (name, value) = (name.trim(), value.trim());
    let requested = parse_bool(value).map_err(|reason| format!("invalid value of {name}={value}, err: {reason}"))?;
    let state = state(name).ok_or_else(|| format!("unrecognized feature gate: {name}"))?;
    let prefix = format!("cannot set feature gate {name} to {requested}");
    match (state, requested) {
        ("any" | "either", _) | ("on" | "on locked", true) | ("off" | "off locked", false) => Ok(()),
        ("on locked" | "off locked", _) => Err(format!("{prefix}, feature is locked to {}", !requested)),
        ("on" | "off", _) => Err(format!("{prefix}: it is always {state} here")),
        _ => Err(format!("{prefix}: every gate keeps its own default here")),
    }
}

fn state(name: &str) -> Option<&'static str> {
    GATES.lines().filter(|line| !line.starts_with('#')).find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validate_list(gates: &str) -> Result<(), String> {
        validate(&gates.split(',').map(str::to_owned).collect::<Vec<_>>())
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
        ] {
            assert_eq!(validate_list(gates), Ok(()), "{gates}");
        }
    }

    /// The first five messages are kube-apiserver's.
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
            ("NodeSwap=true,EnvFiles=false", "cannot set feature gate EnvFiles to false: it is always on here"),
            (
                "CBORServingAndStorage=true",
                "cannot set feature gate CBORServingAndStorage to true: it is always off here",
            ),
            ("AllBeta=false", "cannot set feature gate AllBeta to false: every gate keeps its own default here"),
            ("#=true", "unrecognized feature gate: #"),
        ] {
            assert_eq!(validate_list(gates), Err(reason.to_owned()));
        }
    }

    #[test]
    fn every_gate_has_a_state() {
        let gates = GATES.lines().filter(|line| !line.starts_with('#'));
        for gate in gates {
            let (name, state) = gate.split_once(' ').unwrap();
            assert!(name.chars().all(|c| c.is_ascii_alphanumeric()), "{gate}");
            assert!(["on", "off", "any", "either", "mixed", "on locked", "off locked"].contains(&state), "{gate}");
        }
    }
}
