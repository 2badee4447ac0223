//! SubjectAccessReview and its variants, TokenReview and SelfSubjectReview. They are never stored.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use trireme_kinds::Registry;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::path::Path;
use trireme_machinery::status::Status;
use trireme_machinery::{infallible, time, tree};

use super::attributes::{Attributes, Selectors, Verdict};
use super::authenticator::{Authenticator, add_authenticated_group};
use super::authorizer::{Authorizer, Rules};
use super::review_selectors;
use crate::input::text::OrderedJson;
use crate::types::{Context, UserInfo};

/// The review kinds.
const KINDS: [&str; 6] = [
    "LocalSubjectAccessReview",
    "SelfSubjectAccessReview",
    "SelfSubjectReview",
    "SelfSubjectRulesReview",
    "SubjectAccessReview",
    "TokenReview",
];

/// Handles authentication and authorization reviews.
#[derive(Clone)]
pub(crate) struct Reviews {
    authenticator: Authenticator,
    authorizer: Authorizer,
}

impl Reviews {
    /// Creates a handler from an authenticator and an authorizer.
    #[must_use]
    pub(crate) fn new(authenticator: Authenticator, authorizer: Authorizer) -> Self {
        Self { authenticator, authorizer }
    }

    /// Whether a kind is a review kind.
    #[must_use]
    pub(crate) fn is_review(kind: &str) -> bool {
        KINDS.contains(&kind)
    }

    /// Validates a review of this kind.
    pub(crate) fn validate(kind: &str, namespace: &str, review: &Value) -> Result<(), Status> {
        match kind {
            "TokenReview" if tree::text(review, &["spec", "token"]).is_empty() => {
                Err(Status::bad_request("token is required for TokenReview in authentication"))
            }
            "SelfSubjectRulesReview" if tree::text(review, &["spec", "namespace"]).is_empty() => {
                Err(Status::bad_request("no namespace on request"))
            }
            "SubjectAccessReview" | "LocalSubjectAccessReview" | "SelfSubjectAccessReview" => {
                check_access(kind, namespace, review)
            }
            _ => Ok(()),
        }
    }

    /// Evaluates a review of this kind, which must already be validated.
    pub(crate) async fn evaluate(&self, context: &Context, kind: &str, mut review: Value) -> Value {
        let spec = &review["spec"];
        review["status"] = match kind {
            "SelfSubjectReview" => return self_subject_review(context),
            "SelfSubjectRulesReview" => return self.self_rules_review(context, &review),
            "TokenReview" => self.token_status(&review).await,
            "SelfSubjectAccessReview" => self.access_status(context, &context.user, spec).await,
            _ => self.access_status(context, &user_of(spec), spec).await,
        };
        review
    }

    async fn access_status(&self, context: &Context, user: &UserInfo, spec: &Value) -> Value {
        let (selectors, selector_error) = review_selectors::read(&spec["resourceAttributes"]);
        let (request, decider) = (attributes_of(spec, &selectors), self.authorizer.decider());
        let decision = decider.run_with_webhooks(context.deadline, || decider.authorize(user, &request)).await;
        let mut status = Map::new();
        status.insert("allowed".into(), json!(decision.allowed()));
        if decision.verdict == Verdict::Deny {
            status.insert("denied".into(), json!(true));
        }
        if !decision.reason.is_empty() {
            status.insert("reason".into(), json!(decision.reason));
        }
        let errors: Vec<String> = decision.error.into_iter().chain(selector_error).collect();
        if !errors.is_empty() {
            status.insert("evaluationError".into(), json!(errors.join("; ")));
        }
        Value::Object(status)
    }

    fn self_rules_review(&self, context: &Context, review: &Value) -> Value {
        let namespace = tree::text(review, &["spec", "namespace"]);
        let (mut resources, mut urls) = (Vec::new(), Vec::new());
        let Rules { rules, mut errors, incomplete } = self.authorizer.rules_for(&context.user, namespace);
        for rule in &rules {
            let value = infallible::to_value(rule);
            let pick = |fields: &[&str]| {
                let entries = fields.iter().filter_map(|field| Some(((*field).to_owned(), value.get(*field)?.clone())));
                Value::Object(entries.collect())
            };
            if !rule.resources.is_empty() {
                resources.push(pick(&["verbs", "apiGroups", "resources", "resourceNames"]));
            }
            if !rule.non_resource_urls.is_empty() {
                urls.push(pick(&["verbs", "nonResourceURLs"]));
            }
        }
        let mut status = json!({"resourceRules": resources, "nonResourceRules": urls, "incomplete": incomplete});
        if !errors.is_empty() {
            let text = if errors.len() == 1 { errors.remove(0) } else { format!("[{}]", errors.join(", ")) };
            status["evaluationError"] = json!(text);
        }
        json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectRulesReview",
            "metadata": {},
            "spec": {},
            "status": status,
        })
    }

    async fn token_status(&self, review: &Value) -> Value {
        let token = tree::text(review, &["spec", "token"]);
        let audiences = tree::texts(review, &["spec", "audiences"]);
        match self.authenticator.token(token, &audiences).await {
            Ok(authn) => {
                let mut status = json!({"authenticated": true, "user": add_authenticated_group(authn.user)});
                if !authn.audiences.is_empty() {
                    status["audiences"] = json!(authn.audiences);
                }
                status
            }
            Err(reason) => json!({"user": {}, "error": reason}),
        }
    }
}

