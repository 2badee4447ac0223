//! Adopts matching orphans, and releases objects that no longer match.

use std::sync::Arc;

use serde_json::json;
use trireme_client::{Client, Error, Patch, PatchParams, TypedResource};

use super::owner::{Classified, reference_to};

/// Adopts and releases objects, and returns those that the owner now controls.
pub(crate) async fn claim<K: TypedResource, O: TypedResource>(
    client: &Client,
    owner: &O,
    classified: Classified<K>,
) -> Result<Vec<Arc<K>>, Error> {
    claim_with_finalizer(client, owner, classified, None).await
}

/// As [`claim`], and adds a finalizer to each adopted object in the same write.
pub(crate) async fn claim_with_finalizer<K: TypedResource, O: TypedResource>(
    client: &Client,
    owner: &O,
    classified: Classified<K>,
    finalizer: Option<&str>,
) -> Result<Vec<Arc<K>>, Error> {
    let namespace = owner.meta().namespace.clone().unwrap_or_default();
    let api = client.namespaced::<K>(&namespace);
    let mut owned = classified.owned;
    if !classified.adopt.is_empty() && can_adopt(client, owner).await? {
        for orphan in classified.adopt {
            let mut patch = json!({"metadata": {"ownerReferences": [reference_to(owner)], "uid": orphan.uid()}});
            if let Some(finalizer) = finalizer {
                patch["metadata"]["finalizers"] = json!([finalizer]);
            }
            match api.patch(&orphan.key().name, &PatchParams::default(), &Patch::Strategic(patch)).await {
                Ok(adopted) => owned.push(Arc::new(adopted)),
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error),
            }
        }
    }
    for object in classified.release {
        let patch = json!({"metadata": {
            "ownerReferences": [{"$patch": "delete", "uid": owner.uid()}],
            "uid": object.uid(),
        }});
        match api.patch(&object.key().name, &PatchParams::default(), &Patch::Strategic(patch)).await {
            // It was deleted, replaced or already released, so there is nothing to do.
            Err(error) if error.is_not_found() || error.is_invalid() || error.is_conflict() => {}
            other => drop(other?),
        }
    }
    Ok(owned)
}

/// Reads the owner from the API server, because an owner that is being deleted must not adopt and the cache may be
/// stale.
async fn can_adopt<O: TypedResource>(client: &Client, owner: &O) -> Result<bool, Error> {
    let key = owner.key();
    let live = client.namespaced::<O>(key.namespace).get_opt(&key.name).await?;
    Ok(live.is_some_and(|latest| latest.uid() == owner.uid() && !latest.is_deleting()))
}
