//! Reads manifests, and applies their objects by server-side apply.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use trireme_inspect::manifests;
use trireme_lifecycle::admin::{self, AdminClient};
use trireme_machine::process::POLL_INTERVAL;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// How long a new custom resource kind or ServiceAccount may take to appear.
const APPLY_RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a namespace's default ServiceAccount, which the controller workers create once they have started, and
/// for a webhook whose Pod is starting.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
const WEBHOOK_ERROR: &str = "failed calling webhook";
const TRANSIENT_ERRORS: [&str; 2] = ["error looking up service account", WEBHOOK_ERROR];
/// The characters to escape in a path segment.
const PATH_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.');

/// Who maintains an object once it is applied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    /// The user, with `kubectl apply`.
    User,
    /// `up`, at every start. The object needs no copy of itself in an annotation, for which large CRDs have no room.
    Up,
}

/// Reads the objects in a file or directory, and checks that they can be addressed.
pub(super) fn read(path: &Path) -> anyhow::Result<Vec<Value>> {
    let objects = manifests::read(path)?;
    for object in &objects {
        let metadata = &object["metadata"];
        let has_name = !text(&metadata["name"]).is_empty();
        ensure!(has_name, "{}: a {} has no metadata.name", path.display(), text(&object["kind"]));
        let is_valid = matches!(metadata["annotations"], Value::Null | Value::Object(_))
            && matches!(metadata["namespace"], Value::Null | Value::String(_));
        ensure!(is_valid, "{}: the namespace must be a string and annotations a map", display_name(object));
    }
    Ok(objects)
}

/// `kind/name`.
pub(super) fn display_name(object: &Value) -> String {
    format!("{}/{}", text(&object["kind"]).to_lowercase(), text(&object["metadata"]["name"]))
}

/// Applies the objects in order. Returns the name and API path of each Deployment.
pub(super) async fn all(api: &AdminClient, objects: &[Value], owner: Owner) -> anyhow::Result<Vec<(String, String)>> {
    let mut deployments = Vec::new();
    for object in objects {
        let applied = apply_one(api, object, owner).await;
        let path = applied.with_context(|| format!("failed to apply {}", display_name(object)))?;
        if object["apiVersion"] == "apps/v1" && object["kind"] == "Deployment" {
            deployments.push((display_name(object), path));
        }
    }
    Ok(deployments)
}

/// Whether `up` has applied this object.
pub(super) fn was_applied(object: &Value) -> bool {
    let mut entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
    entries.any(|entry| entry["manager"] == "trireme")
}

/// Checks that the Deployment at `path` is available.
pub(super) async fn check_available(api: &AdminClient, path: &str) -> anyhow::Result<()> {
    let deployment = api.get(path).await?;
    let is_current = deployment["status"]["observedGeneration"] == deployment["metadata"]["generation"];
    ensure!(is_current, "the Deployment controller has not observed it");
    admin::check_condition(&deployment, "Available")
}

async fn apply_one(api: &AdminClient, object: &Value, owner: Owner) -> anyhow::Result<String> {
    let started = Instant::now();
    loop {
        let error = match resolve_path(api, object).await {
            Ok((path, namespace)) => match api.apply(&path, &request_body(object, namespace, owner)).await {
                Err(error) if TRANSIENT_ERRORS.iter().any(|text| error.to_string().contains(text)) => error,
                result => return result.map(|_| path),
            },
            Err(error) => error,
        };
        let needs_startup = ["/default: ", WEBHOOK_ERROR].iter().any(|text| error.to_string().contains(text));
        let timeout = if needs_startup { STARTUP_TIMEOUT } else { APPLY_RETRY_TIMEOUT };
        if started.elapsed() >= timeout {
            return Err(error);
        }
        tokio::time::sleep(POLL_INTERVAL * 5).await;
    }
}

/// The object's API path and, for a namespaced kind, its namespace.
async fn resolve_path<'a>(api: &AdminClient, object: &'a Value) -> anyhow::Result<(String, Option<&'a str>)> {
    let escape = |segment: &str| utf8_percent_encode(segment, PATH_SEGMENT).to_string();
    let base = match text(&object["apiVersion"]).split_once('/') {
        Some((group, version)) => format!("/apis/{}/{}", escape(group), escape(version)),
        None => format!("/api/{}", escape(text(&object["apiVersion"]))),
    };
    let unknown_kind = || format!("no matches for kind {} in version {}", object["kind"], object["apiVersion"]);
    let discovery = api.get(&base).await.with_context(unknown_kind)?;
    let mut resources = discovery["resources"].as_array().into_iter().flatten();
    let resource = resources.find(|r| r["kind"] == object["kind"] && !text(&r["name"]).contains('/'));
    let resource = resource.with_context(unknown_kind)?;
    let specified = object["metadata"]["namespace"].as_str().filter(|namespace| !namespace.is_empty());
    let namespace = (resource["namespaced"] == true).then_some(specified.unwrap_or("default"));
    let scope = namespace.map(|namespace| format!("/namespaces/{}", escape(namespace))).unwrap_or_default();
    Ok((format!("{base}{scope}/{}/{}", text(&resource["name"]), escape(text(&object["metadata"]["name"]))), namespace))
}

/// The object in its namespace. For the user, it gets the annotation that `kubectl apply` expects on an existing object,
/// in the form that kubectl writes.
fn request_body(object: &Value, namespace: Option<&str>, owner: Owner) -> Value {
    let mut object = object.clone();
    let mut annotations = object["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
    annotations.remove(LAST_APPLIED);
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.insert("annotations".to_owned(), annotations.into());
        metadata.remove("namespace");
        metadata.remove("managedFields");
        metadata.extend(namespace.map(|namespace| ("namespace".to_owned(), json!(namespace))));
    }
    if owner == Owner::User {
        object.sort_all_objects();
        object["metadata"]["annotations"][LAST_APPLIED] = json!(format!("{object}\n"));
    }
    object
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
