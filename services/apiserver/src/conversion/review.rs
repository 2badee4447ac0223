//! Builds a ConversionReview and validates the response.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use trireme_kinds::custom::canonicalize_numbers;
use trireme_machinery::gvk::GroupVersionKind;
use uuid::Uuid;

use crate::webhooks::review::{Review, ReviewResult, check_uid};

const GROUP: &str = "apiextensions.k8s.io";
const KIND: &str = "ConversionReview";
/// The supported ConversionReview versions.
const VERSIONS: [&str; 2] = ["v1", "v1beta1"];

/// A request to a conversion webhook.
pub(super) struct ConversionRequest {
    uid: String,
    pub(super) kind: GroupVersionKind,
    pub(super) body: Bytes,
}

/// A conversion webhook's response.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Response {
    uid: Option<String>,
    converted_objects: Vec<Value>,
    result: ReviewResult,
}

// === impl ConversionRequest ===

impl ConversionRequest {
    /// Builds a request for objects in a version. Returns `None` if the webhook supports none of this server's review
    /// versions.
    pub(super) fn new(webhook_versions: &[String], api_version: &str, objects: &[&Value]) -> Option<Self> {
        let version =
            webhook_versions.iter().find_map(|offered| VERSIONS.into_iter().find(|version| version == offered))?;
        let uid = Uuid::new_v4().to_string();
        let review = json!({
            "kind": KIND,
            "apiVersion": format!("{GROUP}/{version}"),
            "request": {"uid": uid, "desiredAPIVersion": api_version, "objects": objects},
            // Kubernetes sends an empty response, which some webhooks fill in instead of creating one.
            "response": {"uid": "", "convertedObjects": null, "result": {"metadata": {}}},
        });
        Some(Self { uid, kind: GroupVersionKind::new(GROUP, version, KIND), body: review.to_string().into() })
    }

    /// Validates the response and returns its objects.
    pub(super) fn verify(&self, review: Review<Response>) -> Result<Vec<Value>, String> {
        // The older version did not require these checks.
        let strict = self.kind.version == "v1";
        if strict {
            review.check_kind(&self.kind)?;
        }
        let mut response = review.response.ok_or("no response provided")?;
        if strict {
            check_uid(&self.uid, response.uid.as_deref())?;
        }

        let ReviewResult { status, message, .. } = response.result;
        if status == "Success" {
            // Libraries such as Gson write every number of an untyped object as a float.
            response.converted_objects.iter_mut().for_each(canonicalize_numbers);
            return Ok(response.converted_objects);
        }
        Err(if message.is_empty() { format!("response.result.status was '{status}', not 'Success'") } else { message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::webhooks::go_json;

    #[test]
    fn invalid_response_errors_match_upstream() {
        let object = json!({"kind": "X"});
        let new_request = |versions: &[&str]| {
            let versions: Vec<String> = versions.iter().map(|version| (*version).to_owned()).collect();
            ConversionRequest::new(&versions, "example.com/v2", &[&object])
        };
        assert!(new_request(&["v7"]).is_none());
        let request = new_request(&["v7", "v1", "v1beta1"]).unwrap();
        let sent: Value = serde_json::from_slice(&request.body).unwrap();
        assert_eq!(sent["request"]["desiredAPIVersion"], "example.com/v2");
        assert_eq!(sent["request"]["objects"], json!([object]));
        assert_eq!(sent["response"], json!({"uid": "", "convertedObjects": null, "result": {"metadata": {}}}));
        let verify = |request: &ConversionRequest, reply: Value| request.verify(go_json::from_value(reply).unwrap());
        let version = json!("apiextensions.k8s.io/v1");
        let reply = |response: Value| json!({"kind": KIND, "apiVersion": version, "response": response});
        assert_eq!(
            verify(&request, json!({"response": {}})).unwrap_err(),
            "expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, got /, Kind="
        );
        assert_eq!(verify(&request, reply(Value::Null)).unwrap_err(), "no response provided");
        let error = verify(&request, reply(json!({"uid": "x"}))).unwrap_err();
        assert_eq!(error, format!("expected response.uid=\"{}\", got \"x\"", request.uid));
        let reply_with_result =
            |result: Value| reply(json!({"uid": request.uid, "result": result, "convertedObjects": [1]}));
        let error = verify(&request, reply_with_result(json!({"status": "Failure", "message": "no such port"})));
        assert_eq!(error.unwrap_err(), "no such port");
        let error = verify(&request, reply_with_result(json!({}))).unwrap_err();
        assert_eq!(error, "response.result.status was '', not 'Success'");
        assert_eq!(verify(&request, reply_with_result(json!({"status": "Success"}))).unwrap(), [json!(1)]);
        // The older review version is accepted without a kind or uid.
        let request = new_request(&["v1beta1"]).unwrap();
        let reply = json!({"response": {"result": {"status": "Success"}, "convertedObjects": [2.0]}});
        assert_eq!(verify(&request, reply).unwrap(), [json!(2)]);
    }
}
