//! Discovers the served resources, for controllers that watch all of them.

use std::time::Duration;

use trireme_client::backoff::Backoff;
use trireme_client::{Client, Discovered, Served};

/// The first successful discovery. `who` names the caller in the log.
pub(crate) async fn first(client: &Client, who: &str) -> Discovered {
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
    loop {
        match client.discover().await {
            Ok(found) => return found,
            Err(error) => tracing::info!(%error, controller = who, "API discovery failed; retrying"),
        }
        tokio::time::sleep(backoff.wait()).await;
    }
}

/// The discovered resources, plus the known ones of groups that failed. An unavailable aggregated API is not a removed
/// one.
pub(crate) fn with_known(found: Discovered, known: &[Served]) -> Vec<Served> {
    let Discovered { mut resources, failed } = found;
    let is_failed = |served: &&Served| failed.iter().any(|(version, _)| *version == served.resource.api_version());
    for cached in known.iter().filter(is_failed) {
        // Another version of the group may have responded.
        resources.retain(|served| served.resource.group_resource() != cached.resource.group_resource());
        resources.push(cached.clone());
    }
    resources
}
