//! Recognizes the objects whose names are random, by comparing two runs without a fault. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use trireme_machinery::meta;

/// What both runs agree on, for each kind of which some names differ.
#[derive(Default)]
pub(super) struct Names(BTreeMap<String, Common>);

#[derive(Default)]
struct Common {
    /// Names, or else the values of `generateName`.
    names: BTreeSet<String>,
    /// The starts of the other names, up to a dash.
    prefixes: BTreeSet<String>,
    labels: BTreeSet<String>,
}

impl Names {
    /// Compares the final objects of two runs. A name that only one of them has is random.
    pub(super) fn learn(first: &[Value], second: &[Value]) -> Self {
        let mut by_kind = BTreeMap::new();
        for kind in BTreeSet::from_iter(first.iter().chain(second).map(meta::kind)) {
            let mut runs =
                [first, second].map(|run| Vec::from_iter(run.iter().filter(|object| meta::kind(object) == kind)));

            // Set aside the objects whose names both runs have.
            let names = common(&runs, |object| vec![chosen_name(object).to_owned()]);
            for run in &mut runs {
                run.retain(|object| !names.contains(chosen_name(object)));
            }

            // What the remaining objects of both runs have in common identifies them in later runs.
            if runs.iter().any(|run| !run.is_empty()) {
                let known = Common { names, prefixes: common(&runs, prefixes), labels: common(&runs, labels) };
                by_kind.insert(kind.to_owned(), known);
            }
        }
        Self(by_kind)
    }

    /// The pattern that stands for an object's name, if that is random.
    pub(super) fn alias(&self, object: &Value) -> Option<String> {
        // The operator has chosen the name. Its stable part is the longest prefix that both runs have had, if any.
        if let Some(known) = self.of_random(object) {
            let prefix = prefixes(object).into_iter().rfind(|prefix| known.prefixes.contains(prefix));
            return Some(format!("{}*", prefix.unwrap_or_default()));
        }

        // The API server has added a random suffix, or else the name is stable.
        match meta::generate_name(object) {
            "" => None,
            prefix => Some(format!("{prefix}*")),
        }
    }

    /// What tells an object with a random name from others with the same alias: its owner, and its stable labels.
    pub(super) fn traits(&self, object: &Value) -> String {
        let Some(known) = self.of_random(object) else { return String::new() };
        let owner = meta::owner_references(object).next().map(|owner| format!("of {} {}", owner.kind, owner.name));
        let labels = labels(object).into_iter().filter(|label| known.labels.contains(label));
        let traits = Vec::from_iter(owner.into_iter().chain(labels)).join(", ");
        if traits.is_empty() { traits } else { format!(" ({traits})") }
    }

    /// What both runs agree on for the object's kind, if the object has none of the names that they agree on.
    fn of_random(&self, object: &Value) -> Option<&Common> {
        self.0.get(meta::kind(object)).filter(|known| !known.names.contains(chosen_name(object)))
    }
}

/// The facts that are true of some object in each of the two runs.
fn common(runs: &[Vec<&Value>; 2], facts: impl Fn(&Value) -> Vec<String>) -> BTreeSet<String> {
    let [first, second] = runs.each_ref().map(|run| BTreeSet::from_iter(run.iter().flat_map(|object| facts(object))));
    &first & &second
}

/// The part of an object's name that its creator has chosen.
fn chosen_name(object: &Value) -> &str {
    match meta::generate_name(object) {
        "" => meta::name(object),
        prefix => prefix,
    }
}

/// Each start of an object's name that ends with a dash, shortest first.
fn prefixes(object: &Value) -> Vec<String> {
    let name = meta::name(object);
    name.match_indices('-').map(|(at, _)| name[..=at].to_owned()).collect()
}

fn labels(object: &Value) -> Vec<String> {
    let labels = meta::labels(object).into_iter().flatten();
    labels.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default())).collect()
}
