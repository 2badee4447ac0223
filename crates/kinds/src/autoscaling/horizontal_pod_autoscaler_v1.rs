//! HorizontalPodAutoscaler (v1 of autoscaling), which is validated by the rules of v2.

use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::field::ErrorList;

use super::convert;
use super::horizontal_pod_autoscaler::{HorizontalPodAutoscaler, validate_status};
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::TableColumn;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("autoscaling", "v1", "HorizontalPodAutoscaler", "horizontalpodautoscalers")
        .short_names(&["hpa"])
        .category("all")
        .storage_version("autoscaling/v2")
        .tracks_generation()
        .status(Strategy::with_validation(validate_status))
        .hooks(HorizontalPodAutoscalerV1)
}

#[derive(Debug)]
struct HorizontalPodAutoscalerV1;

impl Hooks for HorizontalPodAutoscalerV1 {
    fn table(&self) -> &'static [TableColumn] {
        HorizontalPodAutoscaler.table()
    }

    fn cells(&self, obj: &Value, now: Timestamp) -> Vec<Value> {
        HorizontalPodAutoscaler.cells(&self.upgrade(obj.clone()), now)
    }

    fn validate(&self, obj: &Value, ctx: &Context<'_>) -> ErrorList {
        HorizontalPodAutoscaler.validate(&self.upgrade(obj.clone()), ctx)
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        HorizontalPodAutoscaler.validate_update(&self.upgrade(new.clone()), &self.upgrade(old.clone()), ctx)
    }

    fn upgrade(&self, obj: Value) -> Value {
        convert::upgrade(obj)
    }

    fn downgrade(&self, obj: Value) -> Value {
        convert::downgrade(obj)
    }

    fn bumps_generation(&self, new: &Value, old: &Value) -> bool {
        // In v1, part of the spec is stored in annotations.
        HorizontalPodAutoscaler.bumps_generation(&self.upgrade(new.clone()), &self.upgrade(old.clone()))
    }
}
