//! Adopts matching orphans, and releases objects that no longer match.

use std::sync::Arc;

use serde_json::json;
use trireme_client::{Client, Error, Known, Patch, PatchParams};

use super::owner::{Sorted, reference_to};

/// Adopts and releases objects, and returns those that the owner now controls.
pub(crate) async fn settle<K: Known, O: Known>(
    client: &Client,
    owner: &O,
    sorted: Sorted<K>,
) -> Result<Vec<Arc<K>>, Error> {
    settle_with_finalizer(client, owner, sorted, None).await
}

/// As [`settle`], and adds a finalizer to each adopted object in the same write.
pub(crate) async fn settle_with_finalizer<K: Known, O: Known>(
    client: &Client,
    owner: &O,
    sorted: Sorted<K>,
    finalizer: Option<&str>,
) -> Result<Vec<Arc<K>>, Error> {
    let namespace = owner.meta().namespace.clone().unwrap_or_default();
    let api = client.namespaced::<K>(&namespace);
    let mut mine = sorted.mine;
    if !sorted.adopt.is_empty() && still_wants(client, owner).await? {
        for orphan in sorted.adopt {
            let mut patch = json!({"metadata": {"ownerReferences": [reference_to(owner)], "uid": orphan.uid()}});
            if let Some(finalizer) = finalizer {
                patch["metadata"]["finalizers"] = json!([finalizer]);
            }
            match api.patch(&orphan.key().name, &PatchParams::default(), &Patch::Strategic(patch)).await {
                Ok(adopted) => mine.push(Arc::new(adopted)),
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error),
            }
        }
    }
    for stray in sorted.release {
        let patch = json!({"metadata": {
            "ownerReferences": [{"$patch": "delete", "uid": owner.uid()}],
            "uid": stray.uid(),
        }});
        match api.patch(&stray.key().name, &PatchParams::default(), &Patch::Strategic(patch)).await {
            // It is gone, replaced or already ownerless, so there is nothing to release.
            Err(error) if error.is_not_found() || error.is_invalid() || error.is_conflict() => {}
            other => drop(other?),
        }
    }
    Ok(mine)
}

/// An owner that is being deleted must not adopt, and the informer may be behind.
async fn still_wants<O: Known>(client: &Client, owner: &O) -> Result<bool, Error> {
    let key = owner.key();
    let fresh = client.namespaced::<O>(key.namespace).get_opt(&key.name).await?;
    Ok(fresh.is_some_and(|f| f.uid() == owner.uid() && !f.is_deleting()))
}
