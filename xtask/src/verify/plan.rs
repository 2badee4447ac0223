//! Divides upstream's tests into batches. Ginkgo reports only when it exits, so a batch is what an interruption loses.
//!
//! A batch ends with its slowest test, while the other processes are idle. So it holds tests of similar duration, from
//! any SIG.

use std::collections::{BTreeMap, BTreeSet};

use crate::conformance::Test;

/// The most work in a batch for each process, in seconds on upstream Kubernetes and in tests.
const MAX_SECONDS_PER_PROCESS: f64 = 300.0;
const MAX_TESTS_PER_PROCESS: usize = 10;
/// A test that takes this long mostly waits, so it gets a process of its own.
const LONG_SECONDS: f64 = 120.0;
const MAX_LONG_TESTS: u8 = 12;

/// The tests of one ginkgo run.
pub(super) struct Batch<'a> {
    pub(super) tests: Vec<&'a Test>,
    pub(super) processes: u8,
}

/// The kinds of tests that do not share a batch, in the order in which they run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Parallel,
    Long,
    Serial,
    /// Each takes minutes, and its Pods request up to 2.5 CPUs, so it has a batch of its own.
    Autoscaling,
    /// Not on the pass list. Many fail only at a timeout, so they wait for it together.
    Unlisted,
}

/// Puts each test into exactly one batch.
pub(super) fn batches<'a>(tests: &[&'a Test], pass_list: &BTreeSet<String>, processes: u8) -> Vec<Batch<'a>> {
    let mut kinds: BTreeMap<Kind, Vec<&Test>> = BTreeMap::new();
    for test in tests {
        let kind = if test.group() == "sig-autoscaling" {
            Kind::Autoscaling
        } else if test.is_serial() {
            Kind::Serial
        } else if !pass_list.contains(&test.name) {
            Kind::Unlisted
        } else if seconds(test) >= LONG_SECONDS {
            Kind::Long
        } else {
            Kind::Parallel
        };
        kinds.entry(kind).or_default().push(test);
    }
    let mut batches = Vec::new();
    for (kind, mut tests) in kinds {
        tests.sort_by(|a, b| seconds(b).total_cmp(&seconds(a)));
        let mut rest = &tests[..];
        while !rest.is_empty() {
            let (size, processes) = match kind {
                Kind::Long => (rest.len().min(MAX_LONG_TESTS.into()), MAX_LONG_TESTS),
                Kind::Autoscaling => (1, 1),
                Kind::Serial => (batch_size(rest, 1), 1),
                Kind::Parallel | Kind::Unlisted => (batch_size(rest, processes), processes),
            };
            let processes = processes.min(u8::try_from(size).unwrap_or(u8::MAX));
            batches.push(Batch { tests: rest[..size].to_vec(), processes });
            rest = &rest[size..];
        }
    }
    batches
}

/// How many of the first tests fit into a batch; at least one.
fn batch_size(tests: &[&Test], processes: u8) -> usize {
    let mut total = 0.0;
    let fits = |test: &&&Test| {
        total += seconds(test);
        total <= MAX_SECONDS_PER_PROCESS * f64::from(processes)
    };
    tests.iter().take(MAX_TESTS_PER_PROCESS * usize::from(processes)).take_while(fits).count().max(1)
}

/// Tests of unknown duration are limited by their number alone.
fn seconds(test: &Test) -> f64 {
    test.seconds.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::step::Step;

    #[test]
    fn every_test_is_planned_once_and_serial_tests_run_alone() {
        for step in [Step::Conformance, Step::Iptables, Step::Netpol, Step::Extended] {
            let (tests, pass_list) = step.tests().unwrap();
            let batches = batches(&Vec::from_iter(&tests), &pass_list, 5);
            let mut planned: Vec<_> = batches.iter().flat_map(|batch| &batch.tests).map(|test| &test.name).collect();
            planned.sort();
            assert_eq!(planned, Vec::from_iter(BTreeSet::from_iter(tests.iter().map(|test| &test.name))), "{step}");
            for batch in &batches {
                assert!((1..=50).contains(&batch.tests.len()), "{step}");
                assert!(batch.processes == 1 || !batch.tests.iter().any(|test| test.is_serial()), "{step}");
            }
        }
    }

    #[test]
    fn tests_are_batched_by_kind_and_duration() {
        let durations = [
            ("short", 1.0),
            ("a", 110.0),
            ("long", 400.0),
            ("b", 100.0),
            ("longer", 500.0),
            ("c", 95.0),
            ("[Serial]", 310.0),
            ("unlisted", 1.0),
            ("[sig-autoscaling]", 0.0),
        ];
        let tests = durations.map(|(name, seconds)| {
            let mut test = Test::named(name);
            test.seconds = Some(seconds);
            test
        });
        let pass_list = tests.iter().map(|test| test.name.clone()).filter(|name| name != "unlisted").collect();
        let describe = |batch: &Batch| {
            let names: Vec<_> = batch.tests.iter().map(|test| test.name.as_str()).collect();
            format!("{}: {}", batch.processes, names.join(" "))
        };
        assert_eq!(
            Vec::from_iter(batches(&Vec::from_iter(&tests), &pass_list, 1).iter().map(describe)),
            ["1: a b", "1: c short", "2: longer long", "1: [Serial]", "1: [sig-autoscaling]", "1: unlisted"]
        );
    }
}
