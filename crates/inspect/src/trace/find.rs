//! Finds the trace of an object.

use trireme_diagnosis::Outcome;

use crate::access::{Api, Resource};
use crate::history::{self, Target};

/// A response header of Trireme's API server: the `traceparent` of the write that set the object's desired state.
const INTENT_HEADER: &str = "trireme-intent";

/// The trace ID of the latest write that changed more than the object's status; `None` if the API server does not
/// report it. For an object that is gone, it is that of its deletion.
pub async fn intent_trace_id(api: &Api, resource: &Resource, name: &str) -> Result<Option<String>, Outcome> {
    let response = api.get(&resource.path(&api.namespace, name)).await;
    if matches!(&response, Err(Outcome::Refused(status)) if status.is_not_found())
        && let Some(deletion) = deletion_trace_id(api, resource, name).await
    {
        return Ok(Some(deletion));
    }
    let response = response?;
    let header = response.headers.get(INTENT_HEADER).and_then(|value| value.to_str().ok());
    Ok(header.and_then(|value| value.split('-').nth(1)).map(str::to_owned))
}

async fn deletion_trace_id(api: &Api, resource: &Resource, name: &str) -> Option<String> {
    let target = Target::new(resource.name(), if resource.namespaced { &api.namespace } else { "" }, name);
    let changes = history::history(api, &target, &[]).await.ok()?.changes;
    let last = changes.last()?;
    let mut own = changes.iter().filter(|change| change.uid == last.uid);
    let request = own.find(|change| change.fields.iter().any(|field| field.path == "metadata.deletionTimestamp"));
    Some(request.unwrap_or(last).origin.trace_id.clone()).filter(|id| !id.is_empty())
}
