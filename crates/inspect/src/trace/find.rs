//! Finds the trace of an object.

use trireme_diagnosis::Outcome;

use crate::access::{Api, Resource};

/// A response header of Trireme's API server: the `traceparent` of the write that set the object's desired state.
const INTENT_HEADER: &str = "trireme-intent";

/// The trace ID of the latest write that changed more than the object's status; `None` if the API server does not
/// report it.
pub async fn intent_trace_id(api: &Api, resource: &Resource, name: &str) -> Result<Option<String>, Outcome> {
    let response = api.get(&resource.path(&api.namespace, name)).await?;
    let header = response.headers.get(INTENT_HEADER).and_then(|value| value.to_str().ok());
    Ok(header.and_then(|value| value.split('-').nth(1)).map(str::to_owned))
}
