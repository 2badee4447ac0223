//! Rejects privileged containers under `--allow-privileged=false`.
//!
//! It cannot be selected as a plugin; upstream does this while validating Pods and Pod templates.

use async_trait::async_trait;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta;
use trireme_machinery::path::Path;
use trireme_machinery::status::Status;

use super::{Attributes, Operation, Plugin};
use crate::pod::{self, CONTAINER_FIELDS, items};

/// Rejects privileged containers.
pub(crate) struct NoPrivileged;

#[async_trait]
impl Plugin for NoPrivileged {
    fn name(&self) -> &'static str {
        ""
    }

    fn may_expose(&self, _resource: &str) -> bool {
        false
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let is_pod_write = matches!(attributes.subresource, "" | "ephemeralcontainers");
        if !is_pod_write || !matches!(attributes.operation, Operation::Create | Operation::Update) {
            return Ok(());
        }
        let kind = attributes.kind;
        let (Some(object), Some(pod_path)) = (attributes.object.as_deref(), pod::pod_path(&kind.group, &kind.plural))
        else {
            return Ok(());
        };
        let errors = privileged_errors(object, pod_path);
        if errors.is_empty() { Ok(()) } else { Err(Status::invalid(&kind.gvk(), meta::name(object), errors)) }
    }
}

/// Errors for the privileged containers of the Pod at this field path.
fn privileged_errors(object: &Value, pod_path: &[&'static str]) -> ErrorList {
    let (mut spec, mut path) = (object, None::<Path>);
    for step in pod_path.iter().chain(&["spec"]) {
        spec = &spec[*step];
        path = Some(path.map_or_else(|| Path::new(step), |path| path.child(step)));
    }
    let mut errors = ErrorList::new();
    for (list, path) in CONTAINER_FIELDS.iter().filter_map(|list| Some((*list, path.as_ref()?.child(list)))) {
        for (index, container) in items(&spec[list]).enumerate() {
            if container["securityContext"]["privileged"] == true {
                let field_path = path.index(index).child("securityContext").child("privileged");
                errors.push(field::forbidden(&field_path, "disallowed by cluster policy"));
            }
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn finds_privileged_containers_in_all_workloads() {
        let bad = json!({"securityContext": {"privileged": true}});
        let good = json!({"securityContext": {"privileged": false}});
        let spec = json!({"initContainers": [bad], "containers": [good, bad, {}]});
        let cron = json!({"spec": {"jobTemplate": {"spec": {"template": {"spec": spec}}}}});
        let errors = privileged_errors(&cron, pod::pod_path("batch", "cronjobs").unwrap());
        let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
        let prefix = "spec.jobTemplate.spec.template.spec";
        assert_eq!(
            messages,
            [
                format!(
                    "{prefix}.initContainers[0].securityContext.privileged: Forbidden: disallowed by cluster policy"
                ),
                format!("{prefix}.containers[1].securityContext.privileged: Forbidden: disallowed by cluster policy"),
            ]
        );
        assert!(
            privileged_errors(&json!({"spec": {"containers": [good]}}), pod::pod_path("", "pods").unwrap()).is_empty()
        );
    }
}
