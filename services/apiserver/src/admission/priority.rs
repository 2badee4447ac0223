//! Priority: sets a Pod's priority from its PriorityClass or the default one.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::{Value, json};
use trireme_kinds::Kind;
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::{Attributes, Operation, Plugin};
use crate::pod::text;
use crate::types::{Derived, Objects};

/// The `Priority` admission plugin.
pub(crate) struct Priority {
    objects: Arc<dyn Objects>,
    classes: Arc<Kind>,
    default: Derived<Option<Value>, 1>,
}

impl Priority {
    /// Reads `classes` from the cache, and checks the store before rejecting a class as missing.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, classes: Arc<Kind>) -> Self {
        Self { objects, classes, default: Derived::default() }
    }

    async fn class(&self, attributes: &Attributes<'_>, name: &str) -> Result<Value, Status> {
        match self.objects.find(&self.classes, "", name).await {
            Ok(class) => Ok(class.value()),
            Err(status) if status.is_not_found() => {
                Err(attributes.forbidden(format!("no PriorityClass with name {name} was found")))
            }
            Err(status) => Err(status),
        }
    }

    /// The default class. If there are several, the one with the lowest value.
    fn default_class(&self) -> Option<Value> {
        let reader = self.objects.reader();
        self.default.get(reader, [&self.classes], |_| {
            let classes = reader.list(&self.classes, None);
            let defaults = classes.iter().map(|class| class.value()).filter(|class| class["globalDefault"] == true);
            defaults.min_by_key(|class| class["value"].as_i64().unwrap_or_default())
        })
    }

    async fn admit_create(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        let spec = &attributes.object()["spec"];
        let requested = text(spec, "priorityClassName").to_owned();
        let class =
            if requested.is_empty() { self.default_class() } else { Some(self.class(attributes, &requested).await?) };
        let class = class.unwrap_or_default();
        let priority = class["value"].as_i64().unwrap_or(0);
        let policy = class["preemptionPolicy"].as_str().unwrap_or("PreemptLowerPriority").to_owned();
        if let Some(provided) = spec["priority"].as_i64()
            && provided != priority
        {
            return Err(attributes.forbidden(format!(
                "the integer value of priority ({provided}) must not be provided in pod spec; \
                 priority admission controller computed {priority} from the given PriorityClass name"
            )));
        }
        if let Some(provided) = spec["preemptionPolicy"].as_str()
            && provided != policy
        {
            return Err(attributes.forbidden(format!(
                "the string value of PreemptionPolicy ({provided}) must not be provided in pod spec; \
                 priority admission controller computed {policy} from the given PriorityClass name"
            )));
        }
        let Some(spec) = attributes.object.as_deref_mut().and_then(|pod| pod.get_mut("spec")) else { return Ok(()) };
        let name = meta::name(&class);
        if !name.is_empty() {
            spec["priorityClassName"] = json!(name);
        }
        spec["priority"] = json!(priority);
        spec["preemptionPolicy"] = json!(policy);
        Ok(())
    }
}

#[async_trait]
impl Plugin for Priority {
    fn name(&self) -> &'static str {
        "Priority"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if !attributes.is_resource("", "pods") {
            return Ok(());
        }
        match attributes.operation {
            Operation::Create => self.admit_create(attributes).await,
            Operation::Update => {
                preserve_computed_fields(attributes);
                Ok(())
            }
            Operation::Delete | Operation::Connect => Ok(()),
        }
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let is_write = matches!(attributes.operation, Operation::Create | Operation::Update);
        if !is_write
            || !attributes.is_resource("scheduling.k8s.io", "priorityclasses")
            || attributes.object()["globalDefault"] != true
        {
            return Ok(());
        }
        let Some(default) = self.default_class() else { return Ok(()) };
        let name = meta::name(&default);
        if attributes.operation == Operation::Create || name != meta::name(attributes.object()) {
            let reason = format!("PriorityClass {name} is already marked as default. Only one default can exist");
            return Err(attributes.forbidden(reason));
        }
        Ok(())
    }
}

/// Preserves the computed fields if an update omits them.
fn preserve_computed_fields(attributes: &mut Attributes<'_>) {
    let Some(old) = attributes.old else { return };
    let Some(spec) = attributes.object.as_deref_mut().and_then(|pod| pod.get_mut("spec")) else { return };
    for field in ["priority", "preemptionPolicy"] {
        if spec[field].is_null() && !old["spec"][field].is_null() {
            spec[field] = old["spec"][field].clone();
        }
    }
}
