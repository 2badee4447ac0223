//! The state in which a run ends, without what differs between any two runs. No I/O.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use regex::Regex;
use serde_json::Value;
use trireme_machinery::{meta, tree};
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
static VOLATILE: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let uid = "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}";
    Regex::new(&format!(
        r"{uid}|\d{{4}}-\d\d-\d\dT[\d:.]+(Z|[-+][\d:]+)?|\b\d+\.\d+\.\d+\.\d+\b|kube-api-access-\w{{5}}"
    ))
    .ok()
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

impl State {
    pub(super) fn of(objects: &[Value]) -> Self {
        Self::new(objects, &Names::default())
    }

    fn new(objects: &[Value], names: &Names) -> Self {
        let aliased = objects.iter().filter(|object| !IGNORED_KINDS.contains(&meta::kind(object)));
        let aliases = Aliases(aliased.filter_map(|it| Some((meta::name(it).to_owned(), names.alias(it)?))).collect());
        let mut groups = BTreeMap::<String, Group>::new();
        for object in objects.iter().filter(|object| is_compared(object)) {
            let [namespace, name, traits] =
                [meta::namespace(object), meta::name(object), &names.traits(object)].map(|it| aliases.normalize(it));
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

    fn has(&self, (object, field): &(String, String)) -> bool {
        self.groups.get(object).is_some_and(|group| self.fields(group).contains_key(field))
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
        let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '-';
        let words = text.split_inclusive(is_separator).map(|word| {
            let name = word.trim_end_matches(is_separator);
            self.0.get(name).map_or_else(|| word.to_owned(), |alias| format!("{alias}{}", &word[name.len()..]))
        });
        let text = self.0.get(text).cloned().unwrap_or_else(|| words.collect());
        VOLATILE.as_ref().map_or(text.clone(), |volatile| volatile.replace_all(&text, "*").into_owned())
    }
}

/// A copy without the metadata in which two forks differ even if neither has changed the object.
fn without_identity(object: &Value) -> Value {
    let mut copy = object.clone();
    for field in ["uid", "creationTimestamp", "resourceVersion", "managedFields"] {
        tree::remove(&mut copy, &["metadata", field]);
    }
    copy
}

fn is_compared(object: &Value) -> bool {
    let is_history = match meta::kind(object) {
        "ReplicaSet" => object["spec"]["replicas"] == 0 && meta::controller(object).is_some(),
        // A controller creates its own when it first writes.
        "ServiceAccount" => meta::namespace(object) == "kube-system" && meta::labels(object).is_none(),
        kind => IGNORED_KINDS.contains(&kind),
    };
    !is_history && meta::annotation(object, LEADER_ANNOTATION).is_none()
}

/// Lists are unordered, since most of an operator's are.
fn flatten(path: &str, value: &Value, visit: &mut impl FnMut(&str, &str)) {
    let quotes_error =
        |value: &Value| value.as_str().is_some_and(|text| PASSING_ERRORS.iter().any(|it| text.contains(it)));
    let is_list_item = path.ends_with(']');
    if path.starts_with("status.") && (quotes_error(value) || is_list_item && quotes_error(&value["message"])) {
        return;
    }
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(name, _)| !IGNORED_FIELDS.contains(&name.as_str()));
            fields.for_each(|(name, value)| flatten(format!("{path}.{name}").trim_start_matches('.'), value, visit));
        }
        Value::Array(items) => {
            // Some operators append to their conditions, so only the last of each type counts.
            let is_history = |at: usize| {
                path == "status.conditions" && items[at + 1..].iter().any(|it| it["type"] == items[at]["type"])
            };
            for (_, item) in items.iter().enumerate().filter(|(at, _)| !is_history(*at)) {
                // Conditions and containers are told apart by these.
                let key = item["type"].as_str().or(item["name"].as_str()).unwrap_or_default();
                flatten(&format!("{path}[{key}]"), item, visit);
            }
        }
        Value::String(text) => visit(path, text),
        other => visit(path, &other.to_string()),
    }
}

/// The state of a run without a fault, and what differs between two such runs.
pub(super) struct Expected {
    names: Names,
    state: State,
    /// Each with its field, or with an empty one for the whole object.
    unstable: BTreeSet<(String, String)>,
    /// The maps and lists whose keys are random, each with its object.
    random_keys: BTreeSet<(String, String)>,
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

