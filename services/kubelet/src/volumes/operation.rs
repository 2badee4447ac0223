//! The steps that the volume manager runs for one volume. Their errors are the messages of `FailedMount` events.

use super::plugin::{Mounter, Plugin, Request, Sharing, Source};
use super::volume::Mounted;
use super::{VolumeRoot, claim};
use crate::error::{Error, Result};
use k8s_openapi::api::core::v1::Volume;
use serde_json::Value;
use std::sync::Arc;

/// A volume that needs nothing more from the API server.
pub(super) struct Prepared {
    pub(super) plugin: Arc<dyn Plugin>,
    /// Set if other Pods may use the same volume.
    pub(super) persistent_volume: Option<String>,
    volume: String,
    mounter: Box<dyn Mounter>,
}

/// Resolves a volume and has its plugin prepare it. Changes nothing on the node.
pub(super) async fn prepare(
    plugins: &[Arc<dyn Plugin>],
    volume: &Volume,
    mut request: Request<'_>,
) -> Result<Prepared> {
    let name = &volume.name;
    let bound = claim::resolve(request.pod, volume, request.objects).await.map_err(|error| {
        Error::Pod(format!(
            "Unable to attach or mount volumes: unmounted volumes=[{name}], unattached volumes=[], \
             failed to process volumes=[{name}]: {error}"
        ))
    })?;
    let persistent_volume = bound.as_ref().map(|bound| bound.claim_ref.volume.clone());
    let display_name = persistent_volume.as_deref().unwrap_or(name);
    if let Some(bound) = &bound {
        let checked = claim::check_node_affinity(&bound.spec, request.objects).await;
        checked.map_err(|error| mount_error("NodeAffinity check", display_name, error))?;
    }
    let source = bound.as_ref().map_or(Source::Inline(volume), Source::Persistent);
    for plugin in plugins {
        let mounter =
            plugin.prepare(source, &mut request).await.map_err(|error| mount_error("SetUp", display_name, error))?;
        if let Some(mounter) = mounter {
            return Ok(Prepared { plugin: plugin.clone(), persistent_volume, volume: name.clone(), mounter });
        }
    }
    let unsupported = Error::Pod(format!("no volume plugin matched: {} is not supported", describe(source)));
    Err(mount_error("SetUp", display_name, unsupported))
}

impl Prepared {
    /// Sets the volume up on the node. Blocks.
    pub(super) fn set_up(&self, root: &VolumeRoot, uid: &str, sharing: Sharing) -> Result<Mounted> {
        let dir = root.plugin_dir(uid, self.plugin.name()).join(&self.volume);
        let outcome = root
            .make_pod_dirs(uid)
            .and_then(|()| timed(&*self.plugin, "volume_mount", || self.mounter.set_up(&dir, sharing)));
        outcome.map_err(|error| mount_error("SetUp", self.persistent_volume.as_ref().unwrap_or(&self.volume), error))
    }
}

/// Runs a plugin's operation on the node, and records its duration.
pub(super) fn timed<T>(plugin: &dyn Plugin, operation: &'static str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let started = std::time::Instant::now();
    let result = work();
    let status = if result.is_ok() { "success" } else { "fail-unknown" };
    let labels =
        [("migrated", "false"), ("operation_name", operation), ("status", status), ("volume_plugin", plugin.name())];
    metrics::histogram!("storage_operation_duration_seconds", &labels).record(started.elapsed());
    result
}

fn mount_error(step: &'static str, volume: &str, cause: Error) -> Error {
    Error::Mount { step, volume: volume.to_owned(), cause: Box::new(cause) }
}

/// Names the type of a source by its field in the API.
fn describe(source: Source<'_>) -> String {
    const NON_SOURCE_FIELDS: [&str; 3] = ["capacity", "claimRef", "nodeAffinity"];
    let fields = match source {
        Source::Inline(volume) => serde_json::to_value(volume),
        Source::Persistent(bound) => serde_json::to_value(&bound.spec),
    };
    let fields = fields.unwrap_or_default();
    if let Value::String(driver) = &fields["csi"]["driver"] {
        return format!("the CSI driver {driver}");
    }
    let mut entries = fields.as_object().into_iter().flatten();
    match entries.find(|(field, value)| value.is_object() && !NON_SOURCE_FIELDS.contains(&field.as_str())) {
        Some((field, _)) => format!("the volume type {field}"),
        None => "a volume without a source".to_owned(),
    }
}
