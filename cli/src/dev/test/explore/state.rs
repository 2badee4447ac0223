//! The state in which a run ends, without what differs between any two runs. No I/O.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use regex::Regex;
use serde_json::Value;
use trireme_machinery::{infallible, meta, tree};
use trireme_testing::fault::LEADER_ANNOTATION;

use super::names::Names;

/// The fields that record how an object came to be, or that the cluster chooses freely.
const IGNORED_FIELDS: [&str; 10] = [
    "managedFields",
    "resourceVersion",
    "generation",
    "observedGeneration",
    "nodeName",
    "nodePort",
    "healthCheckNodePort",
    "containerID",
    "deployment.kubernetes.io/revision",
    "endpoints.kubernetes.io/last-change-trigger-time",
];
/// The kinds that record history, or that follow from the choice of an address.
const IGNORED_KINDS: [&str; 4] = ["Event", "Lease", "IPAddress", "ControllerRevision"];
/// Parts of the messages of an injected error and of a conflict. An operator may keep a record of those in its status.
const PASSING_ERRORS: [&str; 2] = ["injected by the Fault", "the object has been modified"];
/// The characters that are shown of a value, and how many of them come before the first that differs.
const SHOWN: usize = 80;
const CONTEXT: usize = 20;

/// UIDs, times, IPv4 addresses and the names of token volumes.
static VOLATILE: LazyLock<Regex> = LazyLock::new(|| {
    let uid = "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}";
    infallible::regex(&format!(
        r"{uid}|\d{{4}}-\d\d-\d\dT[\d:.]+(Z|[-+][\d:]+)?|\b\d+\.\d+\.\d+\.\d+\b|kube-api-access-\w{{5}}"
    ))
});

/// The objects by kind and name. Those with random names share an entry if nothing else tells them apart.
#[derive(Default)]
pub(super) struct State {
    groups: BTreeMap<String, Group>,
    aliases: Aliases,
}

#[derive(Default)]
struct Group {
    objects: Vec<Value>,
    /// Computed only for a group that differs. A run leaves most of a cluster alone, such as its roles and definitions.
    fields: OnceCell<Fields>,
}

/// The sorted values of each field.
type Fields = BTreeMap<String, Vec<String>>;

/// The pattern that stands for each random name.
#[derive(Default)]
struct Aliases(BTreeMap<String, String>);

/// Where two states differ.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// The key of a group of objects, such as `ConfigMap default/web`.
    object: String,
    /// A path such as `status.conditions[Ready].reason`, or `None` for the objects as a whole.
    field: Option<String>,
}

struct Difference {
    place: Place,
    /// For the user. It never has the value of a Secret.
    description: String,
}

impl Place {
    fn whole(object: &str) -> Self {
        Self { object: object.to_owned(), field: None }
    }

    fn is_in_status(&self) -> bool {
        self.field.as_ref().is_some_and(|field| field.starts_with("status."))
    }

    /// The list that the field is in, or else its map. A field at the top is in the object itself.
    fn parent(&self) -> Self {
        let field = self.field.as_ref().and_then(|field| {
            let end = field.rfind('[').or(field.rfind('.'))?;
            Some(field[..end].to_owned())
        });
        Self { object: self.object.clone(), field }
    }
}

impl State {
    pub(super) fn of(objects: &[Value]) -> Self {
        Self::new(objects, &Names::default())
    }

    /// Groups a cluster's objects under keys that are the same in every run. `names` knows which names are random.
    fn new(objects: &[Value], names: &Names) -> Self {
        // Each random name gets an alias, such as `web-*`, which replaces it wherever it appears.
        let mut aliases = Aliases::default();
        for object in objects.iter().filter(|object| !IGNORED_KINDS.contains(&meta::kind(object))) {
            if let Some(alias) = names.alias(object) {
                aliases.0.insert(meta::name(object).to_owned(), alias);
            }
        }

        // Objects with the same alias are told apart by their owner and their stable labels, or else share a group.
        let mut groups = BTreeMap::<String, Group>::new();
        for object in objects.iter().filter(|object| is_compared(object)) {
            let namespace = aliases.normalize(meta::namespace(object));
            let name = aliases.normalize(meta::name(object));
            let traits = aliases.normalize(&names.traits(object));

            let path = format!("{namespace}/{name}");
            let key = format!("{} {}{traits}", meta::kind(object), path.trim_start_matches('/'));
            groups.entry(key).or_default().objects.push(without_identity(object));
        }
        Self { groups, aliases }
    }

