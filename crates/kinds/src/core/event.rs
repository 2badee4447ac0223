//! Event (v1).

use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::field::ErrorList;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::rules::NameRule;
use crate::table::{TableColumn, column, field, wide};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "Event", "events")
        .not_garbage_collected()
        .allow_any_finalizer()
        .name_rule(NameRule::PathSegment)
        .short_names(&["ev"])
        .create_on_update()
        .hooks(Event)
}

#[derive(Debug)]
struct Event;

impl Hooks for Event {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec![
            "involvedObject.kind",
            "involvedObject.namespace",
            "involvedObject.name",
            "involvedObject.uid",
            "involvedObject.apiVersion",
            "involvedObject.resourceVersion",
            "involvedObject.fieldPath",
            "reason",
            "reportingComponent",
            "source",
            "type",
        ]
    }

    fn selectable_field(&self, event: &Value, name: &str) -> String {
        match name {
            "source" => match json::str(event, "source.component") {
                "" => json::str(event, "reportingComponent").to_owned(),
                component => component.to_owned(),
            },
            name => json::str(event, name).to_owned(),
        }
    }

    fn validate(&self, event: &Value, _: &Context<'_>) -> ErrorList {
        super::event_validate::validate_legacy(event)
    }
}

/// The columns of `kubectl get`.
pub(crate) static TABLE: &[TableColumn] = &[
    column("Last Seen", "string", field("core.v1.Event", "lastTimestamp"), |o, now| last_seen(o, now).into()),
    column("Type", "string", field("core.v1.Event", "type"), |o, _| cells::text(o, "type")),
    column("Reason", "string", field("core.v1.Event", "reason"), |o, _| cells::text(o, "reason")),
    column("Object", "string", field("core.v1.Event", "involvedObject"), |o, _| object(o, "involvedObject").into()),
    wide("Subobject", "string", field("core.v1.ObjectReference", "fieldPath"), |o, _| {
        cells::text(o, "involvedObject.fieldPath")
    }),
    wide("Source", "string", field("core.v1.Event", "source"), |o, _| source(o, "source").into()),
    column("Message", "string", field("core.v1.Event", "message"), |o, _| json::str(o, "message").trim().into()),
    wide("First Seen", "string", field("core.v1.Event", "firstTimestamp"), |o, now| {
        first_seen(o, now, "firstTimestamp").into()
    }),
    wide("Count", "string", field("core.v1.Event", "count"), |o, _| count(o, "count").into()),
    wide("Name", "string", field("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta", "name"), |o, _| {
        cells::text(o, "metadata.name")
    })
    .with_format("name"),
];

/// When an event was first seen; `legacy_field` is the field that old recorders fill.
pub(crate) fn first_seen(event: &Value, now: Timestamp, legacy_field: &str) -> String {
    match json::at(event, legacy_field) {
        Value::Null => cells::since(json::at(event, "eventTime"), now),
        time => cells::since(time, now),
    }
}

fn last_seen(event: &Value, now: Timestamp) -> String {
    match (json::at(event, "series.lastObservedTime"), json::at(event, "lastTimestamp")) {
        (Value::Null, _) if !json::at(event, "series").is_null() => "<unknown>".to_owned(),
        (Value::Null, Value::Null) => first_seen(event, now, "firstTimestamp"),
        (Value::Null, time) | (time, _) => cells::since(time, now),
    }
}

/// How often an event happened.
pub(crate) fn count(event: &Value, legacy_field: &str) -> i64 {
    match json::at(event, "series.count").as_i64() {
        Some(count) => count,
        None => json::int(event, legacy_field).max(1),
    }
}

/// The object that an event is about, as `pod/web`.
pub(crate) fn object(event: &Value, field: &str) -> String {
    let (kind, name) =
        (json::str(event, &format!("{field}.kind")).to_lowercase(), json::str(event, &format!("{field}.name")));
    if name.is_empty() { kind } else { format!("{kind}/{name}") }
}

/// The component that reported an event.
pub(crate) fn source(event: &Value, legacy_field: &str) -> String {
    let first_non_empty = |a: &str, b: &str| {
        let a = json::str(event, a);
        if a.is_empty() { json::str(event, b).to_owned() } else { a.to_owned() }
    };
    let component = first_non_empty(
        &format!("{legacy_field}.component"),
        if legacy_field == "source" { "reportingComponent" } else { "reportingController" },
    );
    match first_non_empty(&format!("{legacy_field}.host"), "reportingInstance") {
        instance if instance.is_empty() => component,
        instance => format!("{component}, {instance}"),
    }
}
