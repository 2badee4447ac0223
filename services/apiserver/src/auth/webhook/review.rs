//! Encodes a SubjectAccessReview and decodes the response.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::auth::attributes::{Attributes, Decision, Requirement};
use crate::types::UserInfo;

/// A SubjectAccessReview version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    V1,
    V1Beta1,
}

/// The status in the webhook's response.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    pub(super) allowed: bool,
    denied: bool,
    reason: String,
}

// === impl Version ===

impl Version {
    pub(super) fn parse(name: &str) -> Result<Self, String> {
        match name {
            "v1" => Ok(Self::V1),
            "v1beta1" => Ok(Self::V1Beta1),
            _ => Err(format!(
                "unsupported webhook authorizer version {name:?}, supported versions are \"v1\", \"v1beta1\""
            )),
        }
    }

    /// Wraps a spec in a complete review.
    pub(super) fn review(self, spec: &Value) -> Value {
        let (mut spec, version) = (spec.clone(), if self == Self::V1 { "v1" } else { "v1beta1" });
        if self == Self::V1Beta1
            && let Some(fields) = spec.as_object_mut()
            && let Some(groups) = fields.remove("groups")
        {
            fields.insert("group".to_owned(), groups);
        }
        json!({
            "kind": "SubjectAccessReview",
            "apiVersion": format!("authorization.k8s.io/{version}"),
            "metadata": {},
            "spec": spec,
            "status": {"allowed": false},
        })
    }
}

// === impl Status ===

impl Status {
    pub(super) fn decision(self) -> Decision {
        match (self.denied, self.allowed) {
            (true, true) => {
                let reason = "webhook subject access review returned both allow and deny response";
                Decision { error: Some(reason.to_owned()), ..Decision::deny(self.reason) }
            }
            (true, false) => Decision::deny(self.reason),
            (false, true) => Decision::allow(self.reason),
            (false, false) => Decision::no_opinion(self.reason),
        }
    }
}

/// The review's spec. With `keep_empty`, for expressions, it includes empty fields; otherwise they are omitted.
pub(super) fn spec(user: &UserInfo, attributes: &Attributes<'_>, keep_empty: bool) -> Value {
    let mut spec = string_fields(&[("user", user.name.as_str()), ("uid", user.uid.as_str())], keep_empty);
    if keep_empty || !user.groups.is_empty() {
        spec.insert("groups".to_owned(), json!(user.groups));
    }
    if keep_empty || !user.extra.is_empty() {
        spec.insert("extra".to_owned(), json!(user.extra));
    }
    let a = attributes;
    let (name, mut target) = if a.is_resource {
        let fields = [
            ("namespace", a.namespace),
            ("verb", a.verb),
            ("group", a.group),
            ("version", a.version),
            ("resource", a.resource),
            ("subresource", a.subresource),
            ("name", a.name),
        ];
        ("resourceAttributes", string_fields(&fields, keep_empty))
    } else {
        ("nonResourceAttributes", string_fields(&[("path", a.path), ("verb", a.verb)], keep_empty))
    };
    for (name, requirements) in [("fieldSelector", a.field_selector), ("labelSelector", a.label_selector)] {
        if a.is_resource && !requirements.is_empty() {
            let requirements: Vec<Value> = requirements.iter().map(|term| requirement(term, keep_empty)).collect();
            target.insert(name.to_owned(), json!({"requirements": requirements}));
        }
    }
    spec.insert(name.to_owned(), target.into());
    spec.into()
}

fn requirement(requirement: &Requirement, keep_empty: bool) -> Value {
    let Requirement { key, operator, values } = requirement;
    if keep_empty || !values.is_empty() {
        json!({"key": key, "operator": operator, "values": values})
    } else {
        json!({"key": key, "operator": operator})
    }
}

fn string_fields(fields: &[(&str, &str)], keep_empty: bool) -> Map<String, Value> {
    let fields = fields.iter().filter(|(_, text)| keep_empty || !text.is_empty());
    fields.map(|(name, text)| ((*name).to_owned(), json!(text))).collect()
}
