//! CRDs in the protected `*.k8s.io` and `*.kubernetes.io` groups need an API approval annotation (KEP-2337).

use serde_json::Value;
use trireme_machinery::go::quote;
use trireme_machinery::path::Path;
use trireme_machinery::{conditions, field, tree};

const ANNOTATION: &str = "api-approved.kubernetes.io";
const POLICY_URL: &str = "https://github.com/kubernetes/enhancements/pull/1111";

/// The approval state that the annotation expresses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Approval {
    Approved,
    Unapproved,
    Missing,
    Invalid,
}

/// Validates the annotation. An update may leave an invalid state unchanged.
pub(super) fn validate(new: &Value, old: Option<&Value>) -> Option<field::Error> {
    let approval =
        Approval::from_definition(new).filter(|approval| old.and_then(Approval::from_definition) != Some(*approval))?;
    let (at, text) = (Path::new("metadata").child("annotations").key(ANNOTATION), annotation(new));
    let (_, detail) = approval.explain(text);
    match approval {
        Approval::Missing => Some(field::required(&at, detail)),
        Approval::Invalid => Some(field::invalid(&at, text, detail)),
        Approval::Approved | Approval::Unapproved => None,
    }
}

/// Sets the condition that reports whether a definition in a protected group is approved.
pub(super) fn set_condition(definition: &mut Value, now: &str) {
    let Some(approval) = Approval::from_definition(definition) else { return };
    let (reason, message) = approval.explain(annotation(definition));
    let is_approved = approval == Approval::Approved;
    conditions::set(definition, "KubernetesAPIApprovalPolicyConformant", is_approved, reason, &message, now);
}

fn annotation(definition: &Value) -> &str {
    tree::text(definition, &["metadata", "annotations", ANNOTATION])
}

/// Whether `text` has a scheme and a host.
fn is_url(text: &str) -> bool {
    let host = text.split_once("://").and_then(|(_, rest)| rest.split(['/', '?']).next());
    host.is_some_and(|host| !host.is_empty()) && !text.starts_with('/') && super::formats::is_valid("uri", text)
}

impl Approval {
    /// `None` outside the protected groups.
    fn from_definition(definition: &Value) -> Option<Self> {
        let group = format!(".{}", tree::text(definition, &["spec", "group"]));
        (group.ends_with(".k8s.io") || group.ends_with(".kubernetes.io")).then(|| match annotation(definition) {
            "" => Self::Missing,
            text if text.starts_with("unapproved") => Self::Unapproved,
            text if is_url(text) => Self::Approved,
            _ => Self::Invalid,
        })
    }

    /// The reason and the message for an annotation of this text.
    fn explain(self, text: &str) -> (&'static str, String) {
        let requirement = format!("protected groups must have approval annotation \"{ANNOTATION}\"");
        match self {
            Self::Approved => ("ApprovedAnnotation", format!("approved in {text}")),
            Self::Unapproved => ("UnapprovedAnnotation", format!("not approved: {}", quote(text))),
            Self::Missing => ("MissingAnnotation", format!("{requirement}, see {POLICY_URL}")),
            Self::Invalid => (
                "InvalidAnnotation",
                format!("{requirement} with either a URL or a reason starting with \"unapproved\", see {POLICY_URL}"),
            ),
        }
    }
}
