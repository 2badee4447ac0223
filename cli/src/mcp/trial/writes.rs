//! Makes a change on a fork, as kubectl would.

use std::time::Duration;

use anyhow::{bail, ensure};
use http::{Method, header::WARNING};
use serde_json::{Value, json};
use trireme_diagnosis::Outcome;
use trireme_inspect::access::{Api, RequestBody, Resources, Response, check_path_segment};
use trireme_kinds::Registry;
use trireme_machinery::{meta, tree};

use super::{Change, three_way};
use crate::mcp::{
    cluster::{Target, error},
    tools::LAST_APPLIED,
};

const JSON: &str = "application/json";
const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const QUERY: &str = "fieldManager=kubectl-client-side-apply&fieldValidation=Strict";
const APPLY_TWICE: &str = "  warning: kubectl needs a second apply for a kind that the same manifest defines";
/// How often discovery is read for a kind that the same manifest may have defined.
const DISCOVERY_ATTEMPTS: usize = 20;
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(100);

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
            let is_served = self.resources.by_kind(meta::api_version(object), meta::kind(object)).is_some();
            let result = self.apply(object).await;
            let needs_second_run = !is_served && result.is_ok();
            lines.push(outcome(&format!("apply {}/{}", meta::kind(object), meta::name(object)), result));
            lines.extend(needs_second_run.then(|| APPLY_TWICE.to_owned()));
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
        ensure!(!meta::name(object).is_empty(), "an applied object needs metadata.name");
        let mut manifest = object.clone();
        meta::remove_annotation(&mut manifest, LAST_APPLIED);
        let applied = manifest.to_string();
        meta::set_annotation(&mut manifest, LAST_APPLIED, &applied);
        let path = resource.path(namespace, meta::name(object));
        let result = match self.fork.get(&path).await {
            Ok(current) => {
                let previous =
                    meta::annotation(&current.body, LAST_APPLIED).and_then(|it| serde_json::from_str(it).ok());
                let registry = Registry::builtin();
                let ty = registry.by_kind(&resource.group, &resource.version, kind).map(|kind| kind.ty);
                let mut previous: Value = previous.unwrap_or_default();
                // kubectl writes the namespace into its copy.
                tree::remove(&mut previous, &["metadata", "namespace"]);
                let patch = three_way::patch(&previous, &manifest, &current.body, registry.schema(), ty);
                let format = if ty.is_some() { STRATEGIC } else { MERGE };
                self.send(Method::PATCH, &format!("{path}?{QUERY}"), format, &patch).await
            }
            Err(Outcome::Refused(status)) if status.is_not_found() => {
                tree::remove(&mut manifest, &["metadata", "resourceVersion"]);
                self.send(Method::POST, &format!("{}?{QUERY}", resource.path(namespace, "")), JSON, &manifest).await
            }
            Err(outcome) => Err(outcome),
        };
        result.map_err(error)
    }

    async fn patch(&self, reference: &str, patch: &Value) -> anyhow::Result<Response> {
        let path = format!("{}?{QUERY}", Target::find(self.fork, &self.resources, reference)?.path());
        let format = if patch.is_array() { "application/json-patch+json" } else { STRATEGIC };
        match self.send(Method::PATCH, &path, format, patch).await {
            // A custom resource has no merge keys.
            Err(Outcome::Refused(status)) if status.code == 415 => {
                self.send(Method::PATCH, &path, MERGE, patch).await.map_err(error)
            }
            result => result.map_err(error),
        }
    }

    async fn delete(&self, reference: &str) -> anyhow::Result<Response> {
        let path = Target::find(self.fork, &self.resources, reference)?.path();
        let options = json!({"propagationPolicy": "Background"});
        self.send(Method::DELETE, &path, JSON, &options).await.map_err(error)
    }

    async fn send(&self, method: Method, path: &str, kind: &'static str, body: &Value) -> Result<Response, Outcome> {
        self.fork.call(method, path, JSON, Some(RequestBody::new(kind, body))).await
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
