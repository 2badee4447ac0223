//! Builds the arguments of the driver's calls from a Pod's volume and its CSIDriver. No I/O.

use crate::csi::VolumeId;
use crate::error::{Error, Result};
use crate::model::view;
use crate::volumes::claim::BoundVolume;
use crate::volumes::ownership;
use crate::volumes::plugin::Source;
use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, CSIVolumeSource, Pod, SecretReference};
use k8s_openapi::api::storage::v1::{CSIDriver, CSIDriverSpec};
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use trireme_proto::csi::v1::VolumeCapability;
use trireme_proto::csi::v1::volume_capability::access_mode::Mode;
use trireme_proto::csi::v1::volume_capability::{AccessMode, AccessType, BlockVolume, MountVolume};

/// A map in a request to a driver.
pub(super) type Parameters = HashMap<String, String>;

/// One Pod's use of a CSI volume.
pub(super) struct Spec {
    /// An inline volume is described as if it were persistent.
    pub(super) source: CSIPersistentVolumeSource,
    pub(super) persistent: Option<BoundVolume>,
    /// The spec of the driver's CSIDriver object, or the defaults if it has none.
    pub(super) driver_spec: CSIDriverSpec,
    fs_group: Option<u32>,
}

/// The capabilities of a driver that change the arguments.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Features {
    pub(super) single_node_multi_writer: bool,
    pub(super) volume_mount_group: bool,
}

impl Spec {
    /// `None` for a source that is not a CSI volume.
    pub(super) fn new(pod: &Pod, source: Source<'_>) -> Option<Self> {
        let (source, persistent) = match source {
            Source::Persistent(bound) => (bound.spec.csi.clone()?, Some(bound.clone())),
            Source::Inline(volume) => (inline_to_persistent(pod, &volume.name, volume.csi.clone()?), None),
        };
        Some(Self { source, persistent, driver_spec: CSIDriverSpec::default(), fs_group: None })
    }

    /// Applies the CSIDriver, which must allow this kind of volume. Without one, only persistent volumes are allowed.
    pub(super) fn configure(&mut self, pod: &Pod, driver: Option<&CSIDriver>) -> Result<()> {
        self.driver_spec = driver.map(|driver| driver.spec.clone()).unwrap_or_default();
        self.fs_group = ownership::fs_group(pod)?;
        let mode = if self.persistent.is_some() { "Persistent" } else { "Ephemeral" };
        let allowed = self.driver_spec.volume_lifecycle_modes.clone().unwrap_or_else(|| vec!["Persistent".to_owned()]);
        if allowed.iter().any(|allowed| allowed == mode) {
            return Ok(());
        }
        let name = &self.source.driver;
        Err(Error::Pod(match driver {
            Some(_) => format!("volume mode {mode:?} not supported by driver {name} (only supports {allowed:?})"),
            None => format!("volume mode {mode:?} not supported by driver {name} (no CSIDriver object)"),
        }))
    }

    pub(super) fn id(&self) -> VolumeId {
        VolumeId { driver: self.source.driver.clone(), handle: self.source.volume_handle.clone() }
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.source.read_only == Some(true) || self.persistent.as_ref().is_some_and(|bound| bound.read_only)
    }

    pub(super) fn is_block(&self) -> bool {
        self.persistent.as_ref().is_some_and(|bound| bound.spec.volume_mode.as_deref() == Some("Block"))
    }

    fn access_modes(&self) -> &[String] {
        self.persistent.as_ref().and_then(|bound| bound.spec.access_modes.as_deref()).unwrap_or_default()
    }

    pub(super) fn capability(&self, features: Features) -> VolumeCapability {
        let mode = match self.access_modes().first().map(String::as_str) {
            Some("ReadOnlyMany") => Mode::MultiNodeReaderOnly,
            Some("ReadWriteMany") => Mode::MultiNodeMultiWriter,
            _ if !features.single_node_multi_writer => Mode::SingleNodeWriter,
            Some("ReadWriteOncePod") => Mode::SingleNodeSingleWriter,
            _ => Mode::SingleNodeMultiWriter,
        };
        let access_type = if self.is_block() {
            AccessType::Block(BlockVolume {})
        } else {
            let group = self.fs_group.filter(|_| features.volume_mount_group);
            AccessType::Mount(MountVolume {
                fs_type: self.source.fs_type.clone().unwrap_or_default(),
                mount_flags: self
                    .persistent
                    .iter()
                    .flat_map(|bound| bound.spec.mount_options.clone())
                    .flatten()
                    .collect(),
                volume_mount_group: group.map(|group| group.to_string()).unwrap_or_default(),
            })
        };
        VolumeCapability { access_mode: Some(AccessMode { mode: mode.into() }), access_type: Some(access_type) }
    }

    /// Whether the kubelet applies the Pod's `fsGroup` to the files.
    pub(super) fn manages_ownership(&self, features: Features) -> bool {
        if self.is_block() || self.is_read_only() || features.volume_mount_group {
            return false;
        }
        match self.driver_spec.fs_group_policy.as_deref() {
            Some("None") => false,
            Some("File") => true,
            // ReadWriteOnceWithFSType: anything else may be a large network file system that others use.
            _ => {
                let is_exclusive = self.access_modes().iter().any(|mode| mode.starts_with("ReadWriteOnce"));
                let has_type = self.source.fs_type.as_ref().is_some_and(|fs_type| !fs_type.is_empty());
                has_type && (is_exclusive || self.persistent.is_none())
            }
        }
    }

    pub(super) fn attributes(&self) -> Parameters {
        self.source.volume_attributes.clone().into_iter().flatten().collect()
    }

