//! Events in the format of `audit.k8s.io/v1`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use serde::Serialize;
use serde_json::{Value, json};
use trireme_machinery::codec::footprint::{self, Footprint};
use trireme_machinery::codec::{self, Format};
use trireme_machinery::infallible;
use trireme_machinery::status::Status;
use trireme_machinery::time;

use crate::pipeline::ApiResponse;
use crate::types::audit::{Level, Stage};
use crate::types::{Context, Request, UserInfo};

/// The maximum length of the recorded user agent.
const MAX_USER_AGENT_LEN: usize = 1024;

/// An audit event without its kind, as it appears in an `EventList`.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Event {
    level: &'static str,
    #[serde(rename = "auditID")]
    pub(super) audit_id: String,
    stage: &'static str,
    #[serde(rename = "requestURI")]
    pub(super) request_uri: String,
    verb: String,
    user: UserInfo,
    #[serde(skip_serializing_if = "Option::is_none")]
    impersonated_user: Option<UserInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    authentication_metadata: Option<Value>,
    #[serde(rename = "sourceIPs")]
    source_ips: Vec<IpAddr>,
    user_agent: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_ref: Option<BTreeMap<&'static str, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_status: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) request_object: Option<Arc<Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) response_object: Option<Arc<Value>>,
    request_received_timestamp: String,
    stage_timestamp: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    annotations: Option<BTreeMap<String, String>>,
}

impl Event {
    /// Sets the stage, which is reached now.
    pub(super) fn advance(&mut self, stage: Stage) {
        self.stage = stage.name();
        self.stage_timestamp = time::format_micro(jiff::Timestamp::now());
    }

    /// The event without its request and response objects. They are shared, so they are not copied.
    pub(super) fn truncated(&self) -> Self {
        let mut event = Self { request_object: None, response_object: None, ..self.clone() };
        event.annotate("audit.k8s.io/truncated", "true".to_owned());
        event
    }

    fn annotate(&mut self, key: &str, value: String) {
        self.annotations.get_or_insert_default().insert(key.to_owned(), value);
    }
}

/// Builds the event for a received request.
pub(super) fn received(context: &Context, request: &Request) -> Event {
    let timestamp = time::format_micro(context.now);
    Event {
        level: context.audit.level.name(),
        audit_id: context.audit_id.clone(),
        stage: Stage::RequestReceived.name(),
        request_uri: uri(request),
        verb: context.info.verb.clone(),
        user: context.impersonator.as_ref().map_or(&context.user, |impersonator| &impersonator.user).clone(),
        source_ips: Vec::from_iter(context.source_ip),
        user_agent: truncate_user_agent(&context.user_agent),
        object_ref: context.info.is_resource.then(|| object_ref(context)),
        request_received_timestamp: timestamp.clone(),
        stage_timestamp: timestamp,
        ..Event::default()
    }
}

/// Builds the event for a request and its outcome.
pub(super) fn responded(
    context: &Context,
    request: &Request,
    outcome: &Result<ApiResponse, Status>,
    code: u16,
    stage: Stage,
) -> Event {
    let mut event = received(context, request);
    event.advance(stage);
    event.response_status = Some(response_status(outcome, code));
    event.annotations = Some(context.audit_annotations().into_iter().collect());
    if let Some(trace) = context.trace.trace_parent() {
        event.annotate("trireme.dev/trace-id", trace.trace_id().to_string());
    }
    if context.written_revision() > 0 {
        event.annotate("trireme.dev/revision", context.written_revision().to_string());
    }
    if let Some(impersonator) = &context.impersonator {
        event.impersonated_user = Some(context.user.clone());
        if !impersonator.constraint.is_empty() {
            event.authentication_metadata = Some(json!({"impersonationConstraint": impersonator.constraint}));
        }
    }
    if !context.info.is_resource {
        return event;
    }
    if context.audit.level >= Level::Request {
        let mut object = request_object(context, request);
        object.iter_mut().filter(|_| context.audit.omit_managed_fields).for_each(remove_managed_fields);
        event.request_object = object.map(Arc::new);
    }
    if context.audit.level >= Level::RequestResponse {
        event.response_object = response_object(outcome, context.audit.omit_managed_fields).map(Arc::new);
    }
    event
}

