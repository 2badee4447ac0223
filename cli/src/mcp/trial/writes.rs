//! Makes a change on a fork, as kubectl would.

use std::time::Duration;

use anyhow::{Context as _, bail};
use http::{Method, header::WARNING};
use serde_json::{Map, Value, json};
use trireme_diagnosis::Outcome;
use trireme_inspect::access::{Api, RequestBody, Resources, Response, check_path_segment};
use trireme_machinery::meta;

use super::Change;
use crate::mcp::cluster::{Target, error};

const MANAGER: &str = "kubectl";
const QUERY: &str = "fieldManager=kubectl&fieldValidation=Strict";
/// How often discovery is read for a kind that the same manifest may have defined.
const DISCOVERY_ATTEMPTS: usize = 20;
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(100);

/// Gives the fields of `kubectl apply` to the manager that applies here, so that those left out of a manifest go.
pub(super) fn adopt_client_side_fields(object: &mut Value) {
    let Some(entries) = object.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut) else { return };
    if entries.iter().any(|entry| entry["manager"] == MANAGER && entry["operation"] == "Apply") {
        return;
    }
    if let Some(entry) = entries.iter_mut().find(|entry| entry["manager"] == "kubectl-client-side-apply") {
        entry["manager"] = json!(MANAGER);
        entry["operation"] = json!("Apply");
    }
}

pub(super) struct Writer<'a> {
    fork: &'a Api,
    resources: Resources,
    has_defined_kind: bool,
}

impl<'a> Writer<'a> {
    pub(super) async fn new(fork: &'a Api) -> anyhow::Result<Self> {
        Ok(Self { fork, resources: Resources::read(fork).await.map_err(error)?, has_defined_kind: false })
    }

    /// Returns a line for each write. As with kubectl, a rejection does not stop the later ones.
    pub(super) async fn write(&mut self, change: &Change<'_>) -> Vec<String> {
        let mut lines = Vec::new();
        for object in &change.objects {
            let name = Some(meta::name(object)).filter(|name| !name.is_empty()).unwrap_or(meta::generate_name(object));
            lines.push(outcome(&format!("apply {}/{name}", meta::kind(object)), self.apply(object).await));
        }
        if let Some((reference, patch)) = &change.patch {
            lines.push(outcome(&format!("patch {reference}"), self.patch(reference, patch).await));
        }
        for reference in change.deletions {
            lines.push(outcome(&format!("delete {reference}"), self.delete(reference).await));
        }
        lines
    }

    async fn apply(&mut self, object: &Value) -> anyhow::Result<Response> {
        let version = meta::api_version(object);
        let kind = meta::kind(object);
        for _ in 0..DISCOVERY_ATTEMPTS {
            if !self.has_defined_kind || self.resources.by_kind(version, kind).is_some() {
                break;
            }
            tokio::time::sleep(DISCOVERY_INTERVAL).await;
            self.resources = Resources::read(self.fork).await.map_err(error)?;
        }
        let Some(resource) = self.resources.by_kind(version, kind) else {
            self.has_defined_kind = false;
            bail!("no matches for kind {kind:?} in version {version:?}");
        };
        self.has_defined_kind |= kind == "CustomResourceDefinition";
        let namespace = Some(meta::namespace(object)).filter(|it| !it.is_empty()).unwrap_or(&self.fork.namespace);
        check_path_segment("namespace", namespace)?;
        check_path_segment("name", meta::name(object))?;
        let path = resource.path(namespace, meta::name(object));
        // A manifest that was copied from the cluster has that cluster's version.
        let mut object = object.clone();
        object
            .get_mut("metadata")
            .and_then(Value::as_object_mut)
            .context("it has no metadata")?
            .remove("resourceVersion");
        let result = match meta::name(&object) {
            "" => self.send(Method::POST, &format!("{path}?{QUERY}"), "application/json", &object).await,
            _ => {
                let path = format!("{path}?{QUERY}&force=true");
                self.send(Method::PATCH, &path, "application/apply-patch+yaml", &object).await
            }
        };
        result.map_err(error)
    }

    async fn patch(&self, reference: &str, patch: &Map<String, Value>) -> anyhow::Result<Response> {
        let path = format!("{}?{QUERY}", Target::find(self.fork, &self.resources, reference)?.path());
        let patch = json!(patch);
        match self.send(Method::PATCH, &path, "application/strategic-merge-patch+json", &patch).await {
            // A custom resource has no merge keys.
            Err(Outcome::Refused(status)) if status.code == 415 => {
                self.send(Method::PATCH, &path, "application/merge-patch+json", &patch).await.map_err(error)
            }
            result => result.map_err(error),
        }
    }

    async fn delete(&self, reference: &str) -> anyhow::Result<Response> {
        let path = Target::find(self.fork, &self.resources, reference)?.path();
        let options = json!({"propagationPolicy": "Background"});
        self.send(Method::DELETE, &path, "application/json", &options).await.map_err(error)
    }

    async fn send(&self, method: Method, path: &str, kind: &'static str, body: &Value) -> Result<Response, Outcome> {
        self.fork.call(method, path, "application/json", Some(RequestBody::new(kind, body))).await
    }
}

fn outcome(write: &str, result: anyhow::Result<Response>) -> String {
    let response = match result {
        Ok(response) => response,
        Err(error) => return format!("{write}: rejected: {error:#}"),
    };
    let text = |header: &[u8]| serde_json::from_slice::<String>(header.strip_prefix(b"299 - ")?).ok();
    let warnings = response.headers.get_all(WARNING).iter().filter_map(|header| text(header.as_bytes()));
    format!("{write}: accepted{}", String::from_iter(warnings.map(|warning| format!("\n  warning: {warning}"))))
}
