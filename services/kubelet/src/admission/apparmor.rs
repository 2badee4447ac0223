//! AppArmor: which profile confines a container, and whether this machine can confine one at all.

use crate::model::view::{self, spec};
use k8s_openapi::api::core::v1::{AppArmorProfile, Container, Pod};

/// The deprecated annotation, which static Pods may still use.
const ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Whether AppArmor is enabled in the kernel.
pub(crate) fn is_enabled() -> bool {
    std::path::Path::new("/sys/kernel/security/apparmor").exists()
        && std::fs::read_to_string("/sys/module/apparmor/parameters/enabled").is_ok_and(|text| text.starts_with('Y'))
}

/// The profile of a container: its own, else that of its annotation, else the Pod's.
pub(crate) fn profile(pod: &Pod, container: &Container) -> Option<AppArmorProfile> {
    let container_profile = container.security_context.as_ref().and_then(|context| context.app_armor_profile.clone());
    let annotation_profile =
        || view::annotation(pod, &format!("{ANNOTATION}{}", container.name)).and_then(parse_annotation);
    let pod_profile = || spec(pod).security_context.as_ref().and_then(|context| context.app_armor_profile.clone());
    container_profile.or_else(annotation_profile).or_else(pod_profile)
}

fn parse_annotation(value: &str) -> Option<AppArmorProfile> {
    let new_profile = |type_: &str, localhost_profile| AppArmorProfile { type_: type_.to_owned(), localhost_profile };
    match value {
        "runtime/default" => Some(new_profile("RuntimeDefault", None)),
        "unconfined" => Some(new_profile("Unconfined", None)),
        _ => value.strip_prefix("localhost/").map(|name| new_profile("Localhost", Some(name.to_owned()))),
    }
}

/// Returns the rejection message if the Pod's AppArmor profiles cannot be enforced.
pub(crate) fn rejection_message(pod: &Pod, is_enabled: bool) -> Option<String> {
    // A Pod that is already running was checked when it was admitted.
    if view::phase(pod) != "Pending" && !view::phase(pod).is_empty() {
        return None;
    }
    let ephemeral = view::ephemeral_containers(pod);
    let all = spec(pod).containers.iter().chain(view::init_containers(pod)).chain(&ephemeral);
    let profiles: Vec<AppArmorProfile> = all.filter_map(|container| profile(pod, container)).collect();
    let pod_profile = spec(pod).security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
    if !profiles.iter().chain(pod_profile).any(|profile| profile.type_ != "Unconfined") {
        return None;
    }
    if !is_enabled {
        return Some("Cannot enforce AppArmor: AppArmor is not enabled on the host".to_owned());
    }
    let is_empty = |profile: &&AppArmorProfile| {
        profile.type_ == "Localhost" && profile.localhost_profile.as_deref().unwrap_or_default().trim().is_empty()
    };
    profiles.iter().find(is_empty).map(|profile| {
        let name = profile.localhost_profile.as_deref().unwrap_or_default();
        format!("Cannot enforce AppArmor: invalid empty AppArmor profile name: \"{name}\"")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(
        pod_profile: Option<&str>,
        container_profile: Option<(&str, Option<&str>)>,
        annotation: Option<&str>,
    ) -> Pod {
        let mut pod = serde_json::json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c"}]}});
        if let Some(type_) = pod_profile {
            pod["spec"]["securityContext"] = serde_json::json!({"appArmorProfile": {"type": type_}});
        }
        if let Some((type_, name)) = container_profile {
            let profile = serde_json::json!({"type": type_, "localhostProfile": name});
            pod["spec"]["containers"][0]["securityContext"] = serde_json::json!({"appArmorProfile": profile});
        }
        if let Some(value) = annotation {
            pod["metadata"]["annotations"] = serde_json::json!({format!("{ANNOTATION}c"): value});
        }
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn a_profile_needs_apparmor_on_the_host() {
        let expected = Some("Cannot enforce AppArmor: AppArmor is not enabled on the host".to_owned());
        for spec in [
            pod(Some("RuntimeDefault"), None, None),
            pod(None, Some(("Localhost", Some("k8s-deny"))), None),
            pod(None, None, Some("localhost/k8s-deny")),
        ] {
            assert_eq!(rejection_message(&spec, false), expected);
            assert_eq!(rejection_message(&spec, true), None);
        }
        for unconfined in
            [pod(None, None, None), pod(Some("Unconfined"), None, None), pod(None, None, Some("unconfined"))]
        {
            assert_eq!(rejection_message(&unconfined, false), None);
        }
        assert!(rejection_message(&pod(None, Some(("Localhost", Some(" "))), None), true).is_some());
    }

    #[test]
    fn the_most_specific_profile_applies() {
        let profile_of = |pod: &Pod| profile(pod, &spec(pod).containers[0]).unwrap();
        let all = pod(Some("RuntimeDefault"), Some(("Unconfined", None)), Some("localhost/x"));
        assert_eq!(profile_of(&all).type_, "Unconfined");
        let annotated = pod(Some("RuntimeDefault"), None, Some("localhost/x"));
        assert_eq!(profile_of(&annotated).localhost_profile.as_deref(), Some("x"));
        assert_eq!(profile_of(&pod(Some("RuntimeDefault"), None, None)).type_, "RuntimeDefault");
    }
}