/// Builds the event for a request whose client disconnected before the response. The wording is upstream's.
pub(super) fn abandoned(context: &Context, request: &Request) -> Event {
    let response = Ok(ApiResponse::proxied(200));
    let status = json!({"metadata": {}, "status": "Success", "message": "Connection closed early", "code": 200});
    Event { response_status: Some(status), ..responded(context, request, &response, 200, Stage::ResponseComplete) }
}

fn truncate_user_agent(user_agent: &str) -> String {
    match user_agent.char_indices().find(|(at, c)| at + c.len_utf8() > MAX_USER_AGENT_LEN) {
        Some((end, _)) => format!("{}...TRUNCATED", &user_agent[..end]),
        None => user_agent.to_owned(),
    }
}

fn uri(request: &Request) -> String {
    if request.query.is_empty() {
        return request.info.path.clone();
    }
    format!("{}?{}", request.info.path, request.query_string())
}

/// The request's object reference. Parts missing from the path may come from the body.
fn object_ref(context: &Context) -> BTreeMap<&'static str, String> {
    let info = &context.info;
    let mut object = BTreeMap::from([("resource", info.resource.clone()), ("apiVersion", info.version.clone())]);
    let body = context.object_identity();
    let path_or_body = |path: &str, body: String| if path.is_empty() { body } else { path.to_owned() };
    for (key, value) in [
        ("namespace", path_or_body(&info.namespace, body.namespace)),
        ("name", path_or_body(&info.name, body.name)),
        ("uid", body.uid),
        ("apiGroup", info.group.clone()),
        ("resourceVersion", body.resource_version),
        ("subresource", info.subresource.clone()),
    ] {
        if !value.is_empty() {
            object.insert(key, value);
        }
    }
    object
}

/// A Status without its kind. If the response is an object, only the code is recorded.
fn response_status(outcome: &Result<ApiResponse, Status>, code: u16) -> Value {
    let status: &Status = match outcome {
        Err(status) => status,
        Ok(ApiResponse::Status(status)) => status,
        Ok(_) => return json!({"metadata": {}, "code": code}),
    };
    let mut value = infallible::to_value(status);
    if let Some(fields) = value.as_object_mut() {
        fields.remove("kind");
        fields.remove("apiVersion");
        fields.insert("metadata".to_owned(), json!({}));
        fields.insert("code".to_owned(), json!(code));
    }
    value
}

/// A patch or options that take more memory when parsed are left out.
const MAX_PARSED_BODY_BYTES: usize = 16 << 20;

/// The request body: the decoded object, the patch or the options.
fn request_object(context: &Context, request: &Request) -> Option<Value> {
    if let Some(object) = context.request_object() {
        return Some(object);
    }
    if request.body.is_empty() || !matches!(request.info.verb.as_str(), "patch" | "delete" | "deletecollection") {
        return None;
    }
    // The body may have been rejected for its size, and its memory is no longer reserved.
    let is_small = |size: Footprint| size.bytes <= MAX_PARSED_BODY_BYTES;
    let mut limit = Footprint::LIMIT;
    limit.bytes = MAX_PARSED_BODY_BYTES;
    if !is_small(footprint::json(&request.body)) || !footprint::yaml(&request.body, &limit).is_ok_and(is_small) {
        return None;
    }
    // An apply patch may be YAML. JSON is valid YAML, but the JSON parser is faster.
    let parsed = codec::parse(Format::Json, &request.body).or_else(|_| codec::parse(Format::Yaml, &request.body));
    parsed.ok().map(|parsed| parsed.value)
}

