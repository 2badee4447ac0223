//! `why -f FILE`: submits a manifest as a dry run. Objects that are accepted and already exist are diagnosed as usual.

use std::{collections::BTreeSet, path::PathBuf};

use anyhow::Context as _;
use http::Method;
use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_diagnosis::{Call, Component, Diagnosis, Facts, Object, Outcome, Purpose, Subject, diagnose};
use trireme_inspect::access::{Api, RequestBody, Resource, Resources, escape};
use trireme_inspect::{gather, manifests};
use trireme_machinery::names;
use trireme_machinery::status::{Reason, Status};

use super::{client_side, dependencies, is_problem};

/// Uses the same field manager as `kubectl apply`, so that field ownership matches.
const DRY_RUN_QUERY: &str = "dryRun=All&fieldValidation=Strict&fieldManager=kubectl-client-side-apply";
/// The paths of the Pod templates in workloads.
const TEMPLATE_PATHS: [&str; 2] = ["/spec/template", "/spec/jobTemplate/spec/template"];

const APPLY_TWICE: &str = "apply twice: kubectl resolves every kind before it creates the CustomResourceDefinition";

/// Explains the first object that has a problem, else the last one. `namespace` is the `--namespace` flag.
/// The namespaces that the answer may quote from are added to `cited`.
pub(super) async fn explain(
    api: &Api,
    resources: &Resources,
    files: &[PathBuf],
    namespace: Option<&str>,
    cited: &mut BTreeSet<String>,
) -> anyhow::Result<Diagnosis> {
    let mut objects = Vec::new();
    for file in files {
        let name = file.display().to_string();
        match manifests::parse(&name, &manifests::load(file)?) {
            Ok(parsed) => objects.extend(parsed),
            Err(error) => {
                let subject = Subject { kind: "File".to_owned(), name, ..Subject::default() };
                // The outermost context is the file name.
                let causes: Vec<String> = error.chain().skip(1).map(ToString::to_string).collect();
                return Ok(diagnose_rejected(
                    subject,
                    "YAML",
                    Status::failure(400, Reason::BadRequest, causes.join(": ")),
                ));
            }
        }
    }
    let mut last: Option<Diagnosis> = None;
    for (at, manifest) in objects.iter().enumerate() {
        let subject = subject_of(api, resources, manifest);
        if let Some(flag) = namespace.filter(|flag| !subject.namespace.is_empty() && *flag != subject.namespace) {
            let message = format!("{:?} does not match --namespace {flag:?}", subject.namespace);
            let problem = client_side::Problem { field: "metadata.namespace", message, remedy: "omit --namespace" };
            return Ok(rejected_by_kubectl(subject, &problem));
        }
        cited.extend(Some(subject.namespace.clone()).filter(|it| !it.is_empty()));
        let diagnosis = explain_at(api, resources, subject.clone(), &objects, at, cited).await;
        if is_problem(&diagnosis) {
            return Ok(diagnosis);
        }
        if let Some(problem) = client_side::check(manifest, &subject.namespace) {
            return Ok(rejected_by_kubectl(subject, &problem));
        }
        last = last.filter(|last| last.next == [APPLY_TWICE]).or(Some(diagnosis));
    }
    last.context("the input contains no objects")
}

fn subject_of(api: &Api, resources: &Resources, manifest: &Value) -> Subject {
    let text = |path: &str| manifest.pointer(path).and_then(Value::as_str).unwrap_or_default().to_owned();
    let namespace = match (resources.by_kind(&text("/apiVersion"), &text("/kind")), text("/metadata/namespace")) {
        (Some(resource), _) if !resource.namespaced => String::new(),
        (Some(_), namespace) if namespace.is_empty() => api.namespace.clone(),
        (_, namespace) => namespace,
    };
    Subject { kind: text("/kind"), namespace, name: text("/metadata/name") }
}

fn rejected_by_kubectl(subject: Subject, problem: &client_side::Problem) -> Diagnosis {
    let status = Status::failure(422, Reason::Invalid, &problem.message);
    let mut diagnosis = diagnose_rejected(
        subject,
        "kubectl apply",
        status.with_cause("FieldValueInvalid", &problem.message, problem.field),
    );
    diagnosis.next = vec![problem.remedy.to_owned()];
    diagnosis
}