    fn fields<'a>(&self, group: &'a Group) -> &'a Fields {
        group.fields.get_or_init(|| {
            let mut fields = Fields::new();
            for object in &group.objects {
                flatten("", object, &mut |path, value| {
                    fields.entry(self.aliases.normalize(path)).or_default().push(self.aliases.normalize(value));
                });
            }
            fields.values_mut().for_each(|values| values.sort());
            fields
        })
    }

    /// Whether this state has a value for the place's field.
    fn has(&self, place: &Place) -> bool {
        let (Some(group), Some(field)) = (self.groups.get(&place.object), &place.field) else { return false };
        self.fields(group).contains_key(field)
    }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        compare(self, other).is_empty()
    }
}

impl Aliases {
    /// Replaces the random names and the [`VOLATILE`] parts of a text.
    fn normalize(&self, text: &str) -> String {
        // A name with a dot is more than one word, and is recognized only as a whole text.
        let aliased = match self.0.get(text) {
            Some(alias) => alias.clone(),
            None => text.split_inclusive(is_separator).map(|word| self.alias_word(word)).collect(),
        };
        VOLATILE.replace_all(&aliased, "*").into_owned()
    }

    /// Replaces a word if it is a random name, and keeps the separator that it ends with.
    fn alias_word(&self, word: &str) -> String {
        let name = word.trim_end_matches(is_separator);
        match self.0.get(name) {
            Some(alias) => format!("{alias}{}", &word[name.len()..]),
            None => word.to_owned(),
        }
    }
}

fn is_separator(c: char) -> bool {
    !c.is_ascii_alphanumeric() && c != '-'
}

/// A copy without the metadata in which two forks differ even if neither has changed the object.
fn without_identity(object: &Value) -> Value {
    let mut copy = object.clone();
    for field in ["uid", "creationTimestamp", "resourceVersion", "managedFields"] {
        tree::remove(&mut copy, &["metadata", field]);
    }
    copy
}

/// Whether an object belongs to the state that a run has reached, and not only to the history of how it got there.
fn is_compared(object: &Value) -> bool {
    let is_history = match meta::kind(object) {
        "ReplicaSet" => object["spec"]["replicas"] == 0 && meta::controller(object).is_some(),
        // A controller creates its own when it first writes.
        "ServiceAccount" => meta::namespace(object) == "kube-system" && meta::labels(object).is_none(),
        kind => IGNORED_KINDS.contains(&kind),
    };
    !is_history && meta::annotation(object, LEADER_ANNOTATION).is_none()
}

/// Calls `visit` with the path and the text of each value below `path` that two runs should agree on.
///
/// A path has no list indexes, because the order of most of an operator's lists means nothing.
fn flatten(path: &str, value: &Value, visit: &mut impl FnMut(&str, &str)) {
    // An operator may note the injected error in its status, in a field or as an item of a list. That is no bug.
    let is_list_item = path.ends_with(']');
    if path.starts_with("status.") && (quotes_error(value) || is_list_item && quotes_error(&value["message"])) {
        return;
    }

    match value {
        Value::Object(fields) => {
            for (name, value) in fields.iter().filter(|(name, _)| !IGNORED_FIELDS.contains(&name.as_str())) {
                flatten(format!("{path}.{name}").trim_start_matches('.'), value, visit);
            }
        }
        Value::Array(items) => {
            for (at, item) in items.iter().enumerate() {
                // Some operators append to their conditions, so only the last of each type counts.
                if path == "status.conditions" && items[at + 1..].iter().any(|later| later["type"] == item["type"]) {
                    continue;
                }

                // Conditions are told apart by their type, and containers by their name. Other items share one path.
                let key = item["type"].as_str().or(item["name"].as_str()).unwrap_or_default();
                flatten(&format!("{path}[{key}]"), item, visit);
            }
        }
        Value::String(text) => visit(path, text),
        other => visit(path, &other.to_string()),
    }
}

