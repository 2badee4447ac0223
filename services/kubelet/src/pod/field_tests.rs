//! Checks that no Pod field is accepted but ignored: each must be listed here with how it is handled.

use super::plan;
use super::spec::{container, dns, env, sandbox, security};
use crate::admission::{self, sysctls::Allowlist};
use crate::api::Standalone;
use crate::capacity::Allocatable;
use crate::model::{downward, resources, view};
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::jiff::Timestamp;
use serde::de::{Deserialize, Deserializer, Error as _, Visitor, value};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use trireme_kinds::{Context, Registry};

use Handling::{Changes, ControlPlane, Dropped, NeedsSelinux, ReadIn, WindowsOnly};

enum Handling {
    /// This value, as JSON, changes the CRI request or gets the Pod rejected.
    Changes(&'static str),
    /// The code in this directory reads it. It acts over time or on the node's disk, and is tested there.
    ReadIn(&'static str),
    /// The scheduler or the API server implements it.
    ControlPlane,
    /// Its feature is off by default, so the API server drops this value.
    Dropped(&'static str),
    /// It chooses between two ways to label volumes for SELinux. The manual lists SELinux labels as unsupported.
    NeedsSelinux,
    /// The API defines it for Windows nodes only.
    WindowsOnly,
}

type Fields = &'static [(&'static str, Handling)];

const POD: Fields = &[
    ("activeDeadlineSeconds", ReadIn("worker")),
    ("affinity", ReadIn("admission")),
    ("automountServiceAccountToken", ControlPlane),
    ("containers", Changes(r#"[{"name": "other"}]"#)),
    ("dnsConfig", Changes(r#"{"searches": ["example.com"]}"#)),
    ("dnsPolicy", Changes(r#""None""#)),
    ("enableServiceLinks", ReadIn("pod/spec")),
    ("ephemeralContainers", ReadIn("model")),
    ("evictionResponders", Dropped(r#"[{"name": "example.com/responder"}]"#)),
    ("hostAliases", ReadIn("pod/spec")),
    ("hostIPC", Changes("true")),
    ("hostNetwork", Changes("true")),
    ("hostPID", Changes("true")),
    ("hostUsers", Changes("false")),
    ("hostname", Changes(r#""other""#)),
    ("hostnameOverride", Changes(r#""other.example.com""#)),
    ("imagePullSecrets", ReadIn("pod/images")),
    ("initContainers", Changes(r#"[{"name": "i", "securityContext": {"privileged": true}}]"#)),
    ("nodeName", ControlPlane),
    ("nodeSelector", ReadIn("admission")),
    ("os", Changes(r#"{"name": "windows"}"#)),
    ("overhead", Changes(r#"{"cpu": "100"}"#)),
    ("preemptionPolicy", ControlPlane),
    ("priority", ControlPlane),
    ("priorityClassName", ControlPlane),
    ("readinessGates", ReadIn("pod/status")),
    ("resourceClaims", ReadIn("dra")),
    ("resources", Changes(r#"{"limits": {"memory": "1Mi"}}"#)),
    ("restartPolicy", Changes(r#""Never""#)),
    ("runtimeClassName", ReadIn("pod/spec")),
    ("schedulerName", ControlPlane),
    ("schedulingGates", ControlPlane),
    ("schedulingGroup", Dropped(r#"{"podGroupName": "g"}"#)),
    ("securityContext", Changes(r#"{"runAsUser": 1}"#)),
    ("serviceAccount", ControlPlane),
    ("serviceAccountName", ReadIn("volumes")),
    ("setHostnameAsFQDN", Changes("false")),
    ("shareProcessNamespace", Changes("true")),
    ("subdomain", Changes(r#""other""#)),
    ("terminationGracePeriodSeconds", ReadIn("containers")),
    ("tolerations", ReadIn("admission")),
    ("topologySpreadConstraints", ControlPlane),
    ("volumes", ReadIn("volumes")),
];

const POD_SECURITY: Fields = &[
    ("appArmorProfile", Changes(r#"{"type": "RuntimeDefault"}"#)),
    ("fsGroup", Changes("1")),
    ("fsGroupChangePolicy", ReadIn("volumes")),
    ("runAsGroup", Changes("1")),
    ("runAsNonRoot", Changes("true")),
    ("runAsUser", Changes("1")),
    ("seLinuxChangePolicy", NeedsSelinux),
    ("seLinuxOptions", Changes(r#"{"level": "s0:c1"}"#)),
    ("seccompProfile", Changes(r#"{"type": "RuntimeDefault"}"#)),
    ("supplementalGroups", Changes("[1]")),
    ("supplementalGroupsPolicy", Changes(r#""Strict""#)),
    ("sysctls", Changes(r#"[{"name": "kernel.shm_rmid_forced", "value": "1"}]"#)),
    ("windowsOptions", WindowsOnly),
];

const CONTAINER: Fields = &[
    ("args", Changes(r#"["a"]"#)),
    ("command", Changes(r#"["a"]"#)),
    ("env", Changes(r#"[{"name": "A", "value": "1"}]"#)),
    ("envFrom", Changes(r#"[{"configMapRef": {"name": "m"}}]"#)),
    ("image", Changes(r#""other""#)),
    ("imagePullPolicy", ReadIn("pod/images")),
    ("lifecycle", ReadIn("containers")),
    ("livenessProbe", ReadIn("probe")),
    ("name", Changes(r#""other""#)),
    ("ports", Changes(r#"[{"containerPort": 80, "hostPort": 80}]"#)),
    ("readinessProbe", ReadIn("probe")),
    ("resizePolicy", ReadIn("pod/plan")),
    ("resources", Changes(r#"{"limits": {"memory": "1Mi"}}"#)),
    ("restartPolicy", Changes(r#""Never""#)),
    ("restartPolicyRules", ReadIn("pod/plan")),
    ("securityContext", Changes(r#"{"runAsUser": 1}"#)),
    ("startupProbe", ReadIn("probe")),
    ("stdin", Changes("true")),
    ("stdinOnce", Changes("true")),
    ("terminationMessagePath", Changes(r#""/other""#)),
    ("terminationMessagePolicy", ReadIn("pod/spec")),
    ("tty", Changes("true")),
    ("volumeDevices", ReadIn("volumes")),
    ("volumeMounts", ReadIn("volumes")),
    ("workingDir", Changes(r#""/other""#)),
];

const CONTAINER_SECURITY: Fields = &[
    ("allowPrivilegeEscalation", Changes("false")),
    ("appArmorProfile", Changes(r#"{"type": "RuntimeDefault"}"#)),
    ("capabilities", Changes(r#"{"drop": ["ALL"]}"#)),
    ("privileged", Changes("true")),
    ("procMount", Changes(r#""Unmasked""#)),
    ("readOnlyRootFilesystem", Changes("true")),
    ("runAsGroup", Changes("1")),
    ("runAsNonRoot", Changes("true")),
    ("runAsUser", Changes("1")),
    ("seLinuxOptions", Changes(r#"{"level": "s0:c1"}"#)),
    ("seccompProfile", Changes(r#"{"type": "RuntimeDefault"}"#)),
    ("windowsOptions", WindowsOnly),
];

const VOLUME_MOUNT: Fields = &[
    ("bindMountOptions", Dropped(r#"["noexec"]"#)),
    ("mountPath", ReadIn("volumes")),
    ("mountPropagation", ReadIn("volumes")),
    ("name", ReadIn("volumes")),
    ("readOnly", ReadIn("volumes")),
    ("recursiveReadOnly", ReadIn("pod/spec")),
    ("subPath", ReadIn("volumes")),
    ("subPathExpr", ReadIn("volumes")),
];

const LIFECYCLE: Fields =
    &[("postStart", ReadIn("containers")), ("preStop", ReadIn("containers")), ("stopSignal", Changes(r#""SIGUSR1""#))];

const ENV_SOURCE: Fields = &[
    ("configMapKeyRef", Changes(r#"{"name": "m", "key": "k"}"#)),
    ("fieldRef", Changes(r#"{"fieldPath": "metadata.name"}"#)),
    ("fileKeyRef", Changes(r#"{"volumeName": "v", "path": "p", "key": "k"}"#)),
    ("resourceFieldRef", Changes(r#"{"resource": "limits.cpu"}"#)),
    ("secretKeyRef", Changes(r#"{"name": "s", "key": "k"}"#)),
];

const PROBE: Fields = &[
    ("exec", ReadIn("probe")),
    ("failureThreshold", ReadIn("probe")),
    ("grpc", ReadIn("probe")),
    ("httpGet", ReadIn("probe")),
    ("initialDelaySeconds", ReadIn("probe")),
    ("periodSeconds", ReadIn("probe")),
    ("successThreshold", ReadIn("probe")),
    ("tcpSocket", ReadIn("probe")),
    ("terminationGracePeriodSeconds", ReadIn("containers")),
    ("timeoutSeconds", ReadIn("probe")),
];

/// A deserializer that only records the field names that a struct expects.
struct FieldNames<'a>(&'a mut Vec<&'static str>);

impl<'de> Deserializer<'de> for FieldNames<'_> {
    type Error = value::Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        self.0.extend(fields);
        self.deserialize_any(visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(value::Error::custom("there are no values"))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct
        seq tuple tuple_struct map enum identifier ignored_any
    }
}

/// Everything that the pure parts of the kubelet derive from a Pod, or the error that stops it.
async fn effect(pod: &Value) -> crate::error::Result<String> {
    let pod: core::Pod = serde_json::from_value(pod.clone()).unwrap();
    let container = &view::spec(&pod).containers[0];
    let allocatable = Allocatable { milli_cpu: 1000, memory: 1 << 30, storage: 0, pods: 1 };
    let sysctls = Allowlist::new("6.1.0", &[])?;
    let node = admission::NodeCapabilities {
        allocatable: &allocatable,
        sysctls: &sysctls,
        apparmor: true,
        groups_policy: true,
    };
    let rejections = admission::check_pod(&pod, &[], node);

    let resolver =
        dns::Resolver { cluster_dns: vec!["10.0.0.10".into()], cluster_domain: "local".into(), resolv_conf: "".into() };
    let (hostname, domain) = resolver.hostname(&pod)?;
    let settings = sandbox::NodeSettings {
        log_directory: "/logs".into(),
        cgroup_parent: String::new(),
        dns: resolver.pod_config(&pod)?,
        hostname,
        domain,
        user_namespace: None,
    };
    let mut sandbox = sandbox::config(&pod, 0, &settings)?;

    let dir = tempfile::tempdir().unwrap();
    let parts = container::Parts {
        restart_count: 0,
        image_ref: "sha256:0",
        image_user: &security::ImageUser::from_image(None),
        env: &env::make(&pod, container, &downward::DownwardValues::default(), &Standalone, &[], &Default::default())
            .await?,
        mounts: Vec::new(),
        root_dir: dir.path(),
        pod_dir: dir.path(),
        node_memory: allocatable.memory,
        target: None,
        user_namespace: None,
    };
    let mut config = container::config(&pod, container, parts)?;
    // These vary from call to call, and have no effect on the container.
    config.mounts.iter_mut().for_each(|mount| mount.host_path.clear());
    for map in [&mut sandbox.labels, &mut config.labels, &mut config.annotations] {
        map.clear();
    }
    let restarts = plan::restart::restarts_after(container, view::spec(&pod), 1);
    Ok(format!("{:?}", (rejections, sandbox, config, resources::pod_limits(&pod), restarts)))
}

/// The code of a directory without its tests, in lower case and without underscores.
fn code_in(dir: &Path) -> String {
    let read = |path: &Path| match path.is_dir() {
        true => code_in(path),
        false if path.to_string_lossy().ends_with("tests.rs") => String::new(),
        false => std::fs::read_to_string(path).unwrap().split("\nmod tests {").next().unwrap().to_owned(),
    };
    let code: String = std::fs::read_dir(dir).unwrap().map(|entry| read(&entry.unwrap().path())).collect();
    code.to_lowercase().replace('_', "")
}

/// Checks the fields of the type `T`, which is at `pointer` in a Pod.
async fn check<T: for<'de> Deserialize<'de>>(pointer: &str, table: Fields) {
    let base = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "n"}, "spec": {
        "subdomain": "s",
        "setHostnameAsFQDN": true,
        "securityContext": {},
        "containers": [{
            "name": "c",
            "securityContext": {},
            "lifecycle": {},
            "env": [{"name": "V", "valueFrom": {}}],
            "volumeMounts": [{"name": "v", "mountPath": "/v"}],
        }],
    }});
    let baseline = effect(&base).await.unwrap();
    assert_eq!(effect(&base).await.unwrap(), baseline, "the effect must depend on the Pod only");
    let pod_with = |field: &str, value: &str| {
        let mut pod = base.clone();
        pod.pointer_mut(pointer).unwrap()[field] = serde_json::from_str(value).unwrap();
        pod
    };
    let mut fields = Vec::new();
    assert!(T::deserialize(FieldNames(&mut fields)).is_err());
    let table: BTreeMap<&str, &Handling> = table.iter().map(|(field, handling)| (*field, handling)).collect();
    fields.sort_unstable();
    assert_eq!(fields, table.keys().copied().collect::<Vec<_>>(), "the fields of {pointer}");
    for (field, handling) in table {
        let is_handled = match handling {
            Changes(value) => effect(&pod_with(field, value)).await.ok().as_ref() != Some(&baseline),
            ReadIn(dir) => {
                let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(dir);
                code_in(&dir).contains(&format!(".{}", field.to_lowercase()))
            }
            Dropped(value) => {
                let mut pod = pod_with(field, value);
                let pods = Registry::builtin().by_kind("", "v1", "Pod").unwrap();
                pods.prepare_create(&mut pod, &Context::internal(Timestamp::now()));
                pod.pointer(&format!("{pointer}/{field}")).is_none()
            }
            ControlPlane | NeedsSelinux | WindowsOnly => true,
        };
        assert!(is_handled, "{pointer}/{field} is ignored");
    }
}

#[tokio::test]
async fn every_field_is_implemented_or_rejected() {
    check::<core::PodSpec>("/spec", POD).await;
    check::<core::PodSecurityContext>("/spec/securityContext", POD_SECURITY).await;
    check::<core::Container>("/spec/containers/0", CONTAINER).await;
    check::<core::SecurityContext>("/spec/containers/0/securityContext", CONTAINER_SECURITY).await;
    check::<core::VolumeMount>("/spec/containers/0/volumeMounts/0", VOLUME_MOUNT).await;
    check::<core::Lifecycle>("/spec/containers/0/lifecycle", LIFECYCLE).await;
    check::<core::EnvVarSource>("/spec/containers/0/env/0/valueFrom", ENV_SOURCE).await;
    check::<core::Probe>("/spec/containers/0/livenessProbe", PROBE).await;
}
