//! A volume that is ready for containers.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// A volume that is set up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mounted {
    /// Its location on the node.
    pub(crate) path: PathBuf,
    /// Containers get it read-only, whatever their volumeMount specifies.
    pub(crate) read_only: bool,
    /// Who owns its contents.
    pub(crate) kind: Kind,
    /// Set if the Pod reaches it through a PersistentVolumeClaim.
    pub(crate) claim_ref: Option<ClaimRef>,
}

/// The volumes of one Pod, by their name in its spec.
pub(crate) type Volumes = BTreeMap<String, Mounted>;

/// Who owns the contents of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The kubelet writes them from API objects, and refreshes them while the Pod runs.
    Projected,
    /// The Pod does; they are deleted with it.
    EmptyDir,
    /// An arbitrary path of the node, which the kubelet neither measures nor changes.
    HostPath,
    /// A directory that outlives the Pod.
    Persistent,
    /// A raw block device that outlives the Pod.
    Block,
}

/// The claim and the PersistentVolume behind a Pod's volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClaimRef {
    /// Namespace of the PersistentVolumeClaim.
    pub(crate) namespace: String,
    /// Name of the PersistentVolumeClaim.
    pub(crate) claim: String,
    /// Name of the PersistentVolume.
    pub(crate) volume: String,
    /// A supplemental group for the Pod's containers, from the annotation `pv.beta.kubernetes.io/gid`.
    pub(crate) gid: Option<i64>,
}
