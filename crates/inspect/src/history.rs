//! Requests to the recorder, through the API server and as the calling user.

use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use serde::de::DeserializeOwned;
use trireme_diagnosis::Outcome;
use trireme_history::{
    AUDIT_LOG, AUDIT_LOGS, Action, AuditLog, Change, FieldChange, GROUP, HISTORIES, History, TIMELINE, TIMELINES,
    TRACES, Timeline, Trace, VERSION,
};

use crate::access::{Api, ConnectionFlags, Resources, escape};
use crate::text::one_line;

/// How many fields a summary names.
const MAX_SUMMARY_FIELDS: usize = 3;
/// A query may read and compare many large versions. This is the API server's default limit for a request.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Identifies an object by name, across deletions and re-creations.
pub struct Target<'a> {
    resource: String,
    namespace: &'a str,
    name: &'a str,
}

impl<'a> Target<'a> {
    /// `resource` is as in `deployments.apps`.
    #[must_use]
    pub fn new(resource: String, namespace: &'a str, name: &'a str) -> Self {
        Self { resource, namespace, name }
    }
}

/// Connects to a cluster that has a recorder.
pub async fn connect(access: &ConnectionFlags) -> anyhow::Result<(Api, Resources)> {
    let api = Api::open(access).await.map_err(|failure| anyhow!("{failure}"))?;
    let resources = Resources::read(&api).await.map_err(|failure| anyhow!("{failure}"))?;
    ensure!(has_recorder(&resources), "this cluster has no recorder: the API {GROUP} is not registered");
    Ok((api.with_timeout(QUERY_TIMEOUT), resources))
}

/// Whether the cluster serves the recorder's API.
#[must_use]
pub fn has_recorder(resources: &Resources) -> bool {
    resources.by_kind(&format!("{GROUP}/{VERSION}"), "History").is_some()
}

/// The name under which a resource is recorded. A resource that is no longer served can be specified by that name.
pub fn recorded_name(resources: &Resources, kind: &str) -> anyhow::Result<String> {
    match resources.by_name(kind) {
        Some(resource) => Ok(resource.name()),
        None if kind.contains('.') => Ok(kind.to_owned()),
        None => bail!("the API server has no resource named {kind:?}; for one that was removed, specify PLURAL.GROUP"),
    }
}

/// An object's changes.
pub async fn history(api: &Api, target: &Target<'_>, query: &[(&str, &str)]) -> Result<History, Outcome> {
    let name = format!("{}:{}", escape(&target.resource), escape(target.name));
    get(api, target.namespace, &format!("{HISTORIES}/{name}"), query).await
}

/// An empty namespace selects the whole cluster.
pub async fn audit_log(api: &Api, namespace: &str, query: &[(&str, &str)]) -> Result<AuditLog, Outcome> {
    get(api, namespace, &format!("{AUDIT_LOGS}/{AUDIT_LOG}"), query).await
}

/// A page of the recent changes and Events. An empty namespace selects the whole cluster.
pub async fn timeline(api: &Api, namespace: &str, query: &[(&str, &str)]) -> Result<Timeline, Outcome> {
    get(api, namespace, &format!("{TIMELINES}/{TIMELINE}"), query).await
}

/// The spans of a trace that the caller may see.
pub async fn trace(api: &Api, id: &str) -> Result<Trace, Outcome> {
    get(api, "", &format!("{TRACES}/{}", escape(id)), &[]).await
}

/// Describes a failed request.
pub fn request_error(failure: Outcome) -> anyhow::Error {
    match failure {
        Outcome::Refused(status) if status.code < 500 => anyhow!("{} ({})", status.message, status.code),
        Outcome::Refused(_) | Outcome::Timeout(_) => {
            anyhow!("the recorder is unavailable: {failure}; see trireme why apiservice/{VERSION}.{GROUP}")
        }
        _ => anyhow!("{failure}"),
    }
}

/// A one-line summary of a change.
#[must_use]
pub fn summary(change: &Change) -> String {
    match change.action {
        Action::Created => return "created".to_owned(),
        Action::Deleted => return "deleted".to_owned(),
        _ if change.fields.is_empty() => return "updated".to_owned(),
        _ => {}
    }
    let is_time = |field: &&FieldChange| field.path.ends_with("Time");
    let mut fields: Vec<&FieldChange> = change.fields.iter().collect();
    fields.sort_by_key(|field| (field.path.starts_with("metadata."), is_time(field)));
    let mut parts: Vec<String> = fields.iter().take(MAX_SUMMARY_FIELDS).map(|field| self::field(field)).collect();
    if fields.len() > MAX_SUMMARY_FIELDS {
        parts.push(format!("and {} more", fields.len() - MAX_SUMMARY_FIELDS));
    }
    one_line(&parts.join(", "))
}

fn field(field: &FieldChange) -> String {
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "(none)".to_owned());
    format!("{}: {} → {}", field.path, value(&field.before), value(&field.after))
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
    serde_json::from_value(response.body).map_err(|error| Outcome::NotAnApiServer(format!("invalid response: {error}")))
}

impl std::fmt::Display for Target<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.resource, self.name)?;
        if self.namespace.is_empty() { Ok(()) } else { write!(f, " in the namespace {}", self.namespace) }
    }
}
