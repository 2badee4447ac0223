//! The security context and namespaces of containers.

use super::user_namespace;
use crate::admission::apparmor;
use crate::error::{Error, Result};
use crate::model::view::{self, spec};
use k8s_openapi::api::core::v1::{Container, Pod, SELinuxOptions, SeccompProfile};
use std::path::Path;
use trireme_proto::runtime::v1 as pb;

/// The default user of an image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ImageUser {
    /// The numeric user ID.
    pub(crate) uid: Option<i64>,
    /// The user name, if the user is not numeric.
    pub(crate) name: String,
}

impl ImageUser {
    /// An image without a user runs as root.
    pub(crate) fn from_image(image: Option<&pb::Image>) -> Self {
        match image {
            Some(pb::Image { uid: Some(uid), .. }) => Self { uid: Some(uid.value), name: String::new() },
            Some(image) if !image.username.is_empty() => Self { uid: None, name: image.username.clone() },
            _ => Self { uid: Some(0), name: String::new() },
        }
    }
}

/// The namespaces of a Pod's processes.
///
/// A Pod with `hostUsers: false` must never run without its user namespace: admission allows it settings that would
/// otherwise make it root on the node.
pub(super) fn namespaces(pod: &Pod, userns: Option<&pb::UserNamespace>) -> Result<pb::NamespaceOption> {
    let spec = spec(pod);
    if view::has_user_namespace(pod) && userns.is_none() {
        return Err(user_namespace::unsupported(spec.runtime_class_name.as_deref().unwrap_or_default()));
    }
    let node_or = |host: Option<bool>, other| if host == Some(true) { pb::NamespaceMode::Node } else { other };
    let pid = match spec.share_process_namespace {
        Some(true) if spec.host_pid != Some(true) => pb::NamespaceMode::Pod,
        _ => node_or(spec.host_pid, pb::NamespaceMode::Container),
    };
    Ok(pb::NamespaceOption {
        network: node_or(spec.host_network, pb::NamespaceMode::Pod).into(),
        ipc: node_or(spec.host_ipc, pb::NamespaceMode::Pod).into(),
        pid: pid.into(),
        userns_options: userns.cloned(),
        ..Default::default()
    })
}

/// The supplemental groups of all processes of a Pod.
pub(crate) fn groups(pod: &Pod) -> Vec<i64> {
    let Some(context) = &spec(pod).security_context else { return Vec::new() };
    context.fs_group.iter().chain(context.supplemental_groups.iter().flatten()).copied().collect()
}

/// Whether the groups in the image's /etc/group apply too (`Merge`) or not (`Strict`).
pub(crate) fn groups_policy(pod: &Pod) -> pb::SupplementalGroupsPolicy {
    let context = spec(pod).security_context.as_ref();
    match context.and_then(|context| context.supplemental_groups_policy.as_deref()) {
        Some("Strict") => pb::SupplementalGroupsPolicy::Strict,
        _ => pb::SupplementalGroupsPolicy::Merge,
    }
}

/// Whether any container of the Pod is privileged. Ephemeral ones count: the runtime checks the sandbox configuration
/// that comes with each new container.
pub(crate) fn has_privileged(pod: &Pod) -> bool {
    let is_privileged =
        |container: &Container| container.security_context.as_ref().and_then(|c| c.privileged) == Some(true);
    spec(pod)
        .containers
        .iter()
        .chain(view::init_containers(pod))
        .chain(&view::ephemeral_containers(pod))
        .any(is_privileged)
}

fn seccomp(profile: Option<&SeccompProfile>, root: &Path) -> Result<pb::SecurityProfile> {
    use pb::security_profile::ProfileType;
    let (kind, localhost_ref) = match profile.map(|profile| profile.type_.as_str()) {
        Some("RuntimeDefault") => (ProfileType::RuntimeDefault, String::new()),
        Some("Localhost") => {
            let file = profile.and_then(|profile| profile.localhost_profile.clone()).unwrap_or_default();
            if file.is_empty() {
                return Err(Error::Pod("localhostProfile must be set if seccompProfile type is Localhost.".into()));
            }
            (ProfileType::Localhost, root.join("seccomp").join(file).to_string_lossy().into_owned())
        }
        _ => (ProfileType::Unconfined, String::new()),
    };
    Ok(pb::SecurityProfile { profile_type: kind.into(), localhost_ref })
}

/// Gives a container the runtime's seccomp profile, unless it or its Pod specifies one. A privileged one gets none.
pub(crate) fn apply_default_seccomp(pod: &Pod, container: &Container, context: &mut pb::LinuxContainerSecurityContext) {
    let in_pod = spec(pod).security_context.as_ref().is_some_and(|settings| settings.seccomp_profile.is_some());
    let in_container = container.security_context.as_ref().is_some_and(|settings| settings.seccomp_profile.is_some());
    if in_pod || in_container || context.privileged {
        return;
    }

    let profile_type = pb::security_profile::ProfileType::RuntimeDefault.into();
    context.seccomp = Some(pb::SecurityProfile { profile_type, localhost_ref: String::new() });
}

