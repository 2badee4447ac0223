//! Scores `why` against the histories that `tests/diagnosis` has generated, with a question at each of their stages.

use std::collections::BTreeMap;

use serde_json::Value;
use trireme_diagnosis::{Component, Report, SuspectedChange, report, scan};
use trireme_machinery::patch::json::Patch;

use super::recording::{Recording, time};
use super::{content, describe, directory, overlap, score_lines};
use crate::{list, text};

/// Each measure, and the percentage of the questions for which it must hold.
type Measure = (&'static str, usize);
const PRECISE: Measure = ("the blamed change is a cause", 95);
const FOUND: Measure = ("a cause is blamed", 80);
const HARMLESS: Measure = ("the undo leads back to a version that worked", 100);
const NO_OUTAGE: Measure = ("the applied remedy caused no outage", 100);
const CALM: Measure = ("a healthy application has no fault", 100);
const AGELESS: Measure = ("the later answer is the same", 90);

fn score(history: &Value) -> Vec<(Measure, Result<(), String>)> {
    let mut results = Vec::new();
    let mut answers = Vec::new();
    for question in list(&history["questions"]) {
        let recording = Recording { case: question, is_trireme: true };
        let found = recording.settle(false, report);
        let said = format!(
            "{} ({}, {}): {} {:?}",
            history["name"],
            history["kind"],
            question["stage"],
            found.diagnosis.sentence,
            found.change.as_ref().map(describe)
        );
        let mut check = |measure, holds: bool| results.push((measure, if holds { Ok(()) } else { Err(said.clone()) }));
        let is_fault = found.diagnosis.component != Component::None;
        if question["stage"] == "rollout" || question["stage"] == "remedy" {
            check(CALM, !is_fault && recording.settle(true, scan).findings.is_empty());
            continue;
        }
        let is_right = found.change.as_ref().map(|change| list(&history["causes"]).any(|it| is_cause(it, change)));
        is_right.into_iter().for_each(|is_right| check(PRECISE, is_right));
        if list(&history["causes"]).next().is_some() {
            check(FOUND, is_right == Some(true));
        }
        if found.change.is_some() && !found.remedy.is_empty() {
            check(HARMLESS, is_harmless(history, &recording, &found));
        }
        let answer = (is_fault, found.change.map(|change| change.revision));
        answers.pop().into_iter().for_each(|earlier| check(AGELESS, earlier == answer));
        answers.push(answer);
    }
    // The generator has applied the remedy that `why` gave at the time.
    if let Some(outage) = history["advice"]["outage"].as_bool() {
        results.push((NO_OUTAGE, if outage { Err(text(&history["name"])) } else { Ok(()) }));
    }
    results
}

fn is_cause(cause: &Value, change: &SuspectedChange) -> bool {
    let is_mutated = match change.fields.first() {
        Some(named) => list(&cause["fields"]).any(|field| overlap(&text(field), named)),
        None => change.summary == "deleted",
    };
    is_mutated && cause["kind"] == change.object.kind && cause["name"] == change.object.name
}

/// Whatever the first step changes must get the value that it had in one version before the object was broken.
fn is_harmless(history: &Value, recording: &Recording<'_>, found: &Report) -> bool {
    let step = &found.remedy[0];
    let current = recording.find(&step.target.kind, &step.target.name);
    let patched = || Patch::decode(step.patch.as_ref()?).ok()?.apply(current?).ok();
    let own = list(&history["causes"]).find(|it| it["kind"] == step.target.kind && it["name"] == step.target.name);
    let broken = own.or(list(&history["causes"]).next()).map(|cause| time(&cause["time"]));
    let is_cause = |change: &Value| broken.is_some_and(|at| time(&change["time"]) >= at);
    let mut good = recording.changes(&step.target.kind, &step.target.name).take_while(|change| !is_cause(change));
    let current = current.map(content).unwrap_or_default();
    let result = step.object.clone().or_else(patched);
    result.is_some_and(|result| good.any(|it| only_restores(&current, &content(&result), &content(&it["object"]))))
}

fn only_restores(current: &Value, result: &Value, good: &Value) -> bool {
    let entries = |value: &Value| match value {
        Value::Array(items) => items.iter().map(|it| Some((it["name"].as_str()?.to_owned(), it.clone()))).collect(),
        other => other.as_object().cloned(),
    };
    if result == current || result == good {
        return true;
    }
    let (Some(current), Some(result)) = (entries(current), entries(result)) else { return false };
    let keys = Vec::from_iter(current.keys().chain(result.keys()).cloned());
    let [current, result, good] =
        [Some(current), Some(result), entries(good)].map(|it| Value::from(it.unwrap_or_default()));
    keys.iter().all(|key| only_restores(&current[key], &result[key], &good[key]))
}

/// With `--nocapture`, it prints the rates and the misses.
#[test]
fn generated_histories_are_diagnosed() {
    let histories = score_lines(&directory().join("../histories/histories.jsonl.xz"), score);
    let count = histories.len();
    let mut totals = BTreeMap::<Measure, (usize, usize)>::new();
    for (measure, result) in histories.into_iter().flatten() {
        let (passed, count) = totals.entry(measure).or_default();
        *passed += usize::from(result.is_ok());
        *count += 1;
        result.unwrap_or_else(|said| println!("missed: {}: {said}", measure.0));
    }
    totals.iter().for_each(|((name, _), (passed, count))| println!("{name:48} {passed:4} of {count}"));
    assert!(count >= 150, "only {count} histories");
    for measure in [PRECISE, FOUND, HARMLESS, NO_OUTAGE, CALM, AGELESS] {
        let (passed, count) = totals[&measure];
        assert!(passed * 100 >= count * measure.1, "{}: {passed} of {count}", measure.0);
    }
}
