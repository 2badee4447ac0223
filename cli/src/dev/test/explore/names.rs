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
    pub(super) fn learn(first: &[Value], second: &[Value]) -> Self {
        let kinds = BTreeSet::from_iter(first.iter().chain(second).map(meta::kind));
        let learn = |kind: &str| {
            let runs = [first, second].map(|run| Vec::from_iter(run.iter().filter(|it| meta::kind(it) == kind)));
            let names = common(&runs, |object| vec![chosen_name(object).to_owned()]);
            let runs = runs.map(|run| Vec::from_iter(run.into_iter().filter(|it| !names.contains(chosen_name(it)))));
            let learned = Common { prefixes: common(&runs, prefixes), labels: common(&runs, labels), names };
            runs.iter().any(|run| !run.is_empty()).then(|| (kind.to_owned(), learned))
        };
        Self(kinds.into_iter().filter_map(learn).collect())
    }

    /// The pattern that stands for an object's name, if that is random.
    pub(super) fn alias(&self, object: &Value) -> Option<String> {
        let prefix = match self.of_random(object) {
            Some(known) => prefixes(object).into_iter().rfind(|it| known.prefixes.contains(it)).unwrap_or_default(),
            None => Some(meta::generate_name(object)).filter(|prefix| !prefix.is_empty())?.to_owned(),
        };
        Some(format!("{prefix}*"))
    }

    /// What tells an object with a random name from others with the same alias: its owner, and its stable labels.
    pub(super) fn traits(&self, object: &Value) -> String {
        let Some(known) = self.of_random(object) else { return String::new() };
        let owner = meta::owner_references(object).next().map(|owner| format!("of {} {}", owner.kind, owner.name));
        let labels = labels(object).into_iter().filter(|label| known.labels.contains(label));
        let traits = Vec::from_iter(owner.into_iter().chain(labels)).join(", ");
        if traits.is_empty() { traits } else { format!(" ({traits})") }
    }

    fn of_random(&self, object: &Value) -> Option<&Common> {
        self.0.get(meta::kind(object)).filter(|known| !known.names.contains(chosen_name(object)))
    }
}

fn common(runs: &[Vec<&Value>; 2], facts: impl Fn(&Value) -> Vec<String>) -> BTreeSet<String> {
    let [first, second] = runs.each_ref().map(|run| BTreeSet::from_iter(run.iter().flat_map(|object| facts(object))));
    &first & &second
}

fn chosen_name(object: &Value) -> &str {
    Some(meta::generate_name(object)).filter(|prefix| !prefix.is_empty()).unwrap_or(meta::name(object))
}

fn prefixes(object: &Value) -> Vec<String> {
    let name = meta::name(object);
    name.match_indices('-').map(|(at, _)| name[..=at].to_owned()).collect()
}

fn labels(object: &Value) -> Vec<String> {
    let labels = meta::labels(object).into_iter().flatten();
    labels.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default())).collect()
}