/// The AppArmor profile of a container, and its name in the form for older runtimes.
fn apparmor(pod: &Pod, container: &Container) -> Result<(Option<pb::SecurityProfile>, String)> {
    use pb::security_profile::ProfileType;
    let Some(profile) = apparmor::profile(pod, container) else { return Ok((None, String::new())) };
    let (kind, localhost_ref, legacy_name) = match (profile.type_.as_str(), profile.localhost_profile) {
        ("RuntimeDefault", _) => (ProfileType::RuntimeDefault, String::new(), "runtime/default".to_owned()),
        ("Unconfined", _) => (ProfileType::Unconfined, String::new(), "unconfined".to_owned()),
        ("Localhost", Some(name)) => (ProfileType::Localhost, name.clone(), format!("localhost/{name}")),
        ("Localhost", None) => return Err(Error::Pod("missing localhost apparmor profile name".into())),
        (other, _) => return Err(Error::Pod(format!("unknown apparmor profile type: \"{other}\""))),
    };
    Ok((Some(pb::SecurityProfile { profile_type: kind.into(), localhost_ref }), legacy_name))
}

/// Applies `recursiveReadOnly`. `mounts` must begin with the container's volumeMounts, in their order.
pub(crate) fn apply_recursive_read_only(
    container: &Container,
    mounts: &mut [pb::Mount],
    is_supported: bool,
) -> Result<()> {
    for (requested, mount) in container.volume_mounts.iter().flatten().zip(mounts) {
        let mode = match requested.recursive_read_only.as_deref() {
            None | Some("" | "Disabled") => continue,
            Some(mode) => mode,
        };
        let invalid = |reason: String| {
            let request = format!("volume \"{}\" requested recursive read-only mode", requested.name);
            Err(Error::Pod(format!("failed to resolve recursive read-only mode: {request}, but it is {reason}")))
        };
        if requested.read_only != Some(true) {
            return invalid("not read-only".into());
        }
        if let Some(propagation) = requested.mount_propagation.as_deref().filter(|mode| *mode != "None") {
            return invalid(format!("not compatible with propagation \"{propagation}\""));
        }
        mount.recursive_read_only = match (mode, is_supported) {
            ("IfPossible", _) => is_supported,
            ("Enabled", true) => true,
            ("Enabled", false) => return invalid("not supported by the runtime".into()),
            (other, _) => {
                let reason = format!("unknown recursive read-only mode \"{other}\"");
                return Err(Error::Pod(format!("failed to resolve recursive read-only mode: {reason}")));
            }
        };
    }
    Ok(())
}

pub(super) fn selinux(options: SELinuxOptions) -> pb::SeLinuxOption {
    pb::SeLinuxOption {
        user: options.user.unwrap_or_default(),
        role: options.role.unwrap_or_default(),
        r#type: options.type_.unwrap_or_default(),
        level: options.level.unwrap_or_default(),
    }
}

/// The security context of a container. Its own settings override the Pod's, which override the image's.
pub(super) fn context(
    pod: &Pod,
    container: &Container,
    user: &ImageUser,
    root_dir: &Path,
    userns: Option<&pb::UserNamespace>,
) -> Result<pb::LinuxContainerSecurityContext> {
    let pod_context = spec(pod).security_context.clone().unwrap_or_default();
    let container_context = container.security_context.clone().unwrap_or_default();
    let run_as_user = container_context.run_as_user.or(pod_context.run_as_user);
    verify_non_root(
        pod,
        container,
        container_context.run_as_non_root.or(pod_context.run_as_non_root),
        run_as_user,
        user,
    )?;
    let privileged = container_context.privileged.unwrap_or_default();
    let profile = container_context.seccomp_profile.as_ref().or(pod_context.seccomp_profile.as_ref());
    let unmasked = container_context.proc_mount.as_deref() == Some("Unmasked");
    let unless_unmasked =
        |paths: &[&str]| if unmasked { Vec::new() } else { paths.iter().map(|p| (*p).to_owned()).collect() };
    let capabilities = container_context.capabilities.unwrap_or_default();
    let (apparmor, legacy_name) = apparmor(pod, container)?;
    #[allow(deprecated, reason = "runtimes before CRI 1.23 support no other field")]
    Ok(pb::LinuxContainerSecurityContext {
        capabilities: Some(pb::Capability {
            add_capabilities: capabilities.add.unwrap_or_default(),
            drop_capabilities: capabilities.drop.unwrap_or_default(),
            ..Default::default()
        }),
        privileged,
        namespace_options: Some(namespaces(pod, userns)?),
        selinux_options: container_context.se_linux_options.or(pod_context.se_linux_options).map(selinux),
        run_as_user: run_as_user.or(user.uid).map(|value| pb::Int64Value { value }),
        run_as_username: if run_as_user.is_none() { user.name.clone() } else { String::new() },
        run_as_group: container_context.run_as_group.or(pod_context.run_as_group).map(|value| pb::Int64Value { value }),
        readonly_rootfs: container_context.read_only_root_filesystem.unwrap_or_default(),
        supplemental_groups: groups(pod),
        supplemental_groups_policy: groups_policy(pod).into(),
        no_new_privs: container_context.allow_privilege_escalation == Some(false),
        masked_paths: unless_unmasked(&MASKED_PATHS),
        readonly_paths: unless_unmasked(&READ_ONLY_PATHS),
        seccomp: Some(seccomp(if privileged { None } else { profile }, root_dir)?),
        apparmor,
        apparmor_profile: legacy_name,
        ..Default::default()
    })
}

