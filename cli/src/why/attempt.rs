//! `why -f FILE`: submits a manifest as a dry run. Objects that are accepted and already exist are diagnosed as usual.

use std::path::PathBuf;

use anyhow::Context as _;
use http::Method;
use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_diagnosis::{Answer, Call, Component, Facts, Object, Outcome, Purpose, Subject, diagnose};
use trireme_machinery::names;
use trireme_machinery::status::{Reason, Status};

use super::{client_side, file, gather, is_problem};
use crate::access::{Api, Content, Resource, Resources, escape};
use crate::manifests;

/// Uses the field manager of kubectl's own apply, so that the same fields count as its own.
const OPTIONS: &str = "dryRun=All&fieldValidation=Strict&fieldManager=kubectl-client-side-apply";
/// The paths of the Pod templates in workloads.
const TEMPLATES: [&str; 2] = ["/spec/template", "/spec/jobTemplate/spec/template"];

const APPLY_TWICE: &str = "apply twice: kubectl resolves every kind before it creates the CustomResourceDefinition";

/// Explains the first object that has a problem, else the last one. `namespace` is the `--namespace` flag.
pub(super) async fn explain(
    api: &Api,
    resources: &Resources,
    files: &[PathBuf],
    namespace: Option<&str>,
) -> anyhow::Result<Answer> {
    let mut objects = Vec::new();
    for file in files {
        let name = file.display().to_string();
        match manifests::parse(&name, &manifests::load(file)?) {
            Ok(parsed) => objects.extend(parsed),
            Err(error) => {
                let about = Subject { kind: "File".to_owned(), name, ..Subject::default() };
                // The outermost context is the file name.
                let causes: Vec<String> = error.chain().skip(1).map(ToString::to_string).collect();
                return Ok(rejected(about, "YAML", Status::failure(400, Reason::BadRequest, causes.join(": "))));
            }
        }
    }
    let mut last: Option<Answer> = None;
    for (at, manifest) in objects.iter().enumerate() {
        let about = subject(api, resources, manifest);
        if let Some(flag) = namespace.filter(|flag| !about.namespace.is_empty() && *flag != about.namespace) {
            let message = format!("{:?} does not match --namespace {flag:?}", about.namespace);
            let problem = client_side::Problem { field: "metadata.namespace", message, remedy: "omit --namespace" };
            return Ok(rejected_by_kubectl(about, &problem));
        }
        let answer = one(api, resources, about.clone(), &objects, at).await;
        if is_problem(&answer) {
            return Ok(answer);
        }
        if let Some(problem) = client_side::check(manifest, &about.namespace) {
            return Ok(rejected_by_kubectl(about, &problem));
        }
        last = last.filter(|last| last.next == [APPLY_TWICE]).or(Some(answer));
    }
    last.context("the input contains no objects")
}

fn subject(api: &Api, resources: &Resources, manifest: &Value) -> Subject {
    let text = |path: &str| manifest.pointer(path).and_then(Value::as_str).unwrap_or_default().to_owned();
    let namespace = match (resources.of(&text("/apiVersion"), &text("/kind")), text("/metadata/namespace")) {
        (Some(resource), _) if !resource.namespaced => String::new(),
        (Some(_), own) if own.is_empty() => api.namespace.clone(),
        (_, own) => own,
    };
    Subject { kind: text("/kind"), namespace, name: text("/metadata/name") }
}

fn rejected_by_kubectl(about: Subject, problem: &client_side::Problem) -> Answer {
    let status = Status::failure(422, Reason::Invalid, &problem.message);
    let mut answer =
        rejected(about, "kubectl apply", status.with_cause("FieldValueInvalid", &problem.message, problem.field));
    answer.next = vec![problem.remedy.to_owned()];
    answer
}

