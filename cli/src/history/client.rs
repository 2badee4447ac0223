//! Requests to the recorder, through the API server and as the calling user.

use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use serde::de::DeserializeOwned;
use trireme_diagnosis::Outcome;
use trireme_recorder::model::{AUDIT_LOG, AUDIT_LOGS, AuditLog, GROUP, HISTORIES, History, VERSION};

use crate::access::{Api, ConnectionFlags, Resources, escape};

/// A query may read and compare many large versions. This is the API server's default limit for a request.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Identifies an object by name, across deletions and re-creations.
pub(crate) struct Target<'a> {
    /// As in `deployments.apps`.
    pub(crate) resource: String,
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
}

/// Connects to a cluster that has a recorder.
pub(crate) async fn connect(access: &ConnectionFlags) -> anyhow::Result<(Api, Resources)> {
    let api = Api::open(access).await.map_err(|failure| anyhow!("{failure}"))?;
    let resources = Resources::read(&api).await.map_err(|failure| anyhow!("{failure}"))?;
    ensure!(has_recorder(&resources), "this cluster has no recorder: the API {GROUP} is not registered");
    Ok((api.with_timeout(QUERY_TIMEOUT), resources))
}

pub(crate) fn has_recorder(resources: &Resources) -> bool {
    resources.by_kind(&format!("{GROUP}/{VERSION}"), "History").is_some()
}

/// The name under which a resource is recorded. A resource that is no longer served can be specified by that name.
pub(crate) fn recorded_name(resources: &Resources, kind: &str) -> anyhow::Result<String> {
    match resources.by_name(kind) {
        Some(resource) => Ok(resource.name()),
        None if kind.contains('.') => Ok(kind.to_owned()),
        None => bail!("the API server has no resource named {kind:?}; for one that was removed, specify PLURAL.GROUP"),
    }
}

pub(crate) async fn history(api: &Api, target: &Target<'_>, query: &[(&str, &str)]) -> Result<History, Outcome> {
    let name = format!("{}:{}", escape(&target.resource), escape(target.name));
    get(api, target.namespace, &format!("{HISTORIES}/{name}"), query).await
}

/// An empty namespace selects the whole cluster.
pub(crate) async fn audit_log(api: &Api, namespace: &str, query: &[(&str, &str)]) -> Result<AuditLog, Outcome> {
    get(api, namespace, &format!("{AUDIT_LOGS}/{AUDIT_LOG}"), query).await
}

/// Describes a failed request.
pub(crate) fn request_error(failure: Outcome) -> anyhow::Error {
    match failure {
        Outcome::Refused(status) if status.code < 500 => anyhow!("{} ({})", status.message, status.code),
        Outcome::Refused(_) | Outcome::Silence(_) => {
            anyhow!("the recorder is unavailable: {failure}; see trireme why apiservice/{VERSION}.{GROUP}")
        }
        _ => anyhow!("{failure}"),
    }
}

async fn get<T: DeserializeOwned>(
    api: &Api,
    namespace: &str,
    path: &str,
    query: &[(&str, &str)],
) -> Result<T, Outcome> {
    let scope = if namespace.is_empty() { String::new() } else { format!("namespaces/{}/", escape(namespace)) };
    let params = query.iter().filter(|(_, value)| !value.is_empty());
    let query: Vec<String> = params.map(|(name, value)| format!("{name}={}", escape(value))).collect();
    let response = api.get(&format!("/apis/{GROUP}/{VERSION}/{scope}{path}?{}", query.join("&"))).await?;
    serde_json::from_value(response.body).map_err(|error| Outcome::Stranger(format!("invalid response: {error}")))
}

impl std::fmt::Display for Target<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.resource, self.name)?;
        if self.namespace.is_empty() { Ok(()) } else { write!(f, " in the namespace {}", self.namespace) }
    }
}
