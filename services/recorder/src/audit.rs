//! Reads the `EventList`s that API servers post to the audit webhook.
//!
//! Only the fields below are read, regardless of the audit policy. Bodies, status messages, annotations and queries
//! (which hold the command of an `exec`) can all contain Secret values.

use jiff::Timestamp;
use serde::Deserialize;
use trireme_machinery::codec::deep;
use trireme_machinery::gvk::GroupResource;

use trireme_history::{AuditRecord, Origin};

#[derive(Deserialize)]
struct EventList {
    items: Vec<Event>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Event {
    #[serde(rename = "auditID")]
    audit_id: String,
    stage: String,
    #[serde(rename = "requestURI")]
    request_uri: String,
    verb: String,
    user: User,
    impersonated_user: Option<User>,
    #[serde(rename = "sourceIPs")]
    source_ips: Vec<String>,
    user_agent: String,
    object_ref: ObjectRef,
    response_status: ResponseStatus,
    request_received_timestamp: Timestamp,
    annotations: Annotations,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct User {
    username: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ObjectRef {
    api_group: String,
    resource: String,
    subresource: String,
    namespace: String,
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ResponseStatus {
    code: i64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Annotations {
    #[serde(rename = "trireme.dev/trace-id")]
    trace_id: String,
    #[serde(rename = "trireme.dev/revision")]
    revision: String,
}

/// The records of the requests that have a response.
pub(crate) fn parse(body: &[u8]) -> serde_json::Result<Vec<AuditRecord>> {
    let list: EventList = deep::from_slice(body)?;
    Ok(list.items.into_iter().filter(|event| event.stage != "RequestReceived").map(record).collect())
}

fn record(event: Event) -> AuditRecord {
    let (path, query) = event.request_uri.split_once('?').unwrap_or((&event.request_uri, ""));
    let (user, impersonator) = match event.impersonated_user {
        Some(impersonated) => (impersonated.username, event.user.username),
        None => (event.user.username, String::new()),
    };
    let (time, trace_id) = (event.request_received_timestamp, event.annotations.trace_id);
    let object = event.object_ref;
    AuditRecord {
        audit_id: event.audit_id,
        origin: Origin { time, user, impersonator, trace_id, trace_url: String::new() },
        verb: event.verb,
        resource: GroupResource::new(object.api_group, object.resource).to_string(),
        subresource: object.subresource,
        namespace: object.namespace,
        name: object.name,
        path: path.to_owned(),
        dry_run: query.split('&').any(|parameter| parameter == "dryRun=All"),
        code: event.response_status.code,
        revision: event.annotations.revision.parse().unwrap_or(0),
        source_ip: event.source_ips.into_iter().next_back().unwrap_or_default(),
        user_agent: event.user_agent,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_record_omits_sensitive_content() {
        let event = |stage| {
            json!({
                "auditID": "1", "stage": stage, "verb": "patch", "requestReceivedTimestamp": "2026-01-01T00:00:00.000001Z",
                "requestURI": "/api/v1/namespaces/shop/secrets/db?dryRun=All&command=hunter2",
                "user": {"username": "admin", "extra": {"token": ["hunter2"]}}, "impersonatedUser": {"username": "ann"},
                "objectRef": {"resource": "secrets", "namespace": "shop", "name": "db"},
                "responseStatus": {"code": 422, "message": "Invalid value: hunter2"},
                "requestObject": {"stringData": {"password": "hunter2"}}, "annotations": {"webhook/patch": "hunter2"},
            })
        };
        let list = json!({"items": [event("RequestReceived"), event("ResponseComplete")]});
        let [record] = &parse(list.to_string().as_bytes()).unwrap()[..] else { panic!("expected one record") };
        assert!(!format!("{record:?}").contains("hunter2"), "{record:?}");
        assert_eq!((record.origin.user.as_str(), record.origin.impersonator.as_str()), ("ann", "admin"));
        assert_eq!((record.resource.as_str(), record.code, record.dry_run), ("secrets", 422, true));
    }
}
