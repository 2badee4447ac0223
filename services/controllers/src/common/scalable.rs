//! Finds the resource of a kind that has a `scale` subresource.

use serde_json::Value;
use trireme_client::{ApiResource, Client, ReconcileError};

/// The resource of a kind, which must have a `scale` subresource.
pub(crate) async fn resource(client: &Client, api_version: &str, kind: &str) -> Result<ApiResource, ReconcileError> {
    match discover(client, api_version, kind).await? {
        (resource, true) => Ok(resource),
        (resource, false) => Err(ReconcileError::other(format!(
            "{} does not implement the scale subresource",
            resource.group_resource()
        ))),
    }
}

/// Looks a kind up in its API group's discovery document. Returns its resource and whether that has a `scale`
/// subresource.
pub(crate) async fn discover(
    client: &Client,
    api_version: &str,
    kind: &str,
) -> Result<(ApiResource, bool), ReconcileError> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let unknown = || ReconcileError::other(format!("no matches for kind {kind:?} in version {api_version:?}"));
    // Both come from a user's object and become part of a path.
    let is_name = |text: &str| trireme_machinery::names::is_dns1123_subdomain(text).is_empty();
    let path = match group {
        "" if is_name(version) => format!("/api/{version}"),
        _ if is_name(group) && is_name(version) => format!("/apis/{group}/{version}"),
        _ => return Err(unknown()),
    };
    let document: Value =
        client.get_json(&path).await.map_err(|error| if error.is_not_found() { unknown() } else { error.into() })?;
    let served = || {
        document["resources"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|entry| Some((entry["name"].as_str()?, entry)))
    };
    let (plural, entry) =
        served().find(|(name, entry)| entry["kind"] == kind && !name.contains('/')).ok_or_else(unknown)?;
    let resource = ApiResource {
        group: group.to_owned(),
        version: version.to_owned(),
        kind: kind.to_owned(),
        plural: plural.to_owned(),
        namespaced: entry["namespaced"] == true,
    };
    Ok((resource, served().any(|(name, _)| name.strip_suffix("/scale") == Some(plural))))
}
