//! RuntimeClass: copies the class's overhead and scheduling constraints to a Pod.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::go::quote;
use trireme_machinery::resources;
use trireme_machinery::status::Status;

use super::toleration_restriction::merge_tolerations;
use super::{Attributes, Operation, Plugin};
use crate::pod::items;
use crate::types::Objects;

/// The `RuntimeClass` admission plugin.
pub(crate) struct RuntimeClass {
    objects: Arc<dyn Objects>,
    classes: Arc<Kind>,
}

impl RuntimeClass {
    /// Reads `classes` from the cache, and checks the store before rejecting a class as missing.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, classes: Arc<Kind>) -> Self {
        Self { objects, classes }
    }

    async fn class(&self, attributes: &Attributes<'_>) -> Result<Option<Value>, Status> {
        let Some(name) = attributes.object()["spec"]["runtimeClassName"].as_str() else { return Ok(None) };
        match self.objects.find(&self.classes, "", name).await {
            Ok(class) => Ok(Some(class.value())),
            Err(status) if status.is_not_found() => {
                Err(attributes.forbidden(format!("pod rejected: RuntimeClass {} not found", quote(name))))
            }
            Err(status) => Err(status),
        }
    }
}

fn applies(attributes: &Attributes<'_>) -> bool {
    attributes.is_resource("", "pods") && attributes.operation == Operation::Create
}

#[async_trait]
impl Plugin for RuntimeClass {
    fn name(&self) -> &'static str {
        "RuntimeClass"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if !applies(attributes) {
            return Ok(());
        }
        let Some(class) = self.class(attributes).await? else { return Ok(()) };
        let mut spec = attributes.object()["spec"].clone();
        set_overhead(&mut spec, &class)
            .and_then(|()| set_scheduling(&mut spec, &class))
            .map_err(|reason| attributes.forbidden(reason))?;
        if let Some(pod) = attributes.object.as_deref_mut() {
            pod["spec"] = spec;
        }
        Ok(())
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if !applies(attributes) {
            return Ok(());
        }
        let class = self.class(attributes).await?.unwrap_or_default();
        let overhead = &attributes.object()["spec"]["overhead"];
        match &class["overhead"]["podFixed"] {
            Value::Null if !overhead.is_null() => Err(attributes
                .forbidden("pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead")),
            fixed if resources::read(fixed) != resources::read(overhead) => {
                Err(attributes.forbidden(OVERHEAD_MISMATCH))
            }
            _ => Ok(()),
        }
    }
}

const OVERHEAD_MISMATCH: &str = "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead";

fn set_overhead(spec: &mut Value, class: &Value) -> Result<(), String> {
    let fixed = &class["overhead"]["podFixed"];
    if fixed.is_null() {
        return Ok(());
    }
    let has_overhead = spec["overhead"].as_object().is_some_and(|overhead| !overhead.is_empty());
    if has_overhead && resources::read(&spec["overhead"]) != resources::read(fixed) {
        return Err(OVERHEAD_MISMATCH.to_owned());
    }
    spec["overhead"] = fixed.clone();
    Ok(())
}

fn set_scheduling(spec: &mut Value, class: &Value) -> Result<(), String> {
    let Some(scheduling) = class.get("scheduling") else { return Ok(()) };
    for (key, value) in scheduling["nodeSelector"].as_object().into_iter().flatten() {
        if let Some(existing) = spec["nodeSelector"].get(key)
            && existing != value
        {
            let (class, pod) = (value.as_str().unwrap_or_default(), existing.as_str().unwrap_or_default());
            return Err(format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {class}; pod.spec.nodeSelector[{key}] = {pod}"
            ));
        }
        spec["nodeSelector"][key] = value.clone();
    }
    let tolerations = merge_tolerations(&spec["tolerations"], items(&scheduling["tolerations"]).cloned().collect());
    if !tolerations.is_empty() {
        spec["tolerations"] = tolerations.into();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn quantities_and_tolerations_compare_semantically() {
        let (tolerations, fixed) = (json!([{"key": "k", "operator": "Exists"}]), json!({"memory": "1Ki"}));
        let class = json!({"overhead": {"podFixed": fixed}, "scheduling": {"tolerations": tolerations}});
        let mut spec = json!({"overhead": {"memory": "1024"}, "tolerations": [{"key": "k", "value": "v"}]});
        set_overhead(&mut spec, &class).unwrap();
        set_scheduling(&mut spec, &class).unwrap();
        assert_eq!(spec, json!({"overhead": fixed, "tolerations": tolerations}));
    }
}
