//! PodSecurity: applies the Pod Security Standards that a namespace's labels select.
//!
//! `enforce` rejects Pods. `warn` and `audit` only report violations, and also check the Pod templates of workloads.

mod baseline;
mod existing_pods;
mod messages;
mod policies;
mod restricted;
mod settings;
mod standard;

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::go::quote;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, tree};

use super::namespace::Namespaces;
use super::{Attributes, Operation, Plugin};
use crate::pod::{self, items};
use crate::types::Objects;
use policies::Policies;
use settings::Settings;
use standard::Level;

/// The `PodSecurity` admission plugin.
pub(crate) struct PodSecurity {
    objects: Arc<dyn Objects>,
    namespaces: Namespaces,
    pods: Arc<Kind>,
    settings: Settings,
}

impl PodSecurity {
    /// Takes policies from the labels of `namespaces`, and reads `pods` from the cache when a policy is tightened.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, namespaces: Namespaces, pods: Arc<Kind>) -> Self {
        Self { objects, namespaces, pods, settings: Settings::default() }
    }

    /// The namespace's policies. A missing or unreadable namespace is an error, and is not treated as unrestricted.
    async fn policies(&self, namespace: &str) -> Result<Policies, Status> {
        let stored = self.namespaces.get(namespace).await?;
        Ok(Policies::from_labels(|key| stored.label(key), self.settings.defaults).0)
    }

    /// Validates a namespace's labels. Tightening enforcement returns warnings about existing Pods.
    async fn validate_namespace(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let read = |object: &Value| Policies::from_labels(|key| meta::label(object, key), self.settings.defaults);
        let ((policies, errors), before) = (read(attributes.object()), attributes.old.map(read));
        // Existing errors are tolerated, so that the object can still be updated.
        if !errors.is_empty() && before.as_ref().is_none_or(|(_, old_errors)| *old_errors != errors) {
            return Err(Status::invalid(&attributes.kind.gvk(), meta::name(attributes.object()), errors));
        }
        let (new, Some(old)) = (policies.enforce, before.map(|(before, _)| before.enforce)) else { return Ok(()) };
        let is_relaxed = new.level == Level::Privileged || (new.minor == old.minor && new.level <= old.level);
        if is_relaxed {
            return Ok(());
        }
        let name = attributes.object_name();
        if self.settings.exempts_namespace(name) {
            return Ok(());
        }
        let pods = self.objects.reader().list(&self.pods, Some(name));
        for warning in existing_pods::warnings(&new, name, &pods, attributes.context.deadline).await {
            attributes.context.warn(warning);
        }
        Ok(())
    }
}

/// The metadata and spec of a Pod, or of an object's Pod template.
fn template<'a>(kind: &Kind, object: &'a Value) -> Option<(&'a Value, &'a Value)> {
    let pod = tree::get(object, pod::pod_path(&kind.group, &kind.plural)?)?;
    Some((&pod["metadata"], pod.get("spec")?))
}

/// Whether an update changes a Pod's images or adds containers. The standards ignore all other mutable fields, so a Pod
/// that predates the policy can still be updated.
fn changes_images(new: &Value, old: &Value) -> bool {
    let differs = |list: &str| {
        let (new, old) = (items(&new[list]), items(&old[list]));
        new.map(|container| &container["image"]).ne(old.map(|container| &container["image"]))
    };
    let is_new = |container: &Value| {
        let same = |existing: &Value| ["name", "image"].iter().all(|key| existing[key] == container[key]);
        !items(&old["ephemeralContainers"]).any(same)
    };
    ["containers", "initContainers"].into_iter().any(differs) || items(&new["ephemeralContainers"]).any(is_new)
}

#[async_trait]
impl Plugin for PodSecurity {
    fn name(&self) -> &'static str {
        "PodSecurity"
    }

    fn configure(&mut self, configuration: Option<Value>) -> Result<(), String> {
        if let Some(document) = configuration {
            self.settings = Settings::read(document)?;
        }
        Ok(())
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let is_write = matches!(attributes.operation, Operation::Create | Operation::Update);
        if !is_write || attributes.object().is_null() {
            return Ok(());
        }
        if attributes.is_resource("", "namespaces") {
            return self.validate_namespace(attributes).await;
        }
        let subresource = attributes.subresource;
        let is_pod = attributes.kind.group.is_empty() && attributes.kind.plural == "pods";
        let changes_containers = is_pod && matches!(subresource, "ephemeralcontainers" | "resize");
        if !subresource.is_empty() && !changes_containers {
            return Ok(());
        }
        let Some((meta, spec)) = template(attributes.kind, attributes.object()) else { return Ok(()) };
        if let Some(reason) = self.settings.exemption(attributes, spec) {
            attributes.context.add_audit_annotation("pod-security.kubernetes.io/exempt", reason);
            return Ok(());
        }
        let before = attributes.old.and_then(|old| template(attributes.kind, old));
        if is_pod && before.is_some_and(|(_, old)| !changes_images(spec, old)) {
            return Ok(());
        }
        let policies = match self.policies(attributes.namespace).await {
            Ok(policies) => policies,
            Err(status) => {
                let message = format!("failed to lookup namespace {}", quote(attributes.namespace));
                if is_pod {
                    tracing::warn!(
                        namespace = attributes.namespace,
                        reason = status.message,
                        "PodSecurity failed to get the namespace"
                    );
                    return Err(Status::internal(message));
                }
                // This path only warns and audits, so ignoring the error bypasses no enforcement.
                attributes
                    .context
                    .add_audit_annotation("pod-security.kubernetes.io/error", format!("{message}: {}", status.message));
                return Ok(());
            }
        };
        let mut result = Ok(());
        if is_pod {
            let policy = &policies.enforce;
            attributes.context.add_audit_annotation("pod-security.kubernetes.io/enforce-policy", policy.to_string());
            let forbidden =
                |reason: String| attributes.forbidden(format!("violates PodSecurity \"{policy}\": {reason}"));
            result = policy.check(meta, spec).map_err(forbidden);
        }
        // Rejected Pods are audited too.
        if let Err(reason) = policies.audit.check(meta, spec) {
            let policy = &policies.audit;
            let text = format!("would violate PodSecurity \"{policy}\": {reason}");
            attributes.context.add_audit_annotation("pod-security.kubernetes.io/audit-violations", text);
        }
        result?;
        // Do not warn about a violation that was, or would be, rejected.
        if !(is_pod && policies.warn == policies.enforce)
            && let Err(reason) = policies.warn.check(meta, spec)
        {
            let policy = &policies.warn;
            attributes.context.warn(format!("would violate PodSecurity \"{policy}\": {reason}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
