//! Stores the ControllerRevision that [`super::history`] planned.

use k8s_openapi::api::apps::v1::ControllerRevision;
use trireme_client::{Client, Error, Object, PostParams, TypedResource};

use super::history::CurrentRevision;

/// Ensures that the revision of the owner's template exists and is the newest. `on_collision` returns the owner with
/// its collision count incremented.
///
/// # Errors
/// A request failed, or another template has the same name. In that case the owner's collision count is raised, so that
/// the next reconcile chooses another name.
pub(crate) async fn ensure_current<O: TypedResource>(
    client: &Client,
    owner: &O,
    current: &CurrentRevision,
    on_collision: impl FnOnce() -> O,
) -> Result<(), Error> {
    let key = owner.key();
    let api = client.namespaced::<ControllerRevision>(&key.namespace);
    if current.revision.metadata.resource_version.is_some() {
        if current.renumbered {
            api.update(&PostParams::default(), &current.revision).await?;
        }
        return Ok(());
    }
    let error = match api.create(&PostParams::default(), &current.revision).await {
        Err(error) if error.is_already_exists() => error,
        other => return other.map(drop),
    };
    if api.get(&current.revision.key().name).await?.data == current.revision.data {
        return Ok(());
    }
    client.namespaced::<O>(&key.namespace).update_status(&PostParams::default(), &on_collision()).await?;
    Err(error)
}