/// Whether a value is a text that quotes one of the [`PASSING_ERRORS`].
fn quotes_error(value: &Value) -> bool {
    value.as_str().is_some_and(|text| PASSING_ERRORS.iter().any(|error| text.contains(error)))
}

/// The state of a run without a fault, and what differs between two such runs.
pub(super) struct Expected {
    names: Names,
    state: State,
    /// The places that have differed without a fault.
    unstable: BTreeSet<Place>,
    /// The maps and lists whose keys are random.
    random_keys: BTreeSet<Place>,
    /// The objects whose status has had different sets of fields.
    partial_statuses: BTreeSet<String>,
    /// Whether the operator goes on writing after `--recovery` without a fault.
    pub(super) keeps_writing: bool,
}

impl Expected {
    pub(super) fn new(first: &[Value], second: &[Value]) -> Self {
        let names = Names::learn(first, second);
        let state = State::new(first, &names);
        let mut expected = Self {
            names,
            state,
            unstable: BTreeSet::new(),
            random_keys: BTreeSet::new(),
            partial_statuses: BTreeSet::new(),
            keeps_writing: false,
        };
        expected.learn(second);
        expected
    }

    /// Compares the final objects of a further run without a fault, and ignores from now on whatever differs.
    pub(super) fn learn(&mut self, objects: &[Value]) {
        let other = State::new(objects, &self.names);

        for Difference { place, .. } in compare(&self.state, &other) {
            // A status field that only one of the runs has may mean that the operator had not finished that status.
            if place.is_in_status() && self.state.has(&place) != other.has(&place) {
                self.partial_statuses.insert(place.object.clone());
            }

            // A field that the first run lacks may have a random key, so later runs may have yet others beside it.
            if place.field.is_some() && !self.state.has(&place) {
                self.random_keys.insert(place.parent());
            }

            self.unstable.insert(place);
        }
    }

    /// The objects that are ignored as a whole, because their number varies without a fault.
    pub(super) fn unstable_objects(&self) -> Vec<&str> {
        self.unstable.iter().filter(|place| place.field.is_none()).map(|place| place.object.as_str()).collect()
    }

    /// The objects whose whole status is ignored. If an operator keeps reconciling and still leaves fields out in some
    /// runs, the status only shows how far it had come, and no number of runs would show all of its variants.
    pub(super) fn unfinished_statuses(&self) -> impl Iterator<Item = &str> {
        let ignored = if self.keeps_writing { Some(&self.partial_statuses) } else { None };
        ignored.into_iter().flatten().map(String::as_str)
    }

    /// Describes how a run's objects differ from the expected ones, most telling first.
    pub(super) fn differences(&self, objects: &[Value]) -> Vec<String> {
        let mut differences = compare(&self.state, &State::new(objects, &self.names));
        differences.retain(|difference| !self.is_ignored(&difference.place));

        // Whole objects come before fields, and Endpoints and EndpointSlices, which only mirror Pods, come last.
        differences
            .sort_by_key(|Difference { place, .. }| (place.object.starts_with("Endpoint"), place.field.is_some()));
        differences.into_iter().map(|difference| difference.description).collect()
    }

    /// Whether the runs without a fault have shown that a difference at this place is not the fault's doing.
    fn is_ignored(&self, place: &Place) -> bool {
        // This very field, or the number of these objects, has differed between them.
        if self.unstable.contains(place) || self.unstable.contains(&Place::whole(&place.object)) {
            return true;
        }

        // The field is a new entry in a map or a list that has had other keys in each run.
        if place.field.is_some() && !self.state.has(place) && self.random_keys.contains(&place.parent()) {
            return true;
        }

        // The operator never finishes this object's status.
        place.is_in_status() && self.unfinished_statuses().any(|object| object == place.object)
    }
}

