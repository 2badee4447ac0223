//! Maintains the default priority levels and flow schemas.
//!
//! `exempt` and `catch-all` are mandatory and always restored. The others are updated as long as their auto-update
//! annotation allows it.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::ensure::ensure_all;
use super::{BootstrapController, ControllerContext};
use crate::error::Error;
use crate::flowcontrol::bootstrap::{self, AUTOUPDATE, GROUP, is_mandatory};
use crate::types::Objects;

/// The controller that maintains the default priority levels and FlowSchemas.
pub(crate) struct FlowControl {
    objects: Arc<dyn Objects>,
    levels: Arc<Kind>,
    schemas: Arc<Kind>,
}

impl FlowControl {
    /// Creates the controller.
    pub(crate) fn new(deps: &ControllerContext) -> Result<Self, Error> {
        Ok(Self {
            objects: deps.objects.clone(),
            levels: deps.kind(GROUP, "prioritylevelconfigurations")?,
            schemas: deps.kind(GROUP, "flowschemas")?,
        })
    }
}

#[async_trait]
impl BootstrapController for FlowControl {
    fn health_check_name(&self) -> &'static str {
        "poststarthook/priority-and-fairness-config-producer"
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(60)
    }

    async fn run(&self) -> Result<(), Status> {
        let levels = bootstrap::levels().into_iter().map(|object| (self.levels.clone(), object));
        ensure_all(&self.objects, self.health_check_name(), levels.collect(), reconcile).await?;
        let schemas = bootstrap::schemas().into_iter().map(|object| (self.schemas.clone(), object));
        ensure_all(&self.objects, self.health_check_name(), schemas.collect(), reconcile).await
    }
}

/// Restores the desired spec. Fields that were defaulted or added since are kept.
fn reconcile(desired: &Value, value: &mut Value) {
    if !is_mandatory(desired) && meta::annotation(value, AUTOUPDATE) != Some("true") {
        return;
    }
    overlay(&desired["spec"], &mut value["spec"]);
}

fn overlay(desired: &Value, value: &mut Value) {
    match (desired, value) {
        (Value::Object(desired), Value::Object(value)) => {
            for (key, desired) in desired {
                overlay(desired, value.entry(key.clone()).or_insert(Value::Null));
            }
        }
        (Value::Array(desired), Value::Array(value)) if desired.len() == value.len() => {
            for (desired, value) in desired.iter().zip(value) {
                overlay(desired, value);
            }
        }
        (desired, value) => {
            if desired != value {
                *value = desired.clone();
            }
        }
    }
}
