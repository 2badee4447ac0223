//! CronJob (v1 of batch).

use super::{schedule, validate};
use crate::check::JsonField;
use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta;
use trireme_machinery::path::Path;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, containers, field, images, wide};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("batch", "v1", "CronJob", "cronjobs")
        .short_names(&["cj"])
        .category("all")
        .tracks_generation()
        .status(Strategy::metadata_validation_only())
        .hooks(CronJob)
}

#[derive(Debug)]
struct CronJob;

impl Hooks for CronJob {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn warnings(&self, job: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let spec = JsonField::field(job, "spec");
        let mut warnings = super::warnings::for_job_spec(job, old, &spec.get("jobTemplate").get("spec"));
        if spec.str("schedule").contains("TZ") {
            let warning = "cannot use TZ or CRON_TZ in spec.spec.schedule, use timeZone instead, see \
                           https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details";
            warnings.push(warning.to_owned());
        }
        warnings
    }

    fn validate(&self, job: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate_all(job, None, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate_all(new, Some(old), &mut errors);
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Schedule", "string", field("batch.v1.CronJobSpec", "schedule"), |o, _| cells::text(o, "spec.schedule")),
    column("Timezone", "string", field("batch.v1.CronJobSpec", "timeZone"), |o, _| {
        cells::text_or(o, "spec.timeZone", "<none>")
    }),
    column("Suspend", "boolean", field("batch.v1.CronJobSpec", "suspend"), |o, _| suspended(o)),
    column("Active", "integer", field("batch.v1.CronJobStatus", "active"), |o, _| cells::count(o, "status.active")),
    column("Last Schedule", "string", field("batch.v1.CronJobStatus", "lastScheduleTime"), last_schedule),
    AGE,
    containers(|o, _| cells::container_names(o, "spec.jobTemplate.spec.template.spec.containers")),
    images(|o, _| cells::images(o, "spec.jobTemplate.spec.template.spec.containers")),
    wide("Selector", "string", field("batch.v1.JobSpec", "selector"), |o, _| {
        cells::selector(o, "spec.jobTemplate.spec.selector")
    }),
];

fn suspended(job: &Value) -> Value {
    match json::at(job, "spec.suspend").as_bool() {
        Some(true) => "True".into(),
        Some(false) => "False".into(),
        None => "<unset>".into(),
    }
}

fn last_schedule(job: &Value, now: Timestamp) -> Value {
    match json::at(job, "status.lastScheduleTime") {
        Value::Null => "<none>".into(),
        time => cells::since(time, now).into(),
    }
}

/// A Job's name is the CronJob's name plus a numeric suffix.
const MAX_NAME_LEN: usize = 52;

fn validate_all(job: &Value, old: Option<&Value>, errors: &mut ErrorList) {
    let name = meta::name(job);
    if old.is_none() && name.len() > MAX_NAME_LEN {
        let detail = format!("must be no more than {MAX_NAME_LEN} characters");
        errors.push(field::invalid(&Path::new("metadata").child("name"), name, detail));
    }
    let spec = JsonField::field(job, "spec");
    if spec.required("schedule", errors) {
        schedule::validate(&spec, old.is_some_and(|old| json::str(old, "spec.schedule").contains("TZ")), errors);
    }
    if let Some(zone) = spec.get_opt("timeZone")
        && old.is_none_or(|old| old["spec"]["timeZone"] != *zone.value)
    {
        schedule::validate_time_zone(&zone, errors);
    }
    spec.validate_nonnegative("startingDeadlineSeconds", errors);
    spec.required_one_of("concurrencyPolicy", &["Allow", "Forbid", "Replace"], errors);
    spec.validate_nonnegative("successfulJobsHistoryLimit", errors);
    spec.validate_nonnegative("failedJobsHistoryLimit", errors);
    let template = spec.get("jobTemplate").get("spec");
    validate::spec(&template, errors);
    if template.has("selector") {
        template.invalid("selector", "`selector` will be auto-generated", errors);
    }
    if template.is_true("manualSelector") {
        errors.push(field::not_supported(&template.path.child("manualSelector"), &true, ["nil", "false"]));
    }
}
