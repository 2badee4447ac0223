//! Finds the trace of an object.

use trireme_diagnosis::Outcome;

use crate::access::{Api, Resource};

/// A response header of Trireme's API server: the `traceparent` of the write that set the object's desired state.
const INTENT: &str = "trireme-intent";

/// The trace ID of the latest write that changed more than the object's status; `None` if the API server does not
/// report it.
pub(super) async fn intent(api: &Api, resource: &Resource, name: &str) -> Result<Option<String>, Outcome> {
    let reply = api.get(&resource.path(&api.namespace, name)).await?;
    let header = reply.headers.get(INTENT).and_then(|value| value.to_str().ok());
    Ok(header.and_then(|value| value.split('-').nth(1)).map(str::to_owned))
}
