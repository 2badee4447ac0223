//! One write of a remedy, as data and as a command.

use serde::Serialize;
use serde_json::{Value, json};
use trireme_machinery::time;

use crate::model::object::is_custom_group;
use crate::model::text::{namespace_arg, quoted};
use crate::model::{Facts, Object, Subject};

/// A longer patch is not printed as a command.
const MAX_COMMAND_PATCH_BYTES: usize = 400;
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

/// One write of a remedy.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    /// `patch`, `create` or `delete`.
    pub action: &'static str,
    /// The object's API version.
    pub api_version: String,
    /// The object's kind, namespace and name.
    #[serde(flatten)]
    pub target: Subject,
    /// For a patch, `json` or `merge`, as `kubectl patch --type` takes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub patch_type: Option<&'static str>,
    /// The patch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub patch: Option<Value>,
    /// The object to create.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<Value>,
}

impl Step {
    pub(super) fn create(target: &Object, manifest: Value) -> Self {
        Self { object: Some(manifest), ..Self::new("create", target) }
    }

    pub(super) fn delete(target: &Object) -> Self {
        Self::new("delete", target)
    }

    pub(super) fn patch(target: &Object, patch: Value) -> Self {
        let patch_type = if patch.is_array() { "json" } else { "merge" };
        Self { patch_type: Some(patch_type), patch: Some(patch), ..Self::new("patch", target) }
    }

    /// The patch of `kubectl rollout restart`.
    pub(super) fn restart(facts: &Facts, workload: &Object) -> Self {
        let annotations = json!({RESTARTED_AT: time::format(facts.now)});
        Self::patch(workload, json!({"spec": {"template": {"metadata": {"annotations": annotations}}}}))
    }

    fn new(action: &'static str, object: &Object) -> Self {
        // The items of a list have no API version.
        let api_version = match (object.text("/apiVersion"), object.kind()) {
            ("", "Deployment" | "StatefulSet" | "DaemonSet") => "apps/v1",
            ("", _) => "v1",
            (version, _) => version,
        };

        // A custom kind may have its group appended.
        let mut target = object.subject();
        if let Some(end) = target.kind.find('.') {
            target.kind.truncate(end);
        }
        Self { action, api_version: api_version.to_owned(), target, patch_type: None, patch: None, object: None }
    }

    /// The command that makes this write, unless it would be too long.
    pub(super) fn command(&self) -> Option<String> {
        let object = self.arguments();
        if self.action == "delete" {
            return Some(format!("kubectl delete {object}"));
        }

        let patch = self.patch.as_ref()?;
        if patch["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT].is_string() {
            return Some(format!("kubectl rollout restart {object}"));
        }

        let patch = patch.to_string();
        if patch.len() > MAX_COMMAND_PATCH_BYTES {
            return None;
        }
        Some(format!("kubectl patch {object} --type={} -p {}", self.patch_type?, quoted(&patch)))
    }

    /// As in `deployment/web -n shop`. A custom kind has its group, since another group may have the same kind.
    fn arguments(&self) -> String {
        let Subject { kind, namespace, name } = &self.target;
        let mut resource = kind.to_lowercase();
        if let Some((group, _)) = self.api_version.split_once('/')
            && is_custom_group(group)
        {
            resource = format!("{resource}.{group}");
        }
        format!("{}{}", quoted(&format!("{resource}/{name}")), namespace_arg(namespace))
    }
}