/// Explains `objects[at]`.
async fn explain_at(
    api: &Api,
    resources: &Resources,
    subject: Subject,
    objects: &[Value],
    at: usize,
    cited: &mut BTreeSet<String>,
) -> Diagnosis {
    let manifest = &objects[at];
    let (version, kind) = (manifest["apiVersion"].as_str().unwrap_or_default(), subject.kind.as_str());
    // Objects are created in order.
    let earlier_objects = &objects[..at];
    let Some(resource) = resources.by_kind(version, kind) else {
        if dependencies::defines_kind(earlier_objects, version, kind) {
            let mut diagnosis = diagnose_accepted(subject);
            diagnosis.next = vec![APPLY_TWICE.to_owned()];
            return diagnosis;
        }
        let field = if version.is_empty() { "apiVersion" } else { "kind" };
        let message = format!("no matches for kind {kind:?} in version {version:?}");
        let status = Status::failure(400, Reason::BadRequest, &message).with_cause("FieldValueInvalid", message, field);
        let remedy = match resources.by_name(kind) {
            Some(served) if served.kind == kind => format!(
                "the cluster serves this kind as apiVersion: {}",
                format!("{}/{}", served.group, served.version).trim_start_matches('/')
            ),
            Some(served) => format!("write the kind as {}", served.kind),
            None => "install the kind's CustomResourceDefinition first: kubectl api-resources".to_owned(),
        };
        return Diagnosis { next: vec![remedy], ..diagnose_rejected(subject, "GET /apis", status) };
    };
    for (field, segment) in [("metadata.name", &subject.name), ("metadata.namespace", &subject.namespace)] {
        if let Some(message) = names::is_path_segment(segment).first() {
            let status =
                Status::failure(400, Reason::BadRequest, message).with_cause("FieldValueInvalid", message, field);
            return diagnose_rejected(subject.clone(), "GET /apis", status);
        }
    }
    let (request, result) = create_or_patch(api, resource, &subject, manifest).await;
    let desired = match result {
        Ok(desired) => desired,
        Err(Outcome::Refused(status)) if dependencies::creates_missing_object(earlier_objects, &status.message) => {
            return validate_in_default_namespace(api, resource, subject, manifest).await;
        }
        Err(outcome) => return diagnose_failed(api, resources, subject, request, outcome).await,
    };
    let mut facts = gather::facts(api, resources, resource, &subject.namespace, &subject.name).await;
    let pod_change = PodChange::between(facts.subject(), &desired);
    if pod_change != PodChange::Unchanged
        && let Some(diagnosis) = check_pod_template(api, &subject, manifest, objects).await
        // Replaced Pods free their quota.
        && (pod_change == PodChange::Added || diagnosis.reason != "ExceededQuota")
    {
        return diagnosis;
    }
    if facts.subject().is_none() {
        // It is not an error that the object does not exist yet.
        facts.calls.clear();
    }
    let report = gather::explain(api, resources, facts, None).await;
    cited.extend(report.cited_namespaces);
    report.diagnosis
}

/// Creates or updates the object as a dry run, and returns the result.
async fn create_or_patch(
    api: &Api,
    resource: &Resource,
    subject: &Subject,
    manifest: &Value,
) -> (String, Result<Value, Outcome>) {
    let path = resource.path(&subject.namespace, &subject.name);
    let (request, created) = create(api, resource, &subject.namespace, manifest).await;
    // The API server validates the manifest before it notices that the object already exists.
    let is_final = match &created {
        Err(Outcome::Refused(status)) => {
            has_invalid_field(status) || subject.name.is_empty() || api.get(&path).await.is_err()
        }
        _ => true,
    };
    if is_final {
        return (request, created);
    }
    // Lists are replaced, as an apply would leave them, but a Pod's lists have entries that are not in its manifest.
    let content_type = match resource.kind.as_str() {
        "Pod" => "application/strategic-merge-patch+json",
        _ => "application/merge-patch+json",
    };
    let body = RequestBody::new(content_type, manifest);
    let patched = api.call(Method::PATCH, &format!("{path}?{DRY_RUN_QUERY}"), "application/json", Some(body)).await;
    (format!("PATCH {path}?dryRun=All"), patched.map(|response| response.body))
}

async fn create(api: &Api, resource: &Resource, namespace: &str, manifest: &Value) -> (String, Result<Value, Outcome>) {
    let collection = resource.path(namespace, "");
    // kubectl drops the resourceVersion of an exported object when it creates it.
    let mut manifest = manifest.clone();
    if let Some(metadata) = manifest.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("resourceVersion");
    }
    let body = RequestBody::new("application/json", &manifest);
    let created =
        api.call(Method::POST, &format!("{collection}?{DRY_RUN_QUERY}"), "application/json", Some(body)).await;
    (format!("POST {collection}?dryRun=All"), created.map(|response| response.body))
}

/// Whether a field is invalid, other than because the object already holds its address or port.
fn has_invalid_field(status: &Status) -> bool {
    matches!(status.code, 400 | 422) && !status.message.contains("already allocated")
}