/// Finds each group of objects and each field in which two states differ.
fn compare(expected: &State, actual: &State) -> Vec<Difference> {
    let absent = Group::default();
    let mut differences = Vec::new();

    for name in BTreeSet::from_iter(expected.groups.keys().chain(actual.groups.keys())) {
        let wanted = expected.groups.get(name).unwrap_or(&absent);
        let found = actual.groups.get(name).unwrap_or(&absent);

        // Most groups are identical, and need not be taken apart.
        if wanted.objects == found.objects {
            continue;
        }

        // A missing or an extra object is one difference, and not one for each of its fields.
        if wanted.objects.len() != found.objects.len() {
            let description = format!("{name}: {} instead of {}", found.objects.len(), wanted.objects.len());
            differences.push(Difference { place: Place::whole(name), description });
            continue;
        }

        // The fields are compared without random names, times and addresses, so there may be no difference after all.
        let wanted_fields = expected.fields(wanted);
        let found_fields = actual.fields(found);
        for field in BTreeSet::from_iter(wanted_fields.keys().chain(found_fields.keys())) {
            let wanted = wanted_fields.get(field);
            let found = found_fields.get(field);
            if wanted == found {
                continue;
            }

            // The description is printed, so it must not have a Secret's values.
            let description = if name.starts_with("Secret ") {
                format!("{name}: {field} differs")
            } else {
                format!("{name}: {field} has {}", excerpts([found, wanted]).join(" instead of "))
            };
            let place = Place { object: name.clone(), field: Some(field.clone()) };
            differences.push(Difference { place, description });
        }
    }
    differences
}