    /// The attributes, plus the Pod's identity if `podInfoOnMount` is set. The identity overrides user-controlled
    /// attributes.
    pub(super) fn publish_attributes(&self, pod: &Pod) -> Parameters {
        let mut attributes = self.attributes();
        if self.driver_spec.pod_info_on_mount == Some(true) {
            let identity = [
                ("pod.name", view::name(pod)),
                ("pod.namespace", view::namespace(pod)),
                ("pod.uid", view::uid(pod)),
                ("serviceAccount.name", view::spec(pod).service_account_name.as_deref().unwrap_or_default()),
                ("ephemeral", if self.persistent.is_some() { "false" } else { "true" }),
            ];
            attributes.extend(identity.map(|(key, value)| (format!("csi.storage.k8s.io/{key}"), value.to_owned())));
        }
        attributes
    }
}

fn inline_to_persistent(pod: &Pod, volume: &str, source: CSIVolumeSource) -> CSIPersistentVolumeSource {
    let secret =
        source.node_publish_secret_ref.map(|secret| SecretReference { name: Some(secret.name), namespace: None });
    CSIPersistentVolumeSource {
        driver: source.driver,
        volume_handle: format!("csi-{}", hex::encode(Sha256::digest(format!("{}{volume}", view::uid(pod))))),
        fs_type: source.fs_type,
        read_only: source.read_only,
        volume_attributes: source.volume_attributes,
        node_publish_secret_ref: secret,
        ..CSIPersistentVolumeSource::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::ClaimRef;
    use serde_json::{Value, from_value, json};

    fn pod() -> Pod {
        let spec = json!({"containers": [], "serviceAccountName": "app", "securityContext": {"fsGroup": 7}});
        from_value(json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"}, "spec": spec})).unwrap()
    }

    fn driver(spec: Value) -> CSIDriver {
        from_value(json!({"metadata": {}, "spec": spec})).unwrap()
    }

    fn persistent(access_mode: &str, fs_type: &str, driver_spec: Value) -> Spec {
        let csi = json!({"driver": "d", "volumeHandle": "h", "fsType": fs_type});
        let bound = BoundVolume {
            directory: "pv".into(),
            claim_ref: ClaimRef { namespace: "n".into(), claim: "c".into(), volume: "pv".into(), gid: None },
            claim: Default::default(),
            spec: from_value(json!({"csi": csi, "accessModes": [access_mode], "mountOptions": ["noatime"]})).unwrap(),
            read_only: false,
        };
        let mut spec = Spec::new(&pod(), Source::Persistent(&bound)).unwrap();
        spec.configure(&pod(), Some(&driver(driver_spec))).unwrap();
        spec
    }

    #[test]
    fn access_mode_depends_on_driver_capabilities() {
        for (access_mode, basic, with_multi_writer) in [
            ("ReadWriteOnce", Mode::SingleNodeWriter, Mode::SingleNodeMultiWriter),
            ("ReadWriteOncePod", Mode::SingleNodeWriter, Mode::SingleNodeSingleWriter),
            ("ReadOnlyMany", Mode::MultiNodeReaderOnly, Mode::MultiNodeReaderOnly),
            ("ReadWriteMany", Mode::MultiNodeMultiWriter, Mode::MultiNodeMultiWriter),
        ] {
            let mode = |single_node_multi_writer| {
                let features = Features { single_node_multi_writer, ..Features::default() };
                persistent(access_mode, "", json!({})).capability(features).access_mode.unwrap().mode()
            };
            assert_eq!((mode(false), mode(true)), (basic, with_multi_writer), "{access_mode}");
        }
    }

    #[test]
    fn fs_group_follows_driver_policy() {
        for (access_mode, fs_type, policy, expected) in [
            ("ReadWriteOnce", "ext4", "ReadWriteOnceWithFSType", true),
            ("ReadWriteOnce", "", "ReadWriteOnceWithFSType", false),
            ("ReadWriteMany", "nfs", "ReadWriteOnceWithFSType", false),
            ("ReadWriteMany", "", "File", true),
            ("ReadWriteOnce", "ext4", "None", false),
        ] {
            let spec = persistent(access_mode, fs_type, json!({"fsGroupPolicy": policy}));
            assert_eq!(spec.manages_ownership(Features::default()), expected, "{access_mode} {fs_type} {policy}");
        }
        let spec = persistent("ReadWriteOnce", "ext4", json!({}));
        let features = Features { volume_mount_group: true, ..Features::default() };
        assert!(!spec.manages_ownership(features));
        let mount =
            MountVolume { fs_type: "ext4".into(), mount_flags: vec!["noatime".into()], volume_mount_group: "7".into() };
        assert_eq!(spec.capability(features).access_type, Some(AccessType::Mount(mount)));
    }

    #[test]
    fn inline_volume_requires_ephemeral_mode_and_cannot_forge_pod_info() {
        let attributes = json!({"csi.storage.k8s.io/pod.namespace": "kube-system"});
        let volume = from_value(json!({"name": "v", "csi": {"driver": "d", "volumeAttributes": attributes}})).unwrap();
        let mut spec = Spec::new(&pod(), Source::Inline(&volume)).unwrap();
        let error = spec.configure(&pod(), None).unwrap_err().to_string();
        assert_eq!(error, r#"volume mode "Ephemeral" not supported by driver d (no CSIDriver object)"#);
        spec.configure(&pod(), Some(&driver(json!({"volumeLifecycleModes": ["Persistent"]})))).unwrap_err();

        let driver_spec = json!({"volumeLifecycleModes": ["Ephemeral"], "podInfoOnMount": true});
        spec.configure(&pod(), Some(&driver(driver_spec))).unwrap();
        let attributes = spec.publish_attributes(&pod());
        assert_eq!(attributes["csi.storage.k8s.io/pod.namespace"], "n");
        assert_eq!(attributes["csi.storage.k8s.io/ephemeral"], "true");
    }
}
