//! Lists every resource, and fetches the logs of Pods.

use std::{cell::RefCell, collections::BTreeMap, collections::BTreeSet};

use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use trireme_diagnosis::Outcome;
use trireme_inspect::access::{Resource, escape};
use trireme_machinery::{gvk, tree::items};

use super::{
    CONCURRENCY, Connection,
    archive::{Archive, MAX_LOG_BYTES},
};
use crate::inspect::redact::Secrets;

const PAGE_SIZE: usize = 500;
const MAX_OBJECTS: usize = 10_000;
const MAX_LOG_LINES: usize = 10_000;

/// The objects, without their confidential values.
#[derive(Default)]
pub(super) struct Objects {
    /// By the resource's name.
    pub(super) lists: BTreeMap<String, Vec<Value>>,
    /// Whether all Secrets were read, so that their values can be found in logs.
    pub(super) has_secrets: bool,
    pub(super) missing: Vec<String>,
}

impl Objects {
    /// If this is cancelled, the lists that were read so far remain.
    pub(super) async fn read(&mut self, connection: &Connection, secrets: &mut Secrets) {
        // The second group of Events has the same objects.
        let resources = connection.resources.listable().filter(|resource| resource.group != "events.k8s.io");
        let (first, rest): (Vec<_>, Vec<_>) = resources.partition(|resource| resource.name() == "secrets");
        let mut is_cached = false;
        for resource in first {
            let mut result = list(connection, resource, false).await;
            // Without its store, the API server still has its cache.
            if let Err(failure) = &result
                && !matches!(failure, Outcome::Refused(status) if status.code < 500)
            {
                self.missing.push(format!("current objects: {failure}; reading the API server's cache instead"));
                (is_cached, result) = (true, list(connection, resource, true).await);
            }
            self.has_secrets = self.add(resource, result, secrets);
        }
        let lists = stream::iter(rest).map(async |resource| (resource, list(connection, resource, is_cached).await));
        let mut lists = lists.buffer_unordered(CONCURRENCY);
        while let Some((resource, result)) = lists.next().await {
            self.add(resource, result, secrets);
        }
    }

    /// Returns whether the list is complete.
    fn add(&mut self, resource: &Resource, result: Result<Vec<Value>, Outcome>, secrets: &mut Secrets) -> bool {
        let name = resource.name();
        let Ok(mut objects) = result.map_err(|failure| self.missing.push(format!("{name}: {failure}"))) else {
            return false;
        };
        let is_complete = objects.len() <= MAX_OBJECTS;
        self.missing.extend((!is_complete).then(|| format!("{name}: all but the first {MAX_OBJECTS}")));
        objects.truncate(MAX_OBJECTS);
        let api_version = gvk::path(&resource.group, &resource.version);
        let api_version = api_version.trim_start_matches("/apis/").trim_start_matches("/api/");
        objects.retain(Value::is_object);
        let read_names = secrets.name_reader();
        for object in &mut objects {
            (object["apiVersion"], object["kind"]) = (json!(api_version), json!(resource.kind));
            // A schema is large, and its property names would be taken for fields.
            let is_definition = resource.kind == "CustomResourceDefinition";
            let versions = object.pointer_mut("/spec/versions").filter(|_| is_definition);
            for version in versions.and_then(Value::as_array_mut).into_iter().flatten() {
                trireme_machinery::tree::remove(version, &["schema"]);
            }
            read_names(object);
            secrets.strip(object);
        }
        self.lists.insert(name, objects);
        is_complete
    }

    pub(super) fn write(&self, archive: &Archive) {
        for (name, objects) in self.lists.iter().filter(|(_, objects)| !objects.is_empty()) {
            let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
            archive.yaml(&["objects", &format!("{name}.yaml")], list);
        }
    }
}

async fn list(connection: &Connection, resource: &Resource, is_cached: bool) -> Result<Vec<Value>, Outcome> {
    let (path, mut objects) = (resource.path(&connection.namespace, ""), Vec::new());
    let mut query = if is_cached { "resourceVersion=0".to_owned() } else { String::new() };
    loop {
        let mut page = connection.api.get(&format!("{path}?limit={PAGE_SIZE}&{query}")).await?.body;
        objects.append(page.get_mut("items").and_then(Value::as_array_mut).unwrap_or(&mut Vec::new()));
        match page["metadata"]["continue"].as_str() {
            Some(token) if !token.is_empty() && objects.len() <= MAX_OBJECTS => {
                query = format!("continue={}", escape(token))
            }
            _ => return Ok(objects),
        }
    }
}

/// Fetches the log of each container that has run, and of its previous run. Adds the Pods that lack nothing to `done`.
pub(super) async fn pod_logs(
    connection: &Connection,
    pods: &[Value],
    archive: &Archive,
    done: &RefCell<BTreeSet<(String, String)>>,
) {
    let fetch = async |pod: &Value| {
        let [namespace, name] = ["namespace", "name"].map(|key| pod["metadata"][key].as_str().unwrap_or_default());
        let lists = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
        let mut is_complete = true;
        for status in lists.into_iter().flat_map(|list| items(&pod["status"][list])) {
            let container = status["name"].as_str().unwrap_or_default();
            let has_previous = status["lastState"]["terminated"].is_object();
            let runs = [(false, "log", status["state"]["waiting"].is_null()), (true, "previous.log", has_previous)];
            for (previous, extension, _) in runs.into_iter().filter(|(.., exists)| *exists && !archive.is_full()) {
                let path = format!("/api/v1/namespaces/{}/pods/{}/log", escape(namespace), escape(name));
                let query = format!("container={}&previous={previous}&timestamps=true", escape(container));
                let limit = 4 * MAX_LOG_BYTES;
                match connection
                    .api
                    .get_plain(&format!("{path}?{query}&tailLines={MAX_LOG_LINES}&limitBytes={limit}"))
                    .await
                {
                    Ok(mut text) => {
                        if text.len() >= limit {
                            // The last line may end within a secret.
                            text.truncate(text.rfind('\n').unwrap_or_default());
                            archive.note(format!("the end of the log of {namespace}/{name}: its lines are too long"));
                        }
                        archive.log(&["pods", namespace, name, &format!("{container}.{extension}")], &text);
                    }
                    Err(failure) => {
                        is_complete = false;
                        archive.note(format!("the kubelet's log of {namespace}/{name}: {failure}"));
                    }
                }
            }
        }
        done.borrow_mut().extend(is_complete.then(|| (namespace.to_owned(), name.to_owned())));
    };
    stream::iter(pods).for_each_concurrent(CONCURRENCY, fetch).await;
}
