//! How tests affect a cluster: whether it is a fork, has injected faults, was reset, or has a clock that is ahead.

use http::header::WARNING;

use crate::access::Api;

/// One sentence for each effect. Any authenticated user may read them, and another vendor's cluster has none.
pub async fn read(api: &Api) -> Vec<String> {
    let Ok(response) = api.get(trireme_testing::PATH).await else { return Vec::new() };
    let text = |header: &[u8]| serde_json::from_slice(header.strip_prefix(b"299 - ")?).ok();
    response.headers.get_all(WARNING).iter().filter_map(|header| text(header.as_bytes())).collect()
}
