//! Lists a cluster's objects, and calls its API for tests.

use std::time::Duration;

use anyhow::anyhow;
use futures::{StreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};
use trireme_diagnosis::Outcome;
use trireme_inspect::access::{Api, ConnectionFlags, RequestBody, Resource, Resources, escape};
use trireme_machinery::status::Status;
use trireme_testing::{API_VERSION, CHECKPOINTS, CLOCK_ADVANCES, FAULTS, GROUP, PATH, RESETS};

const PAGE_SIZE: usize = 500;
const CONCURRENCY: usize = 8;
/// Above the API server's own, whose error says more.
const TIMEOUT: Duration = Duration::from_secs(70);

pub(crate) async fn connect(access: &ConnectionFlags) -> anyhow::Result<Api> {
    Ok(Api::open(access).await.map_err(error)?.with_timeout(TIMEOUT))
}

/// The error for a failed request. If the API server has rejected it, a caller can downcast the error to the `Status`.
pub(crate) fn error(outcome: Outcome) -> anyhow::Error {
    match outcome {
        Outcome::Refused(status) => anyhow::Error::new(*status),
        outcome => anyhow!("{outcome}"),
    }
}

/// The resources whose objects are in the cluster's own store, each in one version.
pub(crate) async fn stored_resources(api: &Api) -> anyhow::Result<Vec<Resource>> {
    let services = api.get("/apis/apiregistration.k8s.io/v1/apiservices").await.map(|it| it.body).unwrap_or_default();
    let services = services["items"].as_array().into_iter().flatten();
    let aggregated = Vec::from_iter(services.map(|it| &it["spec"]).filter(|spec| spec["service"].is_object()));
    let is_stored = |resource: &&Resource| {
        // The second group of Events has the same objects.
        ![GROUP, "events.k8s.io", "metrics.k8s.io", trireme_history::GROUP].contains(&resource.group.as_str())
            && resource.name() != "componentstatuses"
            && aggregated.iter().all(|spec| spec["group"] != resource.group)
    };
    Ok(Resources::read(api).await.map_err(error)?.listable().filter(is_stored).cloned().collect())
}

/// Lists each resource in a namespace, or in all if that is empty.
pub(crate) async fn list_all<'a>(
    api: &Api,
    resources: &'a [Resource],
    namespace: &str,
) -> Vec<(&'a Resource, Result<Vec<Value>, Outcome>)> {
    let lists = stream::iter(resources).map(async |resource| (resource, list(api, resource, namespace).await));
    lists.buffered(CONCURRENCY).collect().await
}

/// The objects, each with its `apiVersion` and `kind`.
pub(crate) async fn list(api: &Api, resource: &Resource, namespace: &str) -> Result<Vec<Value>, Outcome> {
    let path = resource.path(namespace, "");
    let mut objects = Vec::new();
    let mut token = String::new();
    loop {
        let mut page = api.get(&format!("{path}?limit={PAGE_SIZE}&continue={}", escape(&token))).await?.body;
        let Value::Array(items) = page["items"].take() else { return Ok(objects) };
        for mut object in items.into_iter().filter(Value::is_object) {
            object["apiVersion"] = page["apiVersion"].clone();
            object["kind"] = json!(resource.kind);
            objects.push(object);
        }
        page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut token);
        if token.is_empty() {
            return Ok(objects);
        }
    }
}

pub(crate) async fn post(api: &Api, path: &str, object: &Value) -> Result<Value, Outcome> {
    let body = RequestBody::new("application/json", object);
    api.call(Method::POST, path, "application/json", Some(body)).await.map(|response| response.body)
}

/// Creates an object of the API for tests.
pub(crate) async fn create(api: &Api, resource: &str, mut object: Value, dry_run: bool) -> anyhow::Result<Value> {
    let (kind, flag) = match resource {
        RESETS => ("Reset", "checkpoints"),
        FAULTS => ("Fault", "faults"),
        CLOCK_ADVANCES => ("ClockAdvance", "test-clock"),
        _ => ("Checkpoint", CHECKPOINTS),
    };
    object["apiVersion"] = json!(API_VERSION);
    object["kind"] = json!(kind);
    let query = if dry_run { "?dryRun=All" } else { "" };
    post(api, &format!("{PATH}/{resource}{query}"), &object).await.map_err(|outcome| match outcome {
        Outcome::Refused(status) if status.message != Status::unknown_resource().message => anyhow::Error::new(*status),
        Outcome::Refused(_) | Outcome::NotAnApiServer(_) => {
            anyhow!("this cluster serves no {resource}: it must be Trireme, with the API server's flag --enable-{flag}")
        }
        outcome => error(outcome),
    })
}

/// Deletes an object unless it is gone.
pub(crate) async fn delete(api: &Api, path: &str) -> anyhow::Result<()> {
    match api.call(Method::DELETE, path, "application/json", None).await {
        Err(Outcome::Refused(status)) if status.is_not_found() => Ok(()),
        result => result.map(drop).map_err(error),
    }
}