    /// Ignores from now on what differs in this further run without a fault.
    pub(super) fn learn(&mut self, objects: &[Value]) {
        let other = State::new(objects, &self.names);
        for (place, _) in compare(&self.state, &other) {
            if place.1.starts_with("status.") && self.state.has(&place) != other.has(&place) {
                self.partial_statuses.insert(place.0.clone());
            }
            if !place.1.is_empty() && !self.state.has(&place) {
                self.random_keys.insert(parent(&place));
            }
            self.unstable.insert(place);
        }
    }

    pub(super) fn unstable_objects(&self) -> Vec<&str> {
        self.unstable.iter().filter(|(_, field)| field.is_empty()).map(|(object, _)| object.as_str()).collect()
    }

    /// The objects whose whole status is ignored. If an operator keeps reconciling and still leaves fields out in some
    /// runs, the status only shows how far it had come, and no number of runs would show all of its variants.
    pub(super) fn unfinished_statuses(&self) -> impl Iterator<Item = &str> {
        self.partial_statuses.iter().filter(|_| self.keeps_writing).map(String::as_str)
    }

    pub(super) fn differences(&self, objects: &[Value]) -> Vec<String> {
        let is_stable = |place: &(String, String)| {
            let has_random_key =
                !place.1.is_empty() && !self.state.has(place) && self.random_keys.contains(&parent(place));
            let is_unfinished = place.1.starts_with("status.") && self.unfinished_statuses().any(|it| it == place.0);
            !has_random_key
                && !is_unfinished
                && !self.unstable.contains(place)
                && !self.unstable.contains(&(place.0.clone(), String::new()))
        };
        let mut all = compare(&self.state, &State::new(objects, &self.names));
        // Whole objects come first, and those that only mirror Pods last.
        all.sort_by_key(|((object, field), _)| (object.starts_with("Endpoint"), !field.is_empty()));
        all.into_iter().filter(|(place, _)| is_stable(place)).map(|(_, text)| text).collect()
    }
}

/// The list that a field is in, or else its map.
fn parent((object, field): &(String, String)) -> (String, String) {
    let end = field.rfind('[').or(field.rfind('.')).unwrap_or_default();
    (object.clone(), field[..end].to_owned())
}

/// Each differing object and field, with a description. That never has the value of a Secret.
fn compare(expected: &State, actual: &State) -> Vec<((String, String), String)> {
    let absent = Group::default();
    let mut differences = Vec::new();
    for name in BTreeSet::from_iter(expected.groups.keys().chain(actual.groups.keys())) {
        let [wanted, found] = [expected, actual].map(|state| state.groups.get(name).unwrap_or(&absent));
        if wanted.objects == found.objects {
            continue;
        }
        if wanted.objects.len() != found.objects.len() {
            let text = format!("{name}: {} instead of {}", found.objects.len(), wanted.objects.len());
            differences.push(((name.clone(), String::new()), text));
            continue;
        }
        let [wanted, found] = [expected.fields(wanted), actual.fields(found)];
        for field in BTreeSet::from_iter(wanted.keys().chain(found.keys())) {
            let [wanted, found] = [wanted, found].map(|fields| fields.get(field));
            let text = match name.starts_with("Secret ") {
                _ if wanted == found => continue,
                true => format!("{name}: {field} differs"),
                false => format!("{name}: {field} has {}", excerpts([found, wanted]).join(" instead of ")),
            };
            differences.push(((name.clone(), field.clone()), text));
        }
    }
    differences
}

/// The parts of two values around their first difference.
fn excerpts(values: [Option<&Vec<String>>; 2]) -> [String; 2] {
    let texts = values.map(|values| values.map_or("nothing".to_owned(), |it| it.join(", ").replace('\n', "\\n")));
    let common = texts[0].chars().zip(texts[1].chars()).take_while(|(a, b)| a == b).count();
    let start = if common < SHOWN - CONTEXT { 0 } else { common - CONTEXT };
    texts.map(|text| {
        let ellipsis = |is_cut: bool| if is_cut { "…" } else { "" };
        let shown = String::from_iter(text.chars().skip(start).take(SHOWN));
        format!("{}{shown}{}", ellipsis(start > 0), ellipsis(text.chars().count() > start + SHOWN))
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