/// The response object; `None` for a watch or a response that is not an object.
fn response_object(outcome: &Result<ApiResponse, Status>, omit_managed_fields: bool) -> Option<Value> {
    let mut object = match outcome {
        Err(status) => return Some(infallible::to_value(status)),
        Ok(ApiResponse::Status(status)) => return Some(infallible::to_value(status)),
        Ok(ApiResponse::Object(response)) => response.object.value(),
        Ok(ApiResponse::List(list)) => {
            let mut list = list.value();
            if omit_managed_fields && let Some(items) = list.get_mut("items").and_then(Value::as_array_mut) {
                items.iter_mut().for_each(remove_managed_fields);
            }
            return Some(list);
        }
        Ok(ApiResponse::Watch(_) | ApiResponse::Raw(_)) => return None,
    };
    if omit_managed_fields {
        remove_managed_fields(&mut object);
    }
    Some(object)
}

fn remove_managed_fields(object: &mut Value) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::audit::Policy;
    use crate::pipeline::{ObjectBody, ObjectResponse};
    use crate::types::RequestInfo;
    use crate::types::audit::AuditSettings;

    fn settings_for(level: &str, omit: bool) -> AuditSettings {
        let text = format!(
            "apiVersion: audit.k8s.io/v1\nkind: Policy\nomitManagedFields: {omit}\nrules: [{{level: {level}}}]\n"
        );
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        Policy::load(file.path()).unwrap().settings(None, &RequestInfo::default())
    }

    fn event(settings: AuditSettings, stage: Stage) -> Value {
        let info = RequestInfo::parse("POST", "/api/v1/namespaces/a/configmaps", false, None);
        let mut context = Context::new(info.clone(), UserInfo::new("alice", &[]));
        context.audit = settings;
        let with_managed_fields = |name: &str| json!({"metadata": {"name": name, "managedFields": [{"manager": "m"}]}});
        context.record_object(&with_managed_fields("sent"));
        let response = ObjectResponse { code: 201, kind: None, object: ObjectBody::Value(with_managed_fields("made")) };
        let request = Request { info, ..Request::default() };
        json!(responded(&context, &request, &Ok(ApiResponse::Object(response)), 201, stage))
    }

    #[test]
    fn each_level_records_more() {
        let (sent, created) = ("/requestObject/metadata/name", "/responseObject/metadata/name");
        for (level, expected) in [("Metadata", [false; 2]), ("Request", [true, false]), ("RequestResponse", [true; 2])]
        {
            let event = event(settings_for(level, false), Stage::ResponseComplete);
            assert_eq!([sent, created].map(|path| event.pointer(path).is_some()), expected, "{event}");
            assert_eq!((&event["level"], &event["responseStatus"]["code"]), (&json!(level), &json!(201)));
            assert_eq!(event["objectRef"]["name"], "sent");
        }
    }

    #[test]
    fn managed_fields_can_be_omitted() {
        let paths = ["/requestObject/metadata/managedFields", "/responseObject/metadata/managedFields"];
        for omit in [false, true] {
            let event = event(settings_for("RequestResponse", omit), Stage::ResponseComplete);
            assert_eq!(paths.map(|path| event.pointer(path).is_none()), [omit; 2], "{event}");
        }
    }

    #[test]
    fn records_the_full_error_status() {
        let context = Context::new(RequestInfo::default(), UserInfo::default());
        let rejection = Err(Status::bad_request("no"));
        let event = responded(&context, &Request::default(), &rejection, 400, Stage::ResponseComplete);
        let status = json!({"metadata": {}, "status": "Failure", "message": "no", "reason": "BadRequest", "code": 400});
        assert_eq!(event.response_status, Some(status));
    }

    #[test]
    fn truncates_long_user_agents() {
        let truncated = truncate_user_agent(&"ä".repeat(MAX_USER_AGENT_LEN));
        assert_eq!(truncated, format!("{}...TRUNCATED", "ä".repeat(MAX_USER_AGENT_LEN / 2)));
        assert_eq!(truncate_user_agent("kubectl"), "kubectl");
    }
}
