//! Builds an AdmissionReview and validates the response.

use std::collections::BTreeMap;

use base64::engine::general_purpose::{GeneralPurpose, PAD};
use base64::{Engine as _, alphabet};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::infallible;
use trireme_machinery::status::Status;

use super::super::Attributes;
use super::super::matching::Matched;
use super::super::request::Request;
use super::super::versioned::VersionedObjects;
use crate::webhooks::review::{Review, ReviewResult, check_uid};

const GROUP: &str = "admission.k8s.io";
const KIND: &str = "AdmissionReview";
/// Go's `base64.StdEncoding`, which ignores the unused bits of the last character.
const GO_BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// A version of AdmissionReview.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    V1,
    /// Accepts almost any response.
    V1Beta1,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AdmissionReview<'a> {
    kind: &'static str,
    api_version: String,
    request: AdmissionRequest<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AdmissionRequest<'a> {
    uid: &'a str,
    #[serde(flatten)]
    request: Request<'a>,
    object: Option<&'a Value>,
    old_object: Option<&'a Value>,
}

/// An unverified response.
#[derive(Debug, Deserialize)]
pub(super) struct ReviewResponse(Review<Response>);

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Response {
    uid: Option<String>,
    allowed: bool,
    status: Option<ReviewResult>,
    patch: Option<GoBytes>,
    patch_type: Option<String>,
    audit_annotations: BTreeMap<String, String>,
    warnings: Vec<String>,
}

/// A `[]byte`, in either form that Go's decoder accepts.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected a base64 string or an array of bytes")]
enum GoBytes {
    Base64(String),
    /// kube-rs sends a patch in this form.
    Array(Vec<u8>),
}

impl GoBytes {
    fn decode(self) -> Result<Vec<u8>, String> {
        match self {
            // Go skips line breaks, which MIME encoders such as base64(1) insert.
            Self::Base64(text) => GO_BASE64
                .decode(text.replace(['\r', '\n'], ""))
                .map_err(|error| format!("illegal base64 data in response.patch: {error}")),
            Self::Array(bytes) => Ok(bytes),
        }
    }
}

/// A webhook's verified response.
#[derive(Debug)]
pub(super) struct Verdict {
    pub(super) allowed: bool,
    pub(super) status: Option<Status>,
    /// A JSON patch; empty if nothing is to be changed.
    pub(super) patch: Vec<u8>,
    pub(super) patch_type: String,
    pub(super) annotations: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
}

// === impl Version ===

impl Version {
    /// The first of the webhook's versions that the server supports.
    pub(super) fn negotiate(accepted: &[String]) -> Option<Self> {
        accepted.iter().find_map(|version| match version.as_str() {
            "v1" => Some(Self::V1),
            "v1beta1" => Some(Self::V1Beta1),
            _ => None,
        })
    }

    /// The kind of a review in this version.
    pub(super) fn kind(self) -> GroupVersionKind {
        let version = match self {
            Self::V1 => "v1",
            Self::V1Beta1 => "v1beta1",
        };
        GroupVersionKind::new(GROUP, version, KIND)
    }
}

/// Builds the AdmissionReview request.
pub(super) fn build(
    version: Version,
    uid: &str,
    matched: &Matched,
    attributes: &Attributes<'_>,
    objects: &VersionedObjects<'_>,
) -> Vec<u8> {
    let review = AdmissionReview {
        kind: KIND,
        api_version: version.kind().api_version(),
        request: AdmissionRequest {
            uid,
            request: Request::new(attributes, &matched.kind, &matched.gvk),
            object: objects.object.as_deref(),
            old_object: objects.old.as_deref(),
        },
    };
    infallible::to_vec(&review)
}

// === impl ReviewResponse ===

impl ReviewResponse {
    /// Verifies the response and returns its verdict. `mutating`: whether it may contain a patch.
    pub(super) fn verify(self, version: Version, uid: &str, mutating: bool) -> Result<Verdict, String> {
        let Self(mut review) = self;
        let Some(response) = review.response.take() else { return Err("webhook response was absent".to_owned()) };
        let patch = response.patch.map(GoBytes::decode).transpose()?.unwrap_or_default();
        let mut patch_type = response.patch_type;
        if version == Version::V1 {
            check_uid(uid, response.uid.as_deref())?;
            review.check_kind(&version.kind())?;
            check_patch(mutating, &patch, patch_type.as_deref())?;
        } else {
            patch_type = (!patch.is_empty()).then(|| "JSONPatch".to_owned());
        }
        Ok(Verdict {
            allowed: response.allowed,
            status: response.status.map(Status::from),
            patch: if mutating { patch } else { Vec::new() },
            patch_type: patch_type.unwrap_or_default(),
            annotations: response.audit_annotations,
            warnings: response.warnings,
        })
    }
}

/// Only a mutating webhook may send a patch, and it must specify the patch type.
fn check_patch(mutating: bool, patch: &[u8], patch_type: Option<&str>) -> Result<(), String> {
    let reason = match (mutating, patch.is_empty(), patch_type) {
        (true, false, None) => "webhook returned response.patch but not response.patchType",
        (true, true, Some(_)) => "webhook returned response.patchType but not response.patch",
        (true, false, Some("")) => "webhook returned invalid response.patchType of \"\"",
        (false, false, _) => "validating webhook may not return response.patch",
        (false, true, Some(_)) => "validating webhook may not return response.patchType",
        _ => return Ok(()),
    };
    Err(reason.to_owned())
}

#[cfg(test)]
#[path = "review_tests.rs"]
mod tests;
