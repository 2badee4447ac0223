//! Chooses the trials, and their order. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use trireme_testing::fault::Request;

use super::trial::{self, Trial, main_resource};

/// A trial's place in the plan, which is ordered by these fields. The more promising trials come first, so that a short
/// budget is spent well.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Whether the trial's write has changed nothing in the run without a fault.
    is_idle: bool,
    /// The number of earlier writes of the same kind, so that each kind comes once before any comes again.
    repetition: usize,
}

/// Chooses the trials for an operator and a test that have made these requests without a fault, most promising first.
pub(super) fn trials(operator: &[Request], test: &[Request]) -> Vec<Trial> {
    let mut ranked = Vec::new();

    // Each of the operator's writes is disturbed in every way that applies to it.
    let mut repetitions = BTreeMap::<_, usize>::new();
    for (write, request) in trial::distinct_writes(operator) {
        let is_idle = !trial::has_effect(request);
        let repetition = repetitions.entry((&request.verb, &request.resource, is_idle)).or_default();
        let rank = Rank { is_idle, repetition: *repetition };
        *repetition += 1;

        // A crash after a write without effect is the same as one after the write before it.
        if !is_idle {
            ranked.push((rank, Trial::Crash(write.clone())));
        }
        ranked.push((rank, Trial::Fail(write.clone())));
        ranked.push((rank, Trial::CommitThenFail(write.clone())));
        if request.can_conflict {
            ranked.push((rank, Trial::Conflict(write)));
        }
    }

    // The trials that disturb what the operator sees rank with the first write of each kind.
    for trial in views(operator, test).into_iter().chain(lags(operator)) {
        ranked.push((Rank::default(), trial));
    }

    // A race with the operator's own writes is sought before all else, so that no other fault is blamed for it.
    ranked.sort_by_key(|(rank, trial)| (!seeks_race(trial, operator), *rank));
    ranked.into_iter().map(|(_, trial)| trial).collect()
}

/// Whether a trial delays the operator's view of a resource that the operator itself changes.
fn seeks_race(trial: &Trial, operator: &[Request]) -> bool {
    let Trial::HoldEvents(resource) = trial else { return false };
    operator.iter().any(|request| trial::has_effect(request) && main_resource(&request.resource) == resource)
}

/// The trials that change what the operator sees of the test's writes.
fn views(operator: &[Request], test: &[Request]) -> Vec<Trial> {
    let watches = operator.iter().filter(|request| request.verb == "watch");
    let watched = BTreeSet::from_iter(watches.map(|watch| watch.resource.as_str()));

    let mut trials = Vec::new();
    for (write, request) in trial::writes(test) {
        if !trial::has_effect(request) {
            continue; // There is nothing to see.
        }
        let is_watched = watched.contains(write.main_resource());
        let is_superseded = write.is_superseded(test);

        // The operator restarts onto a view from just before the write.
        if is_watched {
            trials.push(Trial::StaleView { write: write.clone(), is_after: false });
        }

        // Only the view just after a delete shows the object while its finalizers hold it, if the test later replaces it.
        if is_watched && is_superseded && request.verb == "delete" {
            trials.push(Trial::StaleView { write: write.clone(), is_after: true });
        }

        // A write can be missed only if a later one hides it. If no watch was recorded, the operator was running
        // already and had opened its watches before, so it may watch any resource.
        if is_superseded && (is_watched || watched.is_empty()) {
            trials.push(Trial::MissedState(write));
        }
    }
    trials
}

/// The trials for each Lease, and for each resource that the operator may cache.
fn lags(operator: &[Request]) -> Vec<Trial> {
    let mut trials = Vec::new();
    for request in operator {
        let trial = if request.is_for_lease() {
            if !request.is_write() || request.name.is_empty() {
                continue;
            }
            Trial::TakeLease { namespace: request.namespace.clone(), name: request.name.clone() }
        } else if trial::is_work(request) || request.verb == "watch" {
            Trial::HoldEvents(main_resource(&request.resource).to_owned())
        } else {
            continue;
        };

        if !trials.contains(&trial) {
            trials.push(trial);
        }
    }
    trials
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn seeds(operator: Value, test: Value) -> String {
        let [operator, test] = [operator, test].map(|list| serde_json::from_value::<Vec<Request>>(list).unwrap());
        let trials = trials(&operator, &test);
        let seeds = Vec::from_iter(trials.iter().map(Trial::to_string));
        assert_eq!(Vec::from_iter(seeds.iter().map(|seed| seed.parse::<Trial>().unwrap())), trials);
        seeds.join(" ")
    }

    #[test]
    fn each_write_watch_and_lease_gets_its_trials_and_each_seed_names_one() {
        let operator = json!([
            {"verb": "update", "resource": "leases.coordination.k8s.io", "namespace": "n", "name": "lock"},
            {"verb": "update", "resource": "configmaps", "leaderElection": true},
            {"verb": "watch", "resource": "secrets"},
            {"verb": "patch", "resource": "pods/status"},
            {"verb": "create", "resource": "events"},
            {"verb": "patch", "resource": "pods/status", "revision": 5, "canConflict": true},
        ]);
        let expected = "hold-events:pods crash:patch:pods/status:2 fail:patch:pods/status:2 \
            commit-then-fail:patch:pods/status:2 conflict:patch:pods/status:2 take-lease:n:lock hold-events:secrets \
            fail:patch:pods/status:1 commit-then-fail:patch:pods/status:1";
        assert_eq!(seeds(operator, json!([])), expected);
        assert!("fail:create:pods:0".parse::<Trial>().is_err());
    }

    #[test]
    fn a_write_that_is_repeated_after_the_last_change_is_tried_once() {
        let idle = |name: &str| json!({"verb": "patch", "resource": "pods", "name": name});
        let change = json!({"verb": "create", "resource": "pods", "revision": 1});
        let all = seeds(json!([idle("a"), idle("a"), change, idle("a"), idle("b"), idle("a"), idle("b")]), json!([]));
        let numbers = Vec::from_iter(all.split(' ').filter_map(|seed| seed.strip_prefix("fail:patch:pods:")));
        assert_eq!(numbers, ["1", "2", "3", "4"]);
    }

    #[test]
    fn only_the_tests_writes_to_a_watched_resource_are_hidden() {
        let write =
            |verb, resource, revision| json!({"verb": verb, "resource": resource, "name": "a", "revision": revision});
        let test = json!([write("create", "secrets", 1), write("delete", "pods", 2), write("create", "pods", 3)]);
        let expected = "stale-view:before:delete:pods:1 stale-view:after:delete:pods:1 missed-state:delete:pods:1 \
            stale-view:before:create:pods:1 hold-events:pods";
        assert_eq!(seeds(json!([{"verb": "watch", "resource": "pods"}]), test), expected);
    }
}