/// Explains `file[at]`.
async fn one(api: &Api, resources: &Resources, about: Subject, file: &[Value], at: usize) -> Answer {
    let manifest = &file[at];
    let (version, kind) = (manifest["apiVersion"].as_str().unwrap_or_default(), about.kind.as_str());
    // Objects are created in order.
    let before = &file[..at];
    let Some(resource) = resources.of(version, kind) else {
        if file::defines(before, version, kind) {
            let mut answer = accepted(about);
            answer.next = vec![APPLY_TWICE.to_owned()];
            return answer;
        }
        let field = if version.is_empty() { "apiVersion" } else { "kind" };
        let message = format!("no matches for kind {kind:?} in version {version:?}");
        let status = Status::failure(400, Reason::BadRequest, &message).with_cause("FieldValueInvalid", message, field);
        return rejected(about, "GET /apis", status);
    };
    for (field, word) in [("metadata.name", &about.name), ("metadata.namespace", &about.namespace)] {
        if let Some(fault) = names::is_path_segment(word).first() {
            let status = Status::failure(400, Reason::BadRequest, fault).with_cause("FieldValueInvalid", fault, field);
            return rejected(about.clone(), "GET /apis", status);
        }
    }
    let (request, tried) = attempt(api, resource, &about, manifest).await;
    let wanted = match tried {
        Ok(wanted) => wanted,
        Err(Outcome::Refused(status)) if file::creates_missing(before, &status.message) => {
            return elsewhere(api, resource, about, manifest).await;
        }
        Err(outcome) => return failed(api, about, request, outcome).await,
    };
    let mut facts = gather::facts(api, resource, &about.namespace, &about.name).await;
    let pods = Pods::of(facts.subject(), &wanted);
    if pods != Pods::AsTheyAre
        && let Some(answer) = template(api, &about, manifest, file).await
        // Replaced Pods free their quota.
        && (pods == Pods::More || answer.reason != "ExceededQuota")
    {
        return answer;
    }
    if facts.subject().is_none() {
        // It is not an error that the object does not exist yet.
        facts.calls.clear();
    }
    diagnose(&facts)
}

/// Creates or updates the object as a dry run, and returns the result.
async fn attempt(
    api: &Api,
    resource: &Resource,
    about: &Subject,
    manifest: &Value,
) -> (String, Result<Value, Outcome>) {
    let own = resource.path(&about.namespace, &about.name);
    let (request, created) = create(api, resource, &about.namespace, manifest).await;
    // The API server validates the manifest before it notices that the object already exists.
    let is_final = match &created {
        Err(Outcome::Refused(status)) => {
            is_invalid_regardless(status) || about.name.is_empty() || api.get(&own).await.is_err()
        }
        _ => true,
    };
    if is_final {
        return (request, created);
    }
    // Lists are replaced, as an apply would leave them, but a Pod's lists have entries that are not in its manifest.
    let kind = match resource.kind.as_str() {
        "Pod" => "application/strategic-merge-patch+json",
        _ => "application/merge-patch+json",
    };
    let content = Content { kind, body: manifest.to_string().into_bytes() };
    let changed = api.call(Method::PATCH, &format!("{own}?{OPTIONS}"), "application/json", Some(content)).await;
    (format!("PATCH {own}?dryRun=All"), changed.map(|reply| reply.body))
}

async fn create(api: &Api, resource: &Resource, namespace: &str, manifest: &Value) -> (String, Result<Value, Outcome>) {
    let all = resource.path(namespace, "");
    // kubectl drops the version of an exported object when it creates it.
    let mut manifest = manifest.clone();
    if let Some(metadata) = manifest.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("resourceVersion");
    }
    let content = Content { kind: "application/json", body: manifest.to_string().into_bytes() };
    let created = api.call(Method::POST, &format!("{all}?{OPTIONS}"), "application/json", Some(content)).await;
    (format!("POST {all}?dryRun=All"), created.map(|reply| reply.body))
}

/// Whether a field is invalid, other than because the object already holds its address or port.
fn is_invalid_regardless(status: &Status) -> bool {
    matches!(status.code, 400 | 422) && !status.message.contains("already allocated")
}

/// The file creates something that the object needs, so it cannot be tried in its own namespace. An invalid field is
/// invalid in any namespace.
async fn elsewhere(api: &Api, resource: &Resource, about: Subject, manifest: &Value) -> Answer {
    if resource.namespaced {
        let mut manifest = manifest.clone();
        manifest["metadata"]["namespace"] = json!("default");
        let (request, tried) = create(api, resource, "default", &manifest).await;
        if let Err(Outcome::Refused(status)) = tried
            && is_invalid_regardless(&status)
        {
            let answer = rejected(about.clone(), &request, *status);
            if answer.component == Component::Validation {
                return answer;
            }
        }
    }
    accepted(about)
}

