//! Waiting for the attach/detach controller and the driver's attacher.

use super::spec::Parameters;
use crate::csi::Csi;
use crate::error::{Error, Result};
use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, Node};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use std::time::{Duration, Instant};
use trireme_client::context::untraced;
use trireme_client::csi::{attachment_name, is_attached, unique_volume_name};
use trireme_service::Backoff;

/// After this the Pod gets an event, and the volume manager starts another wait.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Polling is necessary because a node may get its VolumeAttachments, but not watch them.
const INITIAL_POLL_DELAY: Duration = Duration::from_millis(100);
const MAX_POLL_DELAY: Duration = Duration::from_secs(2);

/// Waits until the volume is attached to this node. Returns the publish context that the driver's controller supplied.
pub(super) async fn wait(csi: &Csi, source: &CSIPersistentVolumeSource, has_dynamic_limit: bool) -> Result<Parameters> {
    let name = attachment_name(source, &csi.node_name);
    let (deadline, mut backoff) = (Instant::now() + TIMEOUT, Backoff::new(INITIAL_POLL_DELAY, MAX_POLL_DELAY));
    loop {
        if let Some(context) = untraced(check(csi, source, &name, has_dynamic_limit)).await? {
            return Ok(context);
        }
        if Instant::now() >= deadline {
            return Err(Error::Pod(format!("timed out waiting for the VolumeAttachment {name} to be attached")));
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn check(
    csi: &Csi,
    source: &CSIPersistentVolumeSource,
    name: &str,
    has_dynamic_limit: bool,
) -> Result<Option<Parameters>> {
    let attachment = match csi.client.api::<VolumeAttachment>().get(name).await {
        Ok(attachment) => attachment,
        // The Node authorizer forbids reading one that does not exist yet.
        Err(error) if matches!(error.code(), Some(403 | 404)) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let code = attachment.status.as_ref().and_then(|status| status.attach_error.as_ref()?.error_code);
    if has_dynamic_limit && code == Some(tonic::Code::ResourceExhausted.into()) {
        csi.refresh_limits();
        return Err(Error::AttachLimit);
    }
    let is_detaching = attachment.metadata.deletion_timestamp.is_some();
    let Some(status) = attachment.status.filter(|status| status.attached && !is_detaching) else { return Ok(None) };
    let node = csi.client.api::<Node>().get(&csi.node_name).await?;
    let is_listed = is_attached(&node, &unique_volume_name(&source.driver, &source.volume_handle));
    Ok(is_listed.then(|| status.attachment_metadata.into_iter().flatten().collect()))
}