/// Validates an access review. For a local review the namespace comes from the request.
fn check_access(kind: &str, namespace: &str, review: &Value) -> Result<(), Status> {
    let spec = &review["spec"];
    let mut errors = check_one_attribute_set(spec);
    let user = user_of(spec);
    if kind != "SelfSubjectAccessReview" && user.name.is_empty() && user.groups.is_empty() {
        let path = Path::new("spec").child("user");
        errors.push(field::invalid(&path, &user.name, "at least one of user or group must be specified"));
    }
    errors.extend(review_selectors::validate(&spec["resourceAttributes"]));
    if kind == "LocalSubjectAccessReview" {
        errors.extend(check_namespace(spec, namespace));
    }
    check_empty_metadata(review, &Path::new("metadata"), &mut errors);
    fail_on_errors(errors)
}

/// Errors for the parts of a local review that are outside its namespace.
fn check_namespace(spec: &Value, namespace: &str) -> ErrorList {
    let mut errors = ErrorList::new();
    let requested = tree::text(spec, &["resourceAttributes", "namespace"]);
    if !spec["resourceAttributes"].is_null() && requested != namespace {
        let path = Path::new("spec.resourceAttributes.namespace");
        errors.push(field::invalid(&path, requested, "must match metadata.namespace"));
    }
    let non_resource = &spec["nonResourceAttributes"];
    if !non_resource.is_null() {
        let path = Path::new("spec.nonResourceAttributes");
        errors.push(field::invalid(&path, &go_struct(non_resource), "disallowed on this kind of request"));
    }
    errors
}

fn self_subject_review(context: &Context) -> Value {
    json!({
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "SelfSubjectReview",
        "metadata": {"creationTimestamp": time::format(context.now)},
        "status": {"userInfo": context.user},
    })
}

fn user_of(spec: &Value) -> UserInfo {
    let text = |field: &str| spec[field].as_str().unwrap_or_default().to_owned();
    let extra: BTreeMap<String, Vec<String>> = spec["extra"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, values)| (key.clone(), tree::texts(values, &[])))
        .collect();
    UserInfo { name: text("user"), uid: text("uid"), groups: tree::texts(spec, &["groups"]), extra }
}

fn attributes_of<'a>(spec: &'a Value, selectors: &'a Selectors) -> Attributes<'a> {
    let resource = &spec["resourceAttributes"];
    if resource.is_null() {
        let text = |field: &str| spec["nonResourceAttributes"][field].as_str().unwrap_or_default();
        return Attributes::path(text("verb"), text("path"));
    }
    let text = |field: &str| resource[field].as_str().unwrap_or_default();
    Attributes {
        verb: text("verb"),
        is_resource: true,
        group: text("group"),
        version: if text("version").is_empty() { "*" } else { text("version") },
        resource: text("resource"),
        subresource: text("subresource"),
        namespace: text("namespace"),
        name: text("name"),
        ..Attributes::default()
    }
    .with_selectors(selectors)
}

fn check_one_attribute_set(spec: &Value) -> ErrorList {
    let (resource, non_resource) = (&spec["resourceAttributes"], &spec["nonResourceAttributes"]);
    if resource.is_null() != non_resource.is_null() {
        return ErrorList::new();
    }
    let message = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
    vec![field::invalid(&Path::new("spec"), &go_struct(non_resource), message)]
}

/// The internal form of non-resource attributes, which upstream prints with Go field names.
fn go_struct(non_resource: &Value) -> Value {
    if non_resource.is_null() {
        return Value::Null;
    }
    json!({"Path": non_resource["path"].as_str().unwrap_or_default(), "Verb": non_resource["verb"].as_str().unwrap_or_default()})
}

fn check_empty_metadata(review: &Value, path: &Path, errors: &mut ErrorList) {
    let Some(meta) = review["metadata"].as_object() else { return };
    let is_local = review["kind"] == "LocalSubjectAccessReview";
    let has_fields = meta.iter().any(|(key, value)| {
        let allowed = key == "managedFields" || key == "creationTimestamp" || (is_local && key == "namespace");
        !allowed && !value.is_null() && *value != json!("") && *value != json!({}) && *value != json!([])
    });
    if has_fields {
        let message = if is_local { "must be empty except for namespace" } else { "must be empty" };
        let kind = review["kind"].as_str().unwrap_or_default();
        let rendered = Registry::builtin().by_kind("authorization.k8s.io", "v1", kind).map(|kind| {
            let ty = kind.schema.child(kind.ty, "metadata");
            OrderedJson::from_value(&review["metadata"], &kind.schema, ty).to_json()
        });
        let error = field::invalid(path, &review["metadata"], message);
        errors.push(match rendered {
            Some(rendered) => error.with_formatted_value(rendered),
            None => error,
        });
    }
}

/// Upstream names neither the kind nor the object here, because the internal object has no kind.
fn fail_on_errors(errors: ErrorList) -> Result<(), Status> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(&GroupVersionKind::new("authorization.k8s.io", "v1", ""), "", errors))
}

#[cfg(test)]
mod tests {
    use super::*;

    // Expected: upstream's `convertToUserInfoExtra`.
    #[test]
    fn the_keys_of_extra_keep_their_case() {
        let user = user_of(&json!({"user": "jane", "extra": {"Scopes": ["a"]}}));
        assert_eq!(user.extra, BTreeMap::from([("Scopes".to_owned(), vec!["a".to_owned()])]));
    }
}