/// What an apply would do to the Pods of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pods {
    /// They are unchanged, or there are none.
    AsTheyAre,
    /// They are replaced by those of another template.
    Replaced,
    /// There will be more.
    More,
}

impl Pods {
    /// Compares the existing object with the desired one.
    fn of(existing: Option<&Object>, wanted: &Value) -> Self {
        let Some(Object(existing)) = existing else { return Self::More };
        let count = |object: &Value, part: &str| object[part]["replicas"].as_i64().unwrap_or_default();
        if count(wanted, "spec") > count(existing, "status") {
            return Self::More;
        }
        let is_same = TEMPLATES.iter().all(|path| existing.pointer(path) == wanted.pointer(path));
        if is_same { Self::AsTheyAre } else { Self::Replaced }
    }
}

/// Checks whether a Pod from the object's template would be rejected, an error that its controller would get instead of
/// the user.
async fn template(api: &Api, about: &Subject, manifest: &Value, file: &[Value]) -> Option<Answer> {
    let template =
        TEMPLATES.iter().find_map(|path| manifest.pointer(path)).filter(|t| t["spec"]["containers"].is_array())?;
    let mut pod = template.clone();
    pod["apiVersion"] = json!("v1");
    pod["kind"] = json!("Pod");
    pod["metadata"]["generateName"] = json!(format!("{}-", about.name));
    let content = Content { kind: "application/json", body: pod.to_string().into_bytes() };
    let path = format!("/api/v1/namespaces/{}/pods", escape(&about.namespace));
    let tried = api.call(Method::POST, &format!("{path}?dryRun=All"), "application/json", Some(content)).await;
    let Err(Outcome::Refused(status)) = tried else { return None };
    // The caller's lack of permission to create Pods does not apply to the controller, which also retries until the
    // whole file is applied.
    if status.code != 403
        || status.message.contains(" cannot create resource ")
        || file::creates_missing(file, &status.message)
    {
        return None;
    }
    let about = Subject { kind: "a Pod of".to_owned(), namespace: String::new(), name: named(about) };
    let answer = rejected(about, &format!("POST {path}?dryRun=All"), *status);
    is_problem(&answer).then_some(answer)
}

fn named(about: &Subject) -> String {
    format!("{} {}/{}", about.kind, about.namespace, about.name)
}

async fn failed(api: &Api, about: Subject, request: String, outcome: Outcome) -> Answer {
    let mut facts = Facts::new(Timestamp::now(), about);
    facts.expired = api.expired.clone();
    facts.failing = gather::failing_checks(api).await;
    facts.calls.push(Call { request, purpose: Purpose::Try, outcome });
    diagnose(&facts)
}

fn rejected(about: Subject, request: &str, status: Status) -> Answer {
    let mut facts = Facts::new(Timestamp::now(), about);
    let outcome = Outcome::Refused(Box::new(status));
    facts.calls.push(Call { request: request.to_owned(), purpose: Purpose::Try, outcome });
    diagnose(&facts)
}

/// The diagnosis for an accepted manifest.
fn accepted(about: Subject) -> Answer {
    diagnose(&Facts::new(Timestamp::now(), about))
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
        let wanted = |replicas: i64, image: &str| json!({"spec": {"replicas": replicas, "template": {"spec": {"image": image}}}});
        assert_eq!(Pods::of(Some(&existing(2)), &wanted(2, "a")), Pods::AsTheyAre);
        assert_eq!(Pods::of(Some(&existing(2)), &wanted(2, "b")), Pods::Replaced);
        assert_eq!(Pods::of(Some(&existing(2)), &wanted(3, "a")), Pods::More);
        assert_eq!(Pods::of(Some(&existing(1)), &wanted(2, "a")), Pods::More);
        assert_eq!(Pods::of(None, &wanted(2, "a")), Pods::More);
    }
}
