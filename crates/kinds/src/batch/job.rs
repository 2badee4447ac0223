//! Job (v1 of batch).

use super::{update, validate};
use crate::check::JsonField;
use crate::workload;
use jiff::Timestamp;
use serde_json::{Map, Value};
use trireme_machinery::conditions;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::labels::Selector;
use trireme_machinery::meta;
use trireme_machinery::names;
use trireme_machinery::path::Path;
use trireme_machinery::tree;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, containers, field, images, literal, wide};
use crate::{cells, json};

const ORPHAN_WARNING: &str = "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to \
                         remove them or set propagationPolicy=Orphan to suppress this warning";

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("batch", "v1", "Job", "jobs")
        .category("all")
        .tracks_generation()
        .status(Strategy::with_validation(super::status::validate))
        .orphans_by_default()
        .propagation_warning(ORPHAN_WARNING)
        .hooks(Job)
}

#[derive(Debug)]
struct Job;

impl Hooks for Job {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec!["status.successful"]
    }

    fn selectable_field_paths(&self) -> Vec<&str> {
        vec!["status.succeeded"]
    }

    fn selectable_field(&self, job: &Value, _: &str) -> String {
        json::int(job, "status.succeeded").to_string()
    }

    fn prepare_create(&self, job: &mut Value, _: &Context<'_>) {
        if json::at(job, "spec.manualSelector") != &Value::Bool(true) {
            generate_selector(job);
        }
    }

    fn settle_stored(&self, job: &mut Value) {
        // A Job without labels gets its Pod template's labels when it is read back.
        let labels = json::at(job, "spec.template.metadata.labels").clone();
        if json::at(job, "metadata.labels").as_object().is_none_or(Map::is_empty) && !labels.is_null() {
            job["metadata"]["labels"] = labels;
        }
    }

    fn warnings(&self, job: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        super::warnings::for_job_spec(job, old, &JsonField::field(job, "spec"))
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate_generated_selector(obj, &mut errors);
        let spec = JsonField::field(obj, "spec");
        validate_spec_and_selector(&spec, &mut errors);
        validate_indexed_hostname(obj, &spec, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate_spec_and_selector(&JsonField::field(new, "spec"), &mut errors);
        update::validate(new, old, &mut errors);
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Status", "string", literal("Status of the job."), |o, _| status(o).into()),
    column("Completions", "string", field("batch.v1.JobStatus", "succeeded"), |o, _| completions(o).into()),
    column("Duration", "string", literal("Time required to complete the job."), |o, now| duration(o, now).into()),
    AGE,
    containers(|o, _| cells::container_names(o, "spec.template.spec.containers")),
    images(|o, _| cells::images(o, "spec.template.spec.containers")),
    wide("Selector", "string", field("batch.v1.JobSpec", "selector"), |o, _| cells::selector(o, "spec.selector")),
];

fn status(job: &Value) -> &'static str {
    if conditions::is_true(job, "Complete") {
        "Complete"
    } else if conditions::is_true(job, "Failed") {
        "Failed"
    } else if meta::is_deleting(job) {
        "Terminating"
    } else {
        let interim = ["Suspended", "FailureTarget", "SuccessCriteriaMet"];
        interim.into_iter().find(|c| conditions::is_true(job, c)).unwrap_or("Running")
    }
}

fn completions(job: &Value) -> String {
    let (succeeded, parallelism) = (json::int(job, "status.succeeded"), json::int(job, "spec.parallelism"));
    match json::at(job, "spec.completions").as_i64() {
        Some(desired) => format!("{succeeded}/{desired}"),
        None if parallelism > 1 => format!("{succeeded}/1 of {parallelism}"),
        None => format!("{succeeded}/1"),
    }
}

fn duration(job: &Value, now: Timestamp) -> String {
    let time = |path: &str| json::str(job, path).parse::<Timestamp>().ok();
    match (time("status.startTime"), time("status.completionTime")) {
        (None, _) => String::new(),
        (Some(start), end) => cells::human_duration(end.unwrap_or(now).as_second() - start.as_second()),
    }
}

/// Generates the labels of a Job's Pods and the selector that matches them by the Job's uid.
fn generate_selector(job: &mut Value) {
    let (name, uid) = (meta::name(job).to_owned(), meta::uid(job).to_owned());
    let labels = tree::ensure_map(job, &["spec", "template", "metadata", "labels"]);
    for (key, value) in
        [("job-name", &name), ("batch.kubernetes.io/job-name", &name), ("controller-uid", &uid), (CONTROLLER_UID, &uid)]
    {
        labels.entry(key).or_insert_with(|| value.as_str().into());
    }
    tree::ensure_map(job, &["spec", "selector", "matchLabels"]).entry(CONTROLLER_UID).or_insert_with(|| uid.into());
}

const CONTROLLER_UID: &str = "batch.kubernetes.io/controller-uid";

fn validate_generated_selector(job: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(job, "spec");
    if spec.is_true("manualSelector") || !spec.has("selector") {
        return;
    }
    let (name, uid) = (meta::name(job), meta::uid(job));
    if uid.is_empty() {
        errors.push(field::required(&Path::new("metadata").child("uid"), ""));
    }
    let metadata = spec.get("template").get("metadata");
    let expected =
        [("controller-uid", uid), ("job-name", name), (CONTROLLER_UID, uid), ("batch.kubernetes.io/job-name", name)];
    for (key, value) in expected {
        let found = metadata.get("labels").str(key);
        let at = metadata.path.child("labels").key(key);
        if !metadata.get("labels").has(key) {
            errors.push(field::required(&at, format!("must be '{value}'")));
        } else if found != value {
            errors.push(field::invalid(&at, metadata.get("labels").value, format!("must be '{value}'")));
        }
    }
    let expected: serde_json::Map<String, Value> =
        expected.into_iter().map(|(k, v)| (k.to_owned(), v.into())).collect();
    let selector = spec.get("selector");
    if Selector::from_label_selector(selector.value).is_ok_and(|s| !s.matches(&expected)) {
        errors.push(field::invalid(&selector.path, selector.value, "`selector` not auto-generated"));
    }
}

fn validate_spec_and_selector(spec: &JsonField<'_>, errors: &mut ErrorList) {
    validate::spec(spec, errors);
    if spec.has("selector") {
        spec.validate_selector("selector", errors);
    } else {
        errors.push(field::required(&spec.path.child("selector"), ""));
    }
    workload::validate_template_labels(spec, true, None, errors);
}

/// The Pods of an indexed Job are named after their index.
fn validate_indexed_hostname(job: &Value, spec: &JsonField<'_>, errors: &mut ErrorList) {
    let completions = spec.int("completions");
    if spec.str("completionMode") == "Indexed" && completions > 0 {
        let host = format!("{}-{}", meta::name(job), completions - 1);
        if !names::is_dns1123_label(&host).is_empty() {
            let detail = format!("will not able to create pod with invalid DNS label: {host}");
            errors.push(field::invalid(&Path::new("metadata").child("name"), meta::name(job), detail));
        }
    }
}
