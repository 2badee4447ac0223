//! DeviceTaintRule (v1 of resource.k8s.io).

use serde_json::Value;
use trireme_machinery::field::ErrorList;
use trireme_machinery::{names, time, tree};

use super::common;
use crate::check::JsonField;
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, field};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("resource.k8s.io", "v1", "DeviceTaintRule", "devicetaintrules")
        .cluster_scoped()
        .tracks_generation()
        .status(Strategy::with_validation(validate_status).resets(&["metadata"]))
        .hooks(DeviceTaintRule)
}

#[derive(Debug)]
struct DeviceTaintRule;

impl Hooks for DeviceTaintRule {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn prepare_update(&self, new: &mut Value, old: &Value, ctx: &Context<'_>) {
        // Toleration seconds count from when the taint got its effect.
        let (taint, old_taint) = (&new["spec"]["taint"], &old["spec"]["taint"]);
        if taint["effect"] != old_taint["effect"] && taint["timeAdded"] == old_taint["timeAdded"] {
            tree::set(new, &["spec", "taint", "timeAdded"], time::format(ctx.now));
        }
    }

    fn validate(&self, rule: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        let spec = JsonField::field(rule, "spec");
        let selector = spec.get("deviceSelector");
        if selector.has("driver") {
            selector.validate_csi_driver("driver", &mut errors);
        }
        if let Some(pool) = selector.get_opt("pool") {
            common::validate_pool_name(pool.text(), &pool.path, &mut errors);
        }
        if let Some(device) = selector.get_opt("device") {
            device.validate_value(names::is_dns1123_label, &mut errors);
        }
        common::validate_taint(&spec.get("taint"), &mut errors);
        errors
    }
}

fn validate_status(new: &Value, _: &Value, errors: &mut ErrorList) {
    common::validate_conditions(&JsonField::field(new, "status"), errors);
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Key", "string", field("resource.v1.DeviceTaint", "key"), |o, _| cells::text(o, "spec.taint.key")),
    column("Value", "string", field("resource.v1.DeviceTaint", "value"), |o, _| cells::text(o, "spec.taint.value")),
    column("Effect", "string", field("resource.v1.DeviceTaint", "effect"), |o, _| cells::text(o, "spec.taint.effect")),
    column("TimeAdded", "string", field("resource.v1.DeviceTaint", "timeAdded"), |o, now| {
        cells::since(json::at(o, "spec.taint.timeAdded"), now).into()
    }),
    AGE,
];
