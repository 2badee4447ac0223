//! PriorityClass (v1 of scheduling.k8s.io).

use crate::cells;
use crate::check::{JsonField, validate_immutable};
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::table::{AGE, NAME, TableColumn, column, field};
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta;
use trireme_machinery::path::Path;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("scheduling.k8s.io", "v1", "PriorityClass", "priorityclasses")
        .cluster_scoped()
        .short_names(&["pc"])
        .tracks_generation()
        .hooks(PriorityClass)
}

#[derive(Debug)]
struct PriorityClass;

impl Hooks for PriorityClass {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn bumps_generation(&self, _: &Value, _: &Value) -> bool {
        false
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        let (class, old_class) = (JsonField::root(new), JsonField::root(old));
        if class.int("value") != old_class.int("value") {
            class.forbidden("value", "may not be changed in an update.", &mut errors);
        }
        validate_immutable(&class, &old_class, "preemptionPolicy", &mut errors);
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Value", "integer", field("scheduling.v1.PriorityClass", "value"), |o, _| cells::number(o, "value")),
    column("Global-Default", "boolean", field("scheduling.v1.PriorityClass", "globalDefault"), |o, _| {
        cells::boolean(o, "globalDefault", false)
    }),
    AGE,
    column("PreemptionPolicy", "string", field("scheduling.v1.PriorityClass", "preemptionPolicy"), |o, _| {
        cells::text(o, "preemptionPolicy")
    }),
];

const HIGHEST_USER_PRIORITY: i64 = 1_000_000_000;
const SYSTEM_CLASSES: &[(&str, i64)] = &[
    ("system-node-critical", 2 * HIGHEST_USER_PRIORITY + 1000),
    ("system-cluster-critical", 2 * HIGHEST_USER_PRIORITY),
];

fn validate(obj: &Value, errors: &mut ErrorList) {
    let root = JsonField::root(obj);
    let (name, value) = (meta::name(obj), root.int("value"));
    if name.starts_with("system-") {
        let problem = match SYSTEM_CLASSES.iter().find(|(system_name, _)| *system_name == name) {
            None => Some(format!("{name} is not a known system priority class")),
            Some((_, expected)) if *expected != value => {
                Some(format!("value of {name} PriorityClass must be {expected}"))
            }
            Some(_) if root.is_true("globalDefault") => {
                Some(format!("globalDefault of {name} PriorityClass must be false"))
            }
            Some(_) => None,
        };
        if let Some(problem) = problem {
            let detail = format!(
                "priority class names with 'system-' prefix are reserved for system use only. error: {problem}"
            );
            errors.push(field::forbidden(&Path::new("metadata").child("name"), detail));
        }
    } else if value > HIGHEST_USER_PRIORITY {
        let detail = format!("maximum allowed value of a user defined priority is {HIGHEST_USER_PRIORITY}");
        root.forbidden("value", &detail, errors);
    }
    root.one_of("preemptionPolicy", &["PreemptLowerPriority", "Never"], errors);
}
