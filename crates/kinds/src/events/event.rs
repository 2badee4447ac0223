//! Event (v1 of events.k8s.io): the Event of the core group with other names for its fields.

use jiff::Timestamp;
use serde_json::{Map, Value, json};
use trireme_machinery::field::ErrorList;

use crate::core::{event, event_validate};
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::table::TableColumn;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("events.k8s.io", "v1", "Event", "events")
        .not_garbage_collected()
        .short_names(&["ev"])
        .storage_version("v1")
        .create_on_update()
        .hooks(Event)
}

#[derive(Debug)]
struct Event;

impl Hooks for Event {
    fn table(&self) -> &'static [TableColumn] {
        event::TABLE
    }

    fn cells(&self, obj: &Value, now: Timestamp) -> Vec<Value> {
        let event = self.upgrade(obj.clone());
        event::TABLE.iter().map(|column| column.cell(&event, now)).collect()
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec![
            "reason",
            "regarding.kind",
            "regarding.namespace",
            "regarding.name",
            "regarding.uid",
            "regarding.apiVersion",
            "regarding.resourceVersion",
            "regarding.fieldPath",
            "reportingController",
            "type",
        ]
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        event_validate::validate_events_v1(&self.upgrade(obj.clone()))
    }

    fn validate_update(&self, new: &Value, old: &Value, _: &Context<'_>) -> ErrorList {
        event_validate::validate_events_v1_update(&self.upgrade(new.clone()), &self.upgrade(old.clone()))
    }

    fn upgrade(&self, obj: Value) -> Value {
        let Value::Object(mut event) = obj else { return obj };
        event.insert("apiVersion".to_owned(), "v1".into());
        for (core_name, v1_name) in FIELDS {
            rename(&mut event, v1_name, core_name);
        }
        for (key, empty) in [
            ("involvedObject", json!({})),
            ("source", json!({})),
            ("firstTimestamp", Value::Null),
            ("lastTimestamp", Value::Null),
            ("eventTime", Value::Null),
            ("reportingComponent", json!("")),
            ("reportingInstance", json!("")),
        ] {
            event.entry(key).or_insert(empty);
        }
        Value::Object(event)
    }

    fn downgrade(&self, obj: Value) -> Value {
        let Value::Object(mut event) = obj else { return obj };
        event.insert("apiVersion".to_owned(), "events.k8s.io/v1".into());
        for key in ["reportingComponent", "reportingInstance", "message", "action", "reason", "type"] {
            if event.get(key).is_some_and(|v| v == "") {
                event.remove(key);
            }
        }
        for (core_name, v1_name) in FIELDS {
            rename(&mut event, core_name, v1_name);
        }
        for (key, empty) in [
            ("regarding", json!({})),
            ("deprecatedSource", json!({})),
            ("deprecatedFirstTimestamp", Value::Null),
            ("deprecatedLastTimestamp", Value::Null),
            ("eventTime", Value::Null),
        ] {
            event.entry(key).or_insert(empty);
        }
        Value::Object(event)
    }
}

/// Field names in the core group and in this one.
const FIELDS: &[(&str, &str)] = &[
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
    ("reportingComponent", "reportingController"),
];

fn rename(event: &mut Map<String, Value>, from: &str, to: &str) {
    if let Some(value) = event.remove(from) {
        event.insert(to.to_owned(), value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Registry;

    /// The fields of upstream's `AddFieldLabelConversionsForEvent`, read from a stored event.
    #[test]
    fn events_are_selected_by_their_own_fields() {
        let stored = json!({
            "involvedObject": {"kind": "Pod", "name": "p"}, "reportingComponent": "kubelet", "reason": "Started",
        });
        let kind = Registry::builtin().by_kind("events.k8s.io", "v1", "Event").unwrap();
        let fields = kind.selectable_fields(&kind.hooks.downgrade(stored));
        for (name, value) in [("regarding.name", "p"), ("reportingController", "kubelet"), ("reason", "Started")] {
            assert!(fields.contains(&(name.to_owned(), value.to_owned())), "{name}: {fields:?}");
        }
        assert!(fields.iter().all(|(name, _)| !name.starts_with("involvedObject")), "{fields:?}");
    }
}