/// Validates an object whose dependencies are created by the same file, so that it cannot be submitted to its own
/// namespace. An invalid field is invalid in any namespace.
async fn validate_in_default_namespace(
    api: &Api,
    resource: &Resource,
    subject: Subject,
    manifest: &Value,
) -> Diagnosis {
    if resource.namespaced {
        let mut manifest = manifest.clone();
        manifest["metadata"]["namespace"] = json!("default");
        let (request, result) = create(api, resource, "default", &manifest).await;
        if let Err(Outcome::Refused(status)) = result
            && has_invalid_field(&status)
        {
            let diagnosis = diagnose_rejected(subject.clone(), &request, *status);
            if diagnosis.component == Component::Validation {
                return diagnosis;
            }
        }
    }
    diagnose_accepted(subject)
}

/// What an apply would do to the Pods of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PodChange {
    /// They are unchanged, or there are none.
    Unchanged,
    /// They are replaced by those of another template.
    Replaced,
    /// Pods are added.
    Added,
}

impl PodChange {
    /// Compares the existing object with the desired one.
    fn between(existing: Option<&Object>, desired: &Value) -> Self {
        let Some(Object(existing)) = existing else { return Self::Added };
        let count = |object: &Value, section: &str| object[section]["replicas"].as_i64().unwrap_or_default();
        if count(desired, "spec") > count(existing, "status") {
            return Self::Added;
        }
        let is_same = TEMPLATE_PATHS.iter().all(|path| existing.pointer(path) == desired.pointer(path));
        if is_same { Self::Unchanged } else { Self::Replaced }
    }
}

/// Checks whether a Pod from the object's template would be rejected, an error that its controller would get instead of
/// the user.
async fn check_pod_template(api: &Api, subject: &Subject, manifest: &Value, objects: &[Value]) -> Option<Diagnosis> {
    let template =
        TEMPLATE_PATHS.iter().find_map(|path| manifest.pointer(path)).filter(|t| t["spec"]["containers"].is_array())?;
    let mut pod = template.clone();
    pod["apiVersion"] = json!("v1");
    pod["kind"] = json!("Pod");
    pod["metadata"]["generateName"] = json!(format!("{}-", subject.name));
    let body = RequestBody::new("application/json", &pod);
    let path = format!("/api/v1/namespaces/{}/pods", escape(&subject.namespace));
    let result = api.call(Method::POST, &format!("{path}?dryRun=All"), "application/json", Some(body)).await;
    let Err(Outcome::Refused(status)) = result else { return None };
    // The caller's lack of permission to create Pods does not apply to the controller, which also retries until the
    // whole file is applied.
    if status.code != 403
        || status.message.contains(" cannot create resource ")
        || dependencies::creates_missing_object(objects, &status.message)
    {
        return None;
    }
    let subject = Subject { kind: "a Pod of".to_owned(), namespace: String::new(), name: display_name(subject) };
    let diagnosis = diagnose_rejected(subject, &format!("POST {path}?dryRun=All"), *status);
    is_problem(&diagnosis).then_some(diagnosis)
}

fn display_name(subject: &Subject) -> String {
    format!("{} {}/{}", subject.kind, subject.namespace, subject.name)
}

async fn diagnose_failed(
    api: &Api,
    resources: &Resources,
    subject: Subject,
    request: String,
    outcome: Outcome,
) -> Diagnosis {
    let mut facts = Facts::new(Timestamp::now(), subject);
    facts.expired = api.expired_credential.clone();
    facts.failing = gather::failing_checks(api).await;
    facts.calls.push(Call { request, purpose: Purpose::DryRun, outcome });
    gather::explain(api, resources, facts, None).await.diagnosis
}

fn diagnose_rejected(subject: Subject, request: &str, status: Status) -> Diagnosis {
    let mut facts = Facts::new(Timestamp::now(), subject);
    let outcome = Outcome::Refused(Box::new(status));
    facts.calls.push(Call { request: request.to_owned(), purpose: Purpose::DryRun, outcome });
    diagnose(&facts)
}

/// The diagnosis for an accepted manifest.
fn diagnose_accepted(subject: Subject) -> Diagnosis {
    diagnose(&Facts::new(Timestamp::now(), subject))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_apply_creates_replaces_or_keeps_pods() {
        let existing = |replicas: i64| {
            Object(
                json!({"spec": {"replicas": 2, "template": {"spec": {"image": "a"}}}, "status": {"replicas": replicas}}),
            )
        };
        let desired = |replicas: i64, image: &str| json!({"spec": {"replicas": replicas, "template": {"spec": {"image": image}}}});
        assert_eq!(PodChange::between(Some(&existing(2)), &desired(2, "a")), PodChange::Unchanged);
        assert_eq!(PodChange::between(Some(&existing(2)), &desired(2, "b")), PodChange::Replaced);
        assert_eq!(PodChange::between(Some(&existing(2)), &desired(3, "a")), PodChange::Added);
        assert_eq!(PodChange::between(Some(&existing(1)), &desired(2, "a")), PodChange::Added);
        assert_eq!(PodChange::between(None, &desired(2, "a")), PodChange::Added);
    }
}
