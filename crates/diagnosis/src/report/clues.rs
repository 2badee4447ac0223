//! Weighs what connects a changed field to a fault, other than the order of events.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::model::difference::Field;
use crate::model::text::{between, words};
use crate::model::{Finding, Place, Reason, Subject};
use crate::report::changes::Edit;
use crate::report::examination::Examination;

/// The points for a new value that the cluster or the application quotes, and for a field that they or the rule name.
const QUOTED: i32 = 4;
pub(super) const NAMED: i32 = 2;
/// The points for a field that cannot affect the failing container.
const UNRELATED: i32 = -3;

/// Fields that decide when and where a Pod starts, but not what a running one does.
const STARTUP_FIELDS: [&str; 13] = [
    "affinity",
    "imagePullPolicy",
    "imagePullSecrets",
    "livenessProbe",
    "minReadySeconds",
    "nodeSelector",
    "readinessProbe",
    "requests",
    "revisionHistoryLimit",
    "startupProbe",
    "strategy",
    "tolerations",
    "topologySpreadConstraints",
];
const PROBE_TIMINGS: [&str; 5] =
    ["failureThreshold", "initialDelaySeconds", "periodSeconds", "successThreshold", "timeoutSeconds"];
/// Words of most paths.
const COMMON_WORDS: [&str; 9] =
    ["container", "containers", "data", "metadata", "name", "ref", "spec", "template", "value"];

pub(super) struct Clues<'f> {
    fault: &'f Finding,
    /// The words of the fault's quotes and of the errors around it, without the names of workloads and Services.
    words: BTreeSet<String>,
    names: BTreeSet<String>,
}

