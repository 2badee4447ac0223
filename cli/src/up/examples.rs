//! Applies `./examples` or the built-in example, or the manifests given with `--examples`.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use trireme_agent::POLL_INTERVAL;
use trireme_inspect::manifests;

use super::options::Options;
use crate::{
    admin::{self, AdminClient},
    terminal,
};

const WEB_EXAMPLE: &[u8] = include_bytes!("../../../examples/web.yaml");
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// How long a new custom resource kind or ServiceAccount may take to appear.
const APPLY_RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a namespace's default ServiceAccount, which the controller workers create once they have started.
const DEFAULT_ACCOUNT_TIMEOUT: Duration = Duration::from_secs(60);
/// The characters to escape in a path segment.
const PATH_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.');

/// The objects to apply.
#[derive(Default)]
pub(super) struct Examples {
    pub(super) objects: Vec<Value>,
    /// Whether they were only found in the current directory. They may have another purpose, and must not fail `up`.
    pub(super) are_optional: bool,
}

/// Loads the objects to apply. By default that happens only on the first full start, so that later changes to them are
/// preserved.
pub(super) fn load(options: &Options, is_first_start: bool) -> anyhow::Result<Examples> {
    load_from(Path::new("examples"), options, is_first_start)
}

fn load_from(local: &Path, options: &Options, is_first_start: bool) -> anyhow::Result<Examples> {
    let has_api = options.allows("apiserver");
    ensure!(options.examples.is_none() || has_api, "--examples needs the API server; add it to --only");
    let builtin = || manifests::parse("examples/web.yaml", WEB_EXAMPLE);
    let objects = match &options.examples {
        Some(Some(path)) => read(path).context("--examples")?,
        Some(None) if local.is_dir() => read(local).context("--examples")?,
        None if options.no_examples || !is_first_start => return Ok(Examples::default()),
        None if local.is_dir() => match read(local) {
            Ok(objects) => return Ok(Examples { objects, are_optional: true }),
            Err(error) => {
                let error = terminal::sanitize(&format!("{error:#}"));
                eprintln!("warning: applying the built-in example instead of ./examples: {error}");
                builtin()?
            }
        },
        _ => builtin()?,
    };
    Ok(Examples { objects, are_optional: false })
}

fn read(path: &Path) -> anyhow::Result<Vec<Value>> {
    let objects = manifests::read(path)?;
    ensure!(!objects.is_empty(), "the manifests contain no objects");
    for object in &objects {
        let metadata = &object["metadata"];
        ensure!(!text(&metadata["name"]).is_empty(), "a {} has no metadata.name", text(&object["kind"]));
        let is_valid = matches!(metadata["annotations"], Value::Null | Value::Object(_))
            && matches!(metadata["namespace"], Value::Null | Value::String(_));
        ensure!(is_valid, "{}: the namespace must be a string and annotations a map", display_name(object));
    }
    Ok(objects)
}

/// `kind/name`.
fn display_name(object: &Value) -> String {
    format!("{}/{}", text(&object["kind"]).to_lowercase(), text(&object["metadata"]["name"]))
}

/// Applies the objects in order. Returns the name and API path of each Deployment.
pub(super) async fn apply(api: &AdminClient, objects: &[Value]) -> anyhow::Result<Vec<(String, String)>> {
    let mut deployments = Vec::new();
    for object in objects {
        let path = apply_one(api, object).await.with_context(|| format!("failed to apply {}", display_name(object)))?;
        if object["apiVersion"] == "apps/v1" && object["kind"] == "Deployment" {
            deployments.push((display_name(object), path));
        }
    }
    Ok(deployments)
}

/// Checks that the Deployment at `path` is available.
pub(super) async fn check_available(api: &AdminClient, path: &str) -> anyhow::Result<()> {
    let deployment = api.get(path).await?;
    let is_current = deployment["status"]["observedGeneration"] == deployment["metadata"]["generation"];
    ensure!(is_current, "the Deployment controller has not observed it");
    admin::check_condition(&deployment, "Available")
}

async fn apply_one(api: &AdminClient, object: &Value) -> anyhow::Result<String> {
    let started = Instant::now();
    loop {
        let error = match resolve_path(api, object).await {
            Ok((path, namespace)) => match api.apply(&path, &with_last_applied(object, namespace)).await {
                Err(error) if error.to_string().contains("error looking up service account") => error,
                result => return result.map(|_| path),
            },
            Err(error) => error,
        };
        let timeout =
            if error.to_string().contains("/default: ") { DEFAULT_ACCOUNT_TIMEOUT } else { APPLY_RETRY_TIMEOUT };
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

/// Adds the annotation that `kubectl apply` expects on an existing object, in the form that kubectl writes.
fn with_last_applied(object: &Value, namespace: Option<&str>) -> Value {
    let mut object = object.clone();
    let mut annotations = object["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
    annotations.remove(LAST_APPLIED);
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.insert("annotations".to_owned(), annotations.into());
        metadata.remove("namespace");
        metadata.remove("managedFields");
        metadata.extend(namespace.map(|namespace| ("namespace".to_owned(), json!(namespace))));
    }
    object.sort_all_objects();
    object["metadata"]["annotations"][LAST_APPLIED] = json!(format!("{object}\n"));
    object
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::up::options::options;

    #[test]
    fn the_example_is_applied_once_and_later_only_on_request() {
        let names = |args: &[&str], is_first_start| {
            load(&options(args), is_first_start).unwrap().objects.iter().map(display_name).collect::<Vec<_>>()
        };
        assert_eq!(names(&[], true), ["deployment/web", "service/web"]);
        assert_eq!(names(&["--examples"], false), ["deployment/web", "service/web"]);
        assert!(names(&[], false).is_empty());
        assert!(names(&["--no-examples"], true).is_empty());
    }

    #[test]
    fn a_first_start_prefers_usable_local_examples() {
        let local = tempfile::tempdir().unwrap();
        let first = |manifest: &str| {
            std::fs::write(local.path().join("a.yaml"), manifest).unwrap();
            let examples = load_from(local.path(), &options(&[]), true).unwrap();
            (display_name(&examples.objects[0]), examples.are_optional)
        };
        assert_eq!(first("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}"), ("configmap/a".to_owned(), true));
        assert!(load_from(local.path(), &options(&[]), false).unwrap().objects.is_empty());
        assert_eq!(first("["), ("deployment/web".to_owned(), false));
    }

    #[test]
    fn manifests_that_cannot_be_applied_are_rejected_up_front() {
        assert!(load(&options(&["--examples", "--only=store"]), false).is_err());
        let directory = tempfile::tempdir().unwrap();
        let options = options(&[&format!("--examples={}", directory.path().display())]);
        assert!(load(&options, true).is_err());
        for (metadata, is_valid) in [("{}", false), ("{name: a, annotations: 1}", false), ("{name: a}", true)] {
            let manifest = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {metadata}\n");
            std::fs::write(directory.path().join("a.yaml"), manifest).unwrap();
            assert_eq!(load(&options, true).is_ok(), is_valid, "{metadata}");
        }
    }
}