/// The parts of two values around their first difference.
fn excerpts(values: [Option<&Vec<String>>; 2]) -> [String; 2] {
    let texts = values.map(|values| match values {
        Some(values) => values.join(", ").replace('\n', "\\n"),
        None => "nothing".to_owned(),
    });

    // Both start at the same character, which is the first unless the difference would then be out of sight.
    let common = texts[0].chars().zip(texts[1].chars()).take_while(|(a, b)| a == b).count();
    let start = if common < SHOWN - CONTEXT { 0 } else { common - CONTEXT };

    texts.map(|text| {
        let before = if start > 0 { "…" } else { "" };
        let shown = String::from_iter(text.chars().skip(start).take(SHOWN));
        let after = if text.chars().count() > start + SHOWN { "…" } else { "" };
        format!("{before}{shown}{after}")
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An owner that names its first child, and a Secret with a random password.
    fn state(suffixes: &[&str], size: u32, password: &str) -> Vec<Value> {
        let child = |suffix: &&str| json!({"kind": "ConfigMap", "metadata": {"name": format!("web-{suffix}"), "generateName": "web-"}});
        let status = json!({"message": format!("made web-{}, at 2026-01-01T00:00:0{}Z", suffixes[0], suffixes.len()), "size": size});
        let mut objects = vec![
            json!({"kind": "Widget", "metadata": {"name": "web", "resourceVersion": suffixes[0]}, "status": status}),
            json!({"kind": "Secret", "metadata": {"name": "web"}, "data": {"password": password}}),
        ];
        objects.extend(suffixes.iter().map(child));
        objects
    }

    #[test]
    fn generated_names_times_and_random_values_are_no_difference_but_a_duplicate_is() {
        let expected = Expected::new(&state(&["aaaaa"], 1, "x"), &state(&["bbbbb"], 1, "y"));
        assert_eq!(expected.differences(&state(&["ccccc"], 1, "z")), [""; 0]);
        let differences = expected.differences(&state(&["ccccc", "ddddd"], 2, "z"));
        assert_eq!(differences, ["ConfigMap web-*: 2 instead of 1", "Widget web: status.size has 2 instead of 1"]);
    }

    #[test]
    fn objects_with_random_names_are_matched_by_owner_labels_and_count() {
        let worker = |id: &str, role: &str| {
            let metadata = json!({"name": format!("db-{id}"), "labels": {"role": role, "id": id}, "ownerReferences": [{"kind": "Db", "name": "a"}]});
            json!({"kind": "Pod", "metadata": metadata, "data": {id: "x"}})
        };
        let run = |[a, b]: [&str; 2], role| vec![worker(a, "primary"), worker(b, role)];
        let expected = Expected::new(&run(["f1", "9c"], "replica"), &run(["07", "e4"], "replica"));
        assert_eq!(expected.differences(&run(["b2", "55"], "replica")), [""; 0]);
        assert_eq!(
            expected.differences(&run(["b2", "55"], "primary")),
            ["Pod db-* (of Db a, role=primary): 2 instead of 1", "Pod db-* (of Db a, role=replica): 0 instead of 1"]
        );
    }

    #[test]
    fn a_leader_lock_is_ignored_and_a_long_value_is_shown_where_it_differs() {
        let map = |name: &str, annotation: &str, text: &str| {
            let data = json!({"conf": format!("{}{text}", "-".repeat(500))});
            json!({"kind": "ConfigMap", "metadata": {"name": name, "annotations": {annotation: ""}}, "data": data})
        };
        let run = |text| vec![map("lock", LEADER_ANNOTATION, text), map("conf", "a", text)];
        let context = "-".repeat(CONTEXT);
        assert_eq!(
            Expected::new(&run("on"), &run("on")).differences(&run("no")),
            [format!("ConfigMap conf: data.conf has …{context}no instead of …{context}on")]
        );
    }

    #[test]
    fn a_later_run_without_a_fault_shows_that_a_field_varies() {
        let run = |size| state(&["aaaaa"], size, "x");
        let mut expected = Expected::new(&run(1), &run(1));
        assert_eq!(expected.differences(&run(3)).len(), 1);
        expected.learn(&run(2));
        assert_eq!(expected.differences(&run(3)), [""; 0]);
        assert_eq!(expected.differences(&state(&["aaaaa", "bbbbb"], 3, "x")).len(), 1);
    }

    #[test]
    fn a_partial_status_is_ignored_only_if_the_operator_keeps_writing() {
        let run = |size: u32, status: Value| {
            [json!({"kind": "Db", "metadata": {"name": "a"}, "spec": {"size": size}, "status": status})]
        };
        let first = run(1, json!({"phase": "New", "polls": 1}));
        let faulty = run(2, json!({}));
        let mut expected = Expected::new(&first, &run(1, json!({"phase": "New", "polls": 2})));
        expected.keeps_writing = true;
        assert_eq!(expected.differences(&faulty).len(), 2);
        expected.learn(&run(1, json!({"phase": "New"})));
        assert_eq!(expected.differences(&faulty), ["Db a: spec.size has 2 instead of 1"]);
        expected.keeps_writing = false;
        assert_eq!(expected.differences(&faulty).len(), 2);
    }

    #[test]
    fn a_record_of_the_error_is_no_difference_but_a_condition_that_it_has_replaced_is() {
        let run = |conditions| [json!({"kind": "Db", "metadata": {"name": "a"}, "status": {"conditions": conditions}})];
        let ready = json!({"type": "Ready", "status": "True"});
        let error = |kind| json!({"type": kind, "status": "False", "message": "update: injected by the Fault \"f\""});
        let expected = Expected::new(&run(json!([ready])), &run(json!([ready])));
        assert_eq!(expected.differences(&run(json!([ready, error("Error"), ready]))), [""; 0]);
        assert!(expected.differences(&run(json!([error("Ready")])))[0].contains("has nothing instead of True"));
    }

    #[test]
    fn an_object_that_neither_fork_has_changed_is_not_taken_apart() {
        let run = |fork: &str, size: u32| {
            let role = json!({"kind": "Role", "metadata": {"name": "a", "uid": fork, "resourceVersion": fork}});
            State::of(&[role, json!({"kind": "Widget", "metadata": {"name": "a"}, "size": size})])
        };
        let first = run("1", 1);
        assert!(first == run("2", 1) && first != run("2", 2));
        assert_eq!(["Role a", "Widget a"].map(|name| first.groups[name].fields.get().is_some()), [false, true]);
    }

    #[test]
    fn the_value_of_a_secret_is_not_shown() {
        let stable = state(&["aaaaa"], 1, "x");
        assert_eq!(
            Expected::new(&stable, &stable).differences(&state(&["aaaaa"], 1, "z")),
            ["Secret web: data.password differs"]
        );
    }
}