impl<'f> Clues<'f> {
    pub(super) fn new(fault: &'f Finding, neighborhood: &[&Examination<'_>]) -> Self {
        let errors = neighborhood.iter().flat_map(|examination| examination.error_lines());
        let words = fault.quotes.iter().map(String::as_str).chain(errors).flat_map(words).map(str::to_lowercase);
        let services = neighborhood.iter().flat_map(|it| &it.uses).filter_map(|used| used.service);
        let objects = neighborhood.iter().map(|it| it.workload).chain(services);
        let names = BTreeSet::from_iter(objects.flat_map(|object| self::words(object.name())).map(str::to_owned));
        Self { fault, words: words.filter(|word| word.len() > 1 && !names.contains(word)).collect(), names }
    }

    /// Without a field, the whole object was created or deleted.
    pub(super) fn weigh(&self, edit: &Edit<'_>, field: Option<&Field>) -> i32 {
        let Some(field) = field else {
            let is_named = edit.after.is_none() || self.fault.objects().any(|it| *it == edit.object);
            return if is_named || self.fault.mentions(&[&edit.object.name]) { NAMED } else { 0 };
        };
        let keys = Vec::from_iter(field.path.split('.').filter_map(|segment| segment.split('[').next()));
        // A container's own name is in every message about it, and rarely matters.
        let container = between(&field.path, "ontainers[", "]");
        if container.is_some_and(|name| field.path.ends_with(&format!("ontainers[{name}].name"))) {
            return UNRELATED;
        }
        let value = self.weigh_value(field);
        let name = if self.is_suspected(edit, field) { NAMED } else { self.weigh_keys(&keys) };
        let is_elsewhere =
            container.zip(self.fault.container.as_deref()).is_some_and(|(changed, failing)| changed != failing);
        let is_unrelated = is_elsewhere || self.is_inert(field, &keys, name > 0 || value >= QUOTED);
        // The API server keeps it equal to serviceAccountName.
        let is_alias = keys.last() == Some(&"serviceAccount");
        value + name + if is_unrelated { UNRELATED } else { -i32::from(is_alias) }
    }

    /// Whether it is a new label, annotation or key of configuration, which has no effect unless something reads it.
    pub(super) fn is_unread(&self, edit: &Edit<'_>, field: &Field) -> bool {
        let path = field.path.trim_start_matches("spec.template.");
        // Labels and annotations that other programs act on have a domain as their prefix.
        let is_note = path.starts_with("metadata.") && !format!("{path}{}", field.after).contains('/');
        let is_key = matches!(edit.object.kind.as_str(), "ConfigMap" | "Secret") && path.starts_with("data.");
        field.before.is_null()
            && (is_note && !self.is_suspected(edit, field) || is_key && self.weigh(edit, Some(field)) < NAMED)
    }

    fn weigh_value(&self, field: &Field) -> i32 {
        let [before, after] = [&field.before, &field.after].map(value_words);
        let has_new = after.difference(&before).any(|word| self.words.contains(word));
        let has_old = before.difference(&after).any(|word| self.words.contains(word));
        let is_replaced = !field.before.is_null() && !field.after.is_null();
        if is_replaced && has_new {
            QUOTED + i32::from(has_old)
        } else if is_replaced && before.difference(&after).any(|word| self.names.contains(word)) {
            // It no longer names its neighbor.
            QUOTED - 1
        } else {
            NAMED * i32::from(has_new || has_old)
        }
    }

    fn weigh_keys(&self, keys: &[&str]) -> i32 {
        let is_quoted = |word: &String| !COMMON_WORDS.contains(&word.as_str()) && self.words.contains(word);
        let parts = BTreeSet::from_iter(keys.iter().flat_map(|key| split_camel_case(key)).filter(is_quoted));
        let is_whole = keys.last().is_some_and(|key| is_quoted(&key.to_lowercase()));
        if is_whole || parts.len() > 1 { NAMED } else { i32::from(!parts.is_empty()) }
    }

    /// Whether the rule suspects the field, or cites it in this object or in a Pod.
    fn is_suspected(&self, edit: &Edit<'_>, field: &Field) -> bool {
        // A Service that is cited later only leads to the fault.
        let is_relevant = |object: &Subject| {
            object.kind == "Pod"
                || *object == edit.object && (object.kind != "Service" || self.fault.object() == Some(object))
        };
        let cited = self.fault.citations.iter().filter_map(|it| match (&it.place, &it.object) {
            (Place::Field(path), Some(object)) if is_relevant(object) => path.split("[*]").next(),
            _ => None,
        });
        let own = field.path.trim_start_matches("spec.template.");
        let mut paths = cited.filter(|path| *path != "spec").chain(self.fault.fields.iter().map(String::as_str));
        paths.any(|path| own.contains(path) || path.starts_with(own))
    }

    /// Whether the field only affects how a Pod starts, and nothing says that this is what fails.
    fn is_inert(&self, field: &Field, keys: &[&str], is_named: bool) -> bool {
        let is_about_start = self.fault.reason != Reason::ErrorInLog
            && self.fault.citations.iter().any(|citation| match &citation.place {
                Place::Field(path) => path.starts_with("status"),
                Place::Condition(_) | Place::Event(_) => true,
                _ => false,
            });

        match keys.last() {
            Some(key) if PROBE_TIMINGS.contains(key) => !self.fault.fields.iter().any(|it| it == key),
            Some(&"replicas") => field.after.as_i64() > Some(0) && !is_about_start,
            _ => keys.iter().any(|key| STARTUP_FIELDS.contains(key)) && !(is_about_start && is_named),
        }
    }
}

fn value_words(value: &Value) -> BTreeSet<String> {
    match value {
        Value::Null => BTreeSet::new(),
        Value::String(text) => words(text).map(str::to_lowercase).collect(),
        Value::Array(items) => items.iter().flat_map(value_words).collect(),
        Value::Object(fields) => fields.values().flat_map(value_words).collect(),
        other => BTreeSet::from([other.to_string()]),
    }
}

/// `readinessProbe` has the words `readiness` and `probe`.
fn split_camel_case(key: &str) -> Vec<String> {
    let is_camel_case = key.contains(char::is_lowercase);
    let starts_word = |c: char| (is_camel_case && c.is_uppercase()).then_some(' ');
    let spaced = key.chars().flat_map(|c| starts_word(c).into_iter().chain([c.to_ascii_lowercase()]));
    words(&String::from_iter(spaced)).map(str::to_owned).collect()
}
