//! Finds the trace of an object.

use trireme_diagnosis::Outcome;

use crate::access::{Api, Resource};

/// In answers of Trireme's API server: the `traceparent` of the write that made the object what it is meant to be.
const INTENT: &str = "trireme-intent";

/// The trace id of the newest write that changed more than the object's status; none where the API server does not tell.
pub(super) async fn intent(api: &Api, resource: &Resource, name: &str) -> Result<Option<String>, Outcome> {
    let reply = api.get(&resource.path(&api.namespace, name)).await?;
    let header = reply.headers.get(INTENT).and_then(|value| value.to_str().ok());
    Ok(header.and_then(|value| value.split('-').nth(1)).map(str::to_owned))
}
