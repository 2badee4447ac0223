//! PodDisruptionBudget (v1 of policy).

use crate::check::JsonField;
use crate::workload;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};

use crate::conditions;
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::rules::NameRule;
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, literal};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("policy", "v1", "PodDisruptionBudget", "poddisruptionbudgets")
        .tracks_usage()
        .allow_any_finalizer()
        .name_rule(NameRule::PathSegment)
        .short_names(&["pdb"])
        .tracks_generation()
        .status(Strategy::with_validation(validate_status))
        .requires_resource_version()
        .hooks(PodDisruptionBudget)
}

#[derive(Debug)]
struct PodDisruptionBudget;

impl Hooks for PodDisruptionBudget {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Min Available", "string", literal("The minimum number of pods that must be available."), |o, _| {
        amount_cell(o, "spec.minAvailable")
    }),
    column("Max Unavailable", "string", literal("The maximum number of pods that may be unavailable."), |o, _| {
        amount_cell(o, "spec.maxUnavailable")
    }),
    column(
        "Allowed Disruptions",
        "integer",
        literal("Calculated number of pods that may be disrupted at this time."),
        |o, _| cells::number(o, "status.disruptionsAllowed"),
    ),
    AGE,
];

/// A number or a percentage, or `N/A` if unset.
fn amount_cell(budget: &Value, path: &str) -> Value {
    match json::at(budget, path) {
        Value::Null => "N/A".into(),
        Value::String(text) => text.as_str().into(),
        number => number.to_string().into(),
    }
}

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    if spec.has("minAvailable") && spec.has("maxUnavailable") {
        let detail = "minAvailable and maxUnavailable cannot be both set";
        errors.push(field::invalid(&spec.path, spec.value, detail));
    }
    for key in ["minAvailable", "maxUnavailable"] {
        if let Some(amount) = spec.get_opt(key) {
            workload::validate_int_or_percent(&amount, errors);
            workload::validate_at_most_100_percent(&amount, errors);
        }
    }
    if spec.has("selector") {
        spec.validate_selector("selector", errors);
    }
    spec.one_of("unhealthyPodEvictionPolicy", &["AlwaysAllow", "IfHealthyBudget"], errors);
}

fn validate_status(new: &Value, _: &Value, errors: &mut ErrorList) {
    let status = JsonField::field(new, "status");
    conditions::validate(&status, errors);
    for key in ["disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods"] {
        status.validate_nonnegative(key, errors);
    }
}
