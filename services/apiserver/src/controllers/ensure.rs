//! Creates or updates an object to match its desired state.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream;
use serde_json::{Value, json};
use trireme_kinds::Kind;
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use crate::types::{Context, Objects, Stored};

/// The number of concurrent writes: enough for the store to commit them together.
const MAX_CONCURRENT_WRITES: usize = 16;

/// Creates `object` if it is missing, or else lets `reconcile` change the existing one. An unchanged object is not
/// written.
pub(crate) async fn ensure<F>(
    objects: &dyn Objects,
    controller: &str,
    kind: &Arc<Kind>,
    object: &Value,
    reconcile: F,
) -> Result<(), Status>
where
    F: Fn(&mut Value) + Send + Sync,
{
    let (namespace, name) = (meta::namespace(object), meta::name(object));
    if let Some(stored) = objects.reader().get(kind, namespace, name) {
        let before = stored.value();
        let mut after = before.clone();
        reconcile(&mut after);
        if after == before {
            return Ok(());
        }
    } else {
        let context = Context::internal(controller);
        match objects.create(&context, kind, namespace, object.clone()).await {
            Ok(_) => return Ok(()),
            Err(status) if status.is_already_exists() => {}
            Err(status) => return Err(status),
        }
    }
    let context = Context::internal(controller);
    let mut change = |value: &mut Value| {
        reconcile(value);
        Ok(())
    };
    // If it was deleted in the meantime, the next run recreates it.
    objects.update(&context, kind, namespace, name, "", &mut change).await.map(|_| ())
}

/// Deletes the observed object with a UID precondition, and with `if_unchanged` also a resourceVersion precondition.
/// Returns false if it was already deleted or a precondition failed.
pub(crate) async fn remove(
    objects: &dyn Objects,
    context: &Context,
    kind: &Arc<Kind>,
    stored: &Stored,
    if_unchanged: bool,
) -> Result<bool, Status> {
    let mut options = json!({"preconditions": {"uid": &*stored.uid}});
    if if_unchanged {
        options["preconditions"]["resourceVersion"] = json!(stored.revision.to_string());
    }
    match objects.delete(context, kind, &stored.namespace, &stored.name, &options).await {
        Ok(_) => Ok(true),
        Err(status) if status.is_not_found() || status.is_conflict() => Ok(false),
        Err(status) => Err(status),
    }
}

/// Treats a write to a concurrently deleted object as successful, since nothing is left to do.
pub(crate) fn ignore_not_found<T>(result: Result<T, Status>) -> Result<(), Status> {
    match result {
        Err(status) if !status.is_not_found() => Err(status),
        _ => Ok(()),
    }
}

/// Runs [`ensure`] for many objects concurrently. Tries all of them, then reports the first failure.
pub(crate) async fn ensure_all(
    objects: &Arc<dyn Objects>,
    controller: &'static str,
    desired: Vec<(Arc<Kind>, Value)>,
    reconcile: fn(&Value, &mut Value),
) -> Result<(), Status> {
    let writes =
        desired.into_iter().map(|(kind, object)| ensure_one(objects.clone(), controller, kind, object, reconcile));
    let results: Vec<Result<(), Status>> = stream::iter(writes).buffer_unordered(MAX_CONCURRENT_WRITES).collect().await;
    results.into_iter().collect()
}

async fn ensure_one(
    objects: Arc<dyn Objects>,
    controller: &'static str,
    kind: Arc<Kind>,
    object: Value,
    reconcile: fn(&Value, &mut Value),
) -> Result<(), Status> {
    ensure(objects.as_ref(), controller, &kind, &object, |value| reconcile(&object, value)).await
}

/// Copies the missing or differing entries of a map (labels, annotations) from `desired` to `value`.
pub(crate) fn merge_map(desired: &Value, value: &mut Value, field: &str) {
    for (key, text) in desired["metadata"][field].as_object().into_iter().flatten() {
        value["metadata"][field][key] = text.clone();
    }
}
