//! Discovers the served resources, for controllers that watch all of them.

use std::time::Duration;

use trireme_client::{Client, Discovery, ServedResource};
use trireme_service::backoff::Backoff;

/// Retries discovery until it succeeds. `controller` names the caller in the log.
pub(crate) async fn discover_with_retry(client: &Client, controller: &str) -> Discovery {
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
    loop {
        match client.discover().await {
            Ok(found) => return found,
            Err(error) => tracing::info!(%error, controller = controller, "API discovery failed; retrying"),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// The discovered resources, plus the previous ones of groups whose discovery failed, so that an unavailable aggregated
/// API is not treated as removed.
pub(crate) fn merge_with_cached(found: Discovery, previous: &[ServedResource]) -> Vec<ServedResource> {
    let Discovery { mut resources, failed } = found;
    let is_failed =
        |served: &&ServedResource| failed.iter().any(|(version, _)| *version == served.resource.api_version());
    for cached in previous.iter().filter(is_failed) {
        // Another version of the group may have responded.
        resources.retain(|served| served.resource.group_resource() != cached.resource.group_resource());
        resources.push(cached.clone());
    }
    resources
}
