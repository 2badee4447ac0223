//! The interface between the volume manager and one type of volume.
//!
//! Setting up has two steps. [`Plugin::prepare`] reads from the API server and is dropped when the Pod is deleted.
//! [`Mounter::set_up`] changes the node, runs on a thread that may block, and always finishes before a teardown begins.
//!
//! The manager runs one operation at a time for each PersistentVolume, and reports whether other Pods use it.

use super::claim::BoundVolume;
use super::credentials::Credentials;
use super::mountinfo;
use super::volume::Mounted;
use crate::api::Objects;
use crate::error::Result;
use crate::model::downward::DownwardValues;
use async_trait::async_trait;
use k8s_openapi::api::core::v1::{Pod, Volume};
use std::path::Path;
use std::time::Duration;

/// Where a volume is defined.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    /// In the Pod's spec.
    Inline(&'a Volume),
    /// In the PersistentVolume that a claim is bound to.
    Persistent(&'a BoundVolume),
}

/// The inputs of [`Plugin::prepare`].
pub(super) struct Request<'a> {
    pub(super) pod: &'a Pod,
    pub(super) downward_values: &'a DownwardValues,
    pub(super) objects: &'a dyn Objects,
    pub(super) credentials: &'a mut Credentials,
}

/// Whether the same PersistentVolume is set up elsewhere on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sharing {
    Exclusive,
    Shared,
}

/// One type of volume.
#[async_trait]
pub(super) trait Plugin: Send + Sync {
    /// The plugin's name, such as `kubernetes.io/configmap`. It names the plugin's directory in each Pod, so it must
    /// never change.
    fn name(&self) -> &'static str;

    /// Gathers what the volume needs from the API server. Returns `None` for a source of another plugin.
    async fn prepare(&self, source: Source<'_>, request: &mut Request<'_>) -> Result<Option<Box<dyn Mounter>>>;

    /// Recognises a volume that an earlier kubelet process set up completely. With `None` it is set up again, which
    /// suits plugins that need nothing from the API server. May block.
    fn recover(&self, _dir: &Path) -> Option<Mounted> {
        None
    }

    /// How often a volume that is set up is prepared and set up again, besides the refreshes of Pod syncs.
    fn refresh_period(&self, _mounted: &Mounted) -> Option<Duration> {
        None
    }

    /// Releases the volume before the Pod's directory is removed. May block.
    fn tear_down(&self, dir: &Path, _sharing: Sharing) -> Result<()> {
        if dir.exists() { mountinfo::unmount_below(dir) } else { Ok(()) }
    }
}

/// Performs the node-side setup of one volume of one Pod.
pub(super) trait Mounter: Send {
    /// Sets the volume up or refreshes it. `dir` is reserved for it and may not exist yet. Must be idempotent.
    fn set_up(&self, dir: &Path, sharing: Sharing) -> Result<Mounted>;
}
