//! CSIDriver (v1 of storage.k8s.io).

use std::collections::HashSet;

use crate::check::{IMMUTABLE, JsonField, validate_immutable};
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::table::{AGE, NAME, TableColumn, column, field};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("storage.k8s.io", "v1", "CSIDriver", "csidrivers")
        .returns_deleted_object()
        .cluster_scoped()
        .requires_resource_version()
        .hooks(CsiDriver)
}

#[derive(Debug)]
struct CsiDriver;

impl Hooks for CsiDriver {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn warnings(&self, driver: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let spec = JsonField::field(driver, "spec");
        let unsafe_tokens = !spec.is_empty("tokenRequests") && !spec.has("serviceAccountTokenInSecrets");
        let requests_changed = old.is_none_or(|old| old["spec"]["tokenRequests"] != spec.value["tokenRequests"]);
        let message = (requests_changed && unsafe_tokens).then(|| {
            "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent possible \
             logging of tokens in volume attributes"
                .to_owned()
        });
        message.into_iter().collect()
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let mut errors = self.validate(new, ctx);
        let (spec, old_spec) = (JsonField::field(new, "spec"), JsonField::field(old, "spec"));
        if spec.get("attachRequired").value != old_spec.get("attachRequired").value {
            let path = spec.path.child("attachedRequired");
            errors.push(field::invalid(&path, spec.get("attachRequired").value, IMMUTABLE));
        }
        validate_immutable(&spec, &old_spec, "volumeLifecycleModes", &mut errors);
        errors
    }

    fn prepare_update(&self, new: &mut Value, old: &Value, _: &Context<'_>) {
        // Updates increment the generation, although the object is created without one.
        if self.bumps_generation(new, old) {
            meta::set_generation(new, meta::generation(old) + 1);
        }
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("AttachRequired", "boolean", field("storage.v1.CSIDriverSpec", "attachRequired"), |o, _| {
        cells::boolean(o, "spec.attachRequired", true)
    }),
    column("PodInfoOnMount", "boolean", field("storage.v1.CSIDriverSpec", "podInfoOnMount"), |o, _| {
        cells::boolean(o, "spec.podInfoOnMount", false)
    }),
    column("StorageCapacity", "boolean", field("storage.v1.CSIDriverSpec", "storageCapacity"), |o, _| {
        cells::boolean(o, "spec.storageCapacity", false)
    }),
    column("TokenRequests", "string", field("storage.v1.CSIDriverSpec", "tokenRequests"), |o, _| {
        token_requests(o).into()
    }),
    column("RequiresRepublish", "boolean", field("storage.v1.CSIDriverSpec", "requiresRepublish"), |o, _| {
        cells::boolean(o, "spec.requiresRepublish", false)
    }),
    column("Modes", "string", field("storage.v1.CSIDriverSpec", "volumeLifecycleModes"), |o, _| modes(o).into()),
    AGE,
];

fn token_requests(driver: &Value) -> String {
    match json::at(driver, "spec.tokenRequests").as_array() {
        Some(requests) => requests.iter().map(|r| json::str(r, "audience")).collect::<Vec<_>>().join(","),
        None => "<unset>".to_owned(),
    }
}

fn modes(driver: &Value) -> String {
    let modes: Vec<&str> = json::list(driver, "spec.volumeLifecycleModes").iter().filter_map(Value::as_str).collect();
    if modes.is_empty() { "<none>".to_owned() } else { modes.join(",") }
}

const MIN_UPDATE_PERIOD_SECONDS: i64 = 10;
const MIN_TOKEN_SECONDS: i64 = 600;

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    for (key, error_key) in [
        ("attachRequired", "attachedRequired"),
        ("podInfoOnMount", "podInfoOnMount"),
        ("storageCapacity", "storageCapacity"),
        ("seLinuxMount", "seLinuxMount"),
    ] {
        if !spec.has(key) {
            errors.push(field::required(&spec.path.child(error_key), ""));
        }
    }
    spec.one_of("fsGroupPolicy", &["File", "None", "ReadWriteOnceWithFSType"], errors);
    let mut audiences = HashSet::new();
    for request in spec.list("tokenRequests") {
        let audience = request.str("audience");
        if audiences.contains(&audience) {
            errors.push(field::duplicate(&request.path.child("audience"), audience));
            continue;
        }
        audiences.insert(audience);
        let Some(seconds) = request.opt_int("expirationSeconds") else { continue };
        if seconds < MIN_TOKEN_SECONDS {
            request.invalid("expirationSeconds", "may not specify a duration less than 10 minutes", errors);
        }
        if seconds > 1 << 32 {
            request.invalid("expirationSeconds", "may not specify a duration larger than 2^32 seconds", errors);
        }
    }
    let modes = spec.get("volumeLifecycleModes");
    for mode in modes.items().iter().filter(|m| !matches!(m.text(), "Persistent" | "Ephemeral")) {
        errors.push(field::not_supported(&modes.path, mode.text(), ["Persistent", "Ephemeral"]));
    }
    if spec.opt_int("nodeAllocatableUpdatePeriodSeconds").is_some_and(|n| n < MIN_UPDATE_PERIOD_SECONDS) {
        let detail = "must be greater than or equal to 10 seconds";
        spec.invalid("nodeAllocatableUpdatePeriodSeconds", detail, errors);
    }
    if spec.has("serviceAccountTokenInSecrets") && spec.is_empty("tokenRequests") {
        let detail = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
        spec.invalid("serviceAccountTokenInSecrets", detail, errors);
    }
}
