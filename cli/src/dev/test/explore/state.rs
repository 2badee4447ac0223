//! The state in which a run ends, without what differs between any two runs. No I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use regex::Regex;
use serde_json::Value;
use trireme_machinery::meta;

/// The fields that record how an object came to be, or that the cluster chooses freely.
const IGNORED_FIELDS: [&str; 8] = [
    "managedFields",
    "resourceVersion",
    "generation",
    "observedGeneration",
    "nodeName",
    "nodePort",
    "healthCheckNodePort",
    "containerID",
];
/// The kinds that record history, or that follow from the choice of an address.
const IGNORED_KINDS: [&str; 3] = ["Event", "Lease", "IPAddress"];

/// UIDs, times, IPv4 addresses and the names of token volumes.
static VOLATILE: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let uid = "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}";
    Regex::new(&format!(
        r"{uid}|\d{{4}}-\d\d-\d\dT[\d:.]+(Z|[-+][\d:]+)?|\b\d+\.\d+\.\d+\.\d+\b|kube-api-access-\w{{5}}"
    ))
    .ok()
});

/// The objects by kind and name. Those with generated names share one entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct State(BTreeMap<String, Group>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Group {
    count: usize,
    /// The sorted values of each field.
    fields: BTreeMap<String, Vec<String>>,
}

impl State {
    pub(super) fn new(objects: &[Value]) -> Self {
        let generated = objects.iter().filter(|object| !meta::generate_name(object).is_empty());
        let generated = BTreeMap::from_iter(generated.map(|object| (meta::name(object), meta::generate_name(object))));
        let normalize = |text: &str| {
            let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '-';
            let words = text.split_inclusive(is_separator).map(|word| {
                let name = word.trim_end_matches(is_separator);
                generated
                    .get(name)
                    .map_or_else(|| word.to_owned(), |prefix| format!("{prefix}*{}", &word[name.len()..]))
            });
            let text = generated.get(text).map_or_else(|| words.collect(), |prefix| format!("{prefix}*"));
            VOLATILE.as_ref().map_or(text.clone(), |volatile| volatile.replace_all(&text, "*").into_owned())
        };
        let mut groups = BTreeMap::<String, Group>::new();
        for object in objects.iter().filter(|object| !IGNORED_KINDS.contains(&meta::kind(object))) {
            let name = format!("{}/{}", normalize(meta::namespace(object)), normalize(meta::name(object)));
            let group = groups.entry(format!("{} {}", meta::kind(object), name.trim_start_matches('/'))).or_default();
            group.count += 1;
            flatten("", object, &mut |path, value| {
                group.fields.entry(normalize(path)).or_default().push(normalize(value))
            });
        }
        groups.values_mut().flat_map(|group| group.fields.values_mut()).for_each(|values| values.sort());
        Self(groups)
    }
}

/// Lists are unordered, since most of an operator's are.
fn flatten(path: &str, value: &Value, visit: &mut impl FnMut(&str, &str)) {
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(name, _)| !IGNORED_FIELDS.contains(&name.as_str()));
            fields.for_each(|(name, value)| flatten(format!("{path}.{name}").trim_start_matches('.'), value, visit));
        }
        Value::Array(items) => {
            for item in items {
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
    state: State,
    /// Each with its field, or with an empty one for the whole object.
    unstable: BTreeSet<(String, String)>,
}

impl Expected {
    pub(super) fn new(first: &State, second: &State) -> Self {
        Self { state: first.clone(), unstable: compare(first, second).into_iter().map(|(place, _)| place).collect() }
    }

    pub(super) fn unstable_objects(&self) -> Vec<&str> {
        self.unstable.iter().filter(|(_, field)| field.is_empty()).map(|(object, _)| object.as_str()).collect()
    }

    pub(super) fn differences(&self, actual: &State) -> Vec<String> {
        // An operator that chooses random names has other ones in every run.
        let kind = |object: &str| object.split(' ').next().unwrap_or_default().to_owned();
        let unstable_kinds = BTreeSet::from_iter(self.unstable_objects().into_iter().map(kind));
        let is_stable = |place: &(String, String)| {
            let is_random =
                place.1.is_empty() && !self.state.0.contains_key(&place.0) && unstable_kinds.contains(&kind(&place.0));
            !is_random && !self.unstable.contains(place) && !self.unstable.contains(&(place.0.clone(), String::new()))
        };
        compare(&self.state, actual).into_iter().filter(|(place, _)| is_stable(place)).map(|(_, text)| text).collect()
    }
}

/// Each differing object and field, with a description. That never has the value of a Secret.
fn compare(expected: &State, actual: &State) -> Vec<((String, String), String)> {
    let absent = Group::default();
    let mut differences = Vec::new();
    for name in BTreeSet::from_iter(expected.0.keys().chain(actual.0.keys())) {
        let [wanted, found] = [expected, actual].map(|state| state.0.get(name).unwrap_or(&absent));
        if wanted.count != found.count {
            differences
                .push(((name.clone(), String::new()), format!("{name}: {} instead of {}", found.count, wanted.count)));
            continue;
        }
        for field in BTreeSet::from_iter(wanted.fields.keys().chain(found.fields.keys())) {
            let [wanted, found] = [wanted, found].map(|group| group.fields.get(field));
            let show = |values: Option<&Vec<String>>| {
                values.map_or("nothing".to_owned(), |it| format!("{:.80}", it.join(", ")))
            };
            let text = match name.starts_with("Secret ") {
                _ if wanted == found => continue,
                true => format!("{name}: {field} differs"),
                false => format!("{name}: {field} has {} instead of {}", show(found), show(wanted)),
            };
            differences.push(((name.clone(), field.clone()), text));
        }
    }
    differences
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An owner that names its first child, and a Secret with a random password.
    fn state(suffixes: &[&str], size: u32, password: &str) -> State {
        let child = |suffix: &&str| json!({"kind": "ConfigMap", "metadata": {"name": format!("web-{suffix}"), "generateName": "web-"}});
        let status = json!({"message": format!("made web-{}, at 2026-01-01T00:00:0{}Z", suffixes[0], suffixes.len()), "size": size});
        let mut objects = vec![
            json!({"kind": "Widget", "metadata": {"name": "web", "resourceVersion": suffixes[0]}, "status": status}),
            json!({"kind": "Secret", "metadata": {"name": "web"}, "data": {"password": password}}),
        ];
        objects.extend(suffixes.iter().map(child));
        State::new(&objects)
    }

    #[test]
    fn generated_names_times_and_random_values_are_no_difference_but_a_duplicate_is() {
        let expected = Expected::new(&state(&["aaaaa"], 1, "x"), &state(&["bbbbb"], 1, "y"));
        assert_eq!(expected.differences(&state(&["ccccc"], 1, "z")), [""; 0]);
        let differences = expected.differences(&state(&["ccccc", "ddddd"], 2, "z"));
        assert_eq!(differences, ["ConfigMap web-*: 2 instead of 1", "Widget web: status.size has 2 instead of 1"]);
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