/// Paths that are hidden unless `procMount` is `Unmasked`.
const MASKED_PATHS: [&str; 13] = [
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
    "/sys/devices/system/cpu/cpu0/thermal_throttle",
];
/// Paths that are read-only unless `procMount` is `Unmasked`.
const READ_ONLY_PATHS: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

const MAX_USER_ID: i64 = i32::MAX as i64;

fn verify_non_root(
    pod: &Pod,
    container: &Container,
    non_root: Option<bool>,
    run_as_user: Option<i64>,
    user: &ImageUser,
) -> Result<()> {
    if non_root != Some(true) {
        return Ok(());
    }
    let location = format!("(pod: \"{}\", container: {})", view::formatted(pod), container.name);
    match (run_as_user, user.uid) {
        (Some(0), _) => Err(Error::Pod(format!("container's runAsUser breaks non-root policy {location}"))),
        (Some(_), _) => Ok(()),
        (None, Some(0)) => Err(Error::Pod(format!("container has runAsNonRoot and image will run as root {location}"))),
        (None, Some(1..=MAX_USER_ID)) => Ok(()),
        // A runtime may truncate it to 0.
        (None, Some(uid)) => Err(Error::Pod(format!(
            "container has runAsNonRoot and image has an invalid user id ({uid}). (Must be 1-({MAX_USER_ID})): \
             must be between 0 and {MAX_USER_ID}, inclusive {location}"
        ))),
        (None, None) => Err(Error::Pod(format!(
            "container has runAsNonRoot and image has non-numeric user ({}), cannot verify user is non-root {location}",
            user.name
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(pod: serde_json::Value, container: serde_json::Value) -> Pod {
        serde_json::from_value(serde_json::json!({
            "metadata": {"name": "p", "namespace": "n", "uid": "u"},
            "spec": {"securityContext": pod, "containers": [{"name": "c", "securityContext": container}]},
        }))
        .unwrap()
    }

    fn context_for(pod: &Pod, user: &ImageUser) -> Result<pb::LinuxContainerSecurityContext> {
        context(pod, &pod.spec.as_ref().unwrap().containers[0], user, Path::new("/var/lib/kubelet"), None)
    }

    #[test]
    fn container_overrides_pod_overrides_image() {
        let image = ImageUser { uid: Some(7), name: String::new() };
        let both = pod(serde_json::json!({"runAsUser": 5, "fsGroup": 9}), serde_json::json!({"runAsUser": 6}));
        let context = context_for(&both, &image).unwrap();
        assert_eq!(context.run_as_user.unwrap().value, 6);
        assert_eq!(context.supplemental_groups, [9]);
        let none = pod(serde_json::json!({}), serde_json::json!({}));
        assert_eq!(context_for(&none, &image).unwrap().run_as_user.unwrap().value, 7);
    }

    #[test]
    fn run_as_non_root_is_enforced() {
        let strict = pod(serde_json::json!({"runAsNonRoot": true}), serde_json::json!({}));
        let error = context_for(&strict, &ImageUser { uid: Some(0), name: String::new() }).unwrap_err().to_string();
        assert_eq!(error, "container has runAsNonRoot and image will run as root (pod: \"p_n(u)\", container: c)");
        assert!(context_for(&strict, &ImageUser { uid: None, name: "bob".into() }).is_err());
        assert!(context_for(&strict, &ImageUser { uid: Some(1), name: String::new() }).is_ok());
        for uid in [-1, 1 << 31, 1 << 32] {
            let error = context_for(&strict, &ImageUser { uid: Some(uid), name: String::new() }).unwrap_err();
            assert!(error.to_string().contains(&format!("image has an invalid user id ({uid})")), "{error}");
        }
    }

    /// As upstream's `getSeccompProfile` with `fallbackToRuntimeDefault`.
    #[test]
    fn the_default_seccomp_profile_applies_only_if_none_is_specified() {
        use pb::security_profile::ProfileType;
        use serde_json::json;

        let unconfined = json!({"seccompProfile": {"type": "Unconfined"}});
        for (pod, expected) in [
            (pod(json!({}), json!({})), ProfileType::RuntimeDefault),
            (pod(unconfined.clone(), json!({})), ProfileType::Unconfined),
            (pod(json!({}), unconfined), ProfileType::Unconfined),
            (pod(json!({}), json!({"privileged": true})), ProfileType::Unconfined),
        ] {
            let mut context = context_for(&pod, &ImageUser::default()).unwrap();
            apply_default_seccomp(&pod, &spec(&pod).containers[0], &mut context);
            assert_eq!(context.seccomp.unwrap().profile_type(), expected, "{pod:?}");
        }
    }

    #[test]
    fn a_localhost_seccomp_profile_needs_a_name() {
        let profile = serde_json::json!({"seccompProfile": {"type": "Localhost", "localhostProfile": ""}});
        let error = context_for(&pod(profile, serde_json::json!({})), &ImageUser::default()).unwrap_err();
        assert_eq!(error.to_string(), "localhostProfile must be set if seccompProfile type is Localhost.");
    }

    #[test]
    fn a_pod_does_not_run_without_its_user_namespace() {
        let mut unmasked = pod(serde_json::json!({}), serde_json::json!({"procMount": "Unmasked"}));
        unmasked.spec.as_mut().unwrap().host_users = Some(false);
        let error = context_for(&unmasked, &ImageUser { uid: Some(0), name: String::new() }).unwrap_err().to_string();
        assert_eq!(error, "can't set `spec.hostUsers: false`, runtime does not support user namespaces");
        unmasked.spec.as_mut().unwrap().runtime_class_name = Some("kata".into());
        let error = namespaces(&unmasked, None).unwrap_err().to_string();
        assert!(error.contains("RuntimeClass handler \"kata\" does not support user namespaces"), "{error}");
        unmasked.spec.as_mut().unwrap().host_users = Some(true);
        assert!(namespaces(&unmasked, None).is_ok());
    }

    #[test]
    fn the_apparmor_profile_reaches_the_runtime() {
        let profile = serde_json::json!({"appArmorProfile": {"type": "Localhost", "localhostProfile": "k8s-deny"}});
        let applied =
            context_for(&pod(profile, serde_json::json!({})), &ImageUser::default()).unwrap().apparmor.unwrap();
        assert_eq!(applied.profile_type(), pb::security_profile::ProfileType::Localhost);
        assert_eq!(applied.localhost_ref, "k8s-deny");
        let none = context_for(&pod(serde_json::json!({}), serde_json::json!({})), &ImageUser::default()).unwrap();
        assert_eq!(none.apparmor, None);
    }

    // Expected: upstream's `HasPrivilegedContainer`.
    #[test]
    fn a_privileged_container_of_any_role_counts() {
        for role in ["containers", "initContainers", "ephemeralContainers"] {
            for privileged in [false, true] {
                let mut pod = serde_json::json!({"spec": {"containers": []}});
                pod["spec"][role] = serde_json::json!([{"name": "c", "securityContext": {"privileged": privileged}}]);
                assert_eq!(has_privileged(&serde_json::from_value(pod).unwrap()), privileged, "{role}");
            }
        }
    }

    #[test]
    fn recursive_read_only_is_applied_or_rejected() {
        let apply = |mode: &str, read_only: bool, propagation: Option<&str>, supported| {
            let container: Container = serde_json::from_value(serde_json::json!({"name": "c", "volumeMounts": [{
                "name": "v", "mountPath": "/v", "readOnly": read_only, "recursiveReadOnly": mode,
                "mountPropagation": propagation,
            }]}))
            .unwrap();
            let mut mounts = [pb::Mount { readonly: read_only, ..Default::default() }];
            apply_recursive_read_only(&container, &mut mounts, supported)
                .map(|()| mounts[0].recursive_read_only)
                .map_err(|error| error.to_string())
        };
        assert_eq!(apply("Enabled", true, None, true), Ok(true));
        assert_eq!(apply("IfPossible", true, Some("None"), false), Ok(false));
        assert_eq!(apply("Disabled", false, None, false), Ok(false));
        let unsupported = apply("Enabled", true, None, false).unwrap_err();
        assert_eq!(
            unsupported,
            "failed to resolve recursive read-only mode: volume \"v\" requested recursive read-only mode, but it is not \
             supported by the runtime"
        );
        assert!(
            apply("Enabled", false, None, true).is_err()
                && apply("Enabled", true, Some("Bidirectional"), true).is_err()
        );
    }
}
