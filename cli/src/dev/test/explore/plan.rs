//! Chooses the trials, and their order. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use trireme_testing::fault::Request;

use super::trial::{self, Trial, main_resource};

/// The trials for an operator and a test that have made these requests. Each kind of write comes once before any comes
/// again, and writes that changed nothing come last, so that a short budget is spent well.
pub(super) fn trials(operator: &[Request], test: &[Request]) -> Vec<Trial> {
    let mut repetitions = BTreeMap::<_, usize>::new();
    let mut ranked = Vec::new();
    for (write, request) in trial::distinct_writes(operator) {
        let is_idle = request.revision.is_none();
        let repetition = repetitions.entry((&request.verb, &request.resource, is_idle)).or_default();
        // A crash after a write without effect is the same as one after the write before it.
        let crash = (!is_idle).then(|| Trial::Crash(write.clone()));
        let conflict = request.can_conflict.then(|| Trial::Conflict(write.clone()));
        let all = crash.into_iter().chain([Trial::Fail(write.clone()), Trial::CommitThenFail(write)]).chain(conflict);
        ranked.extend(all.map(|trial| ((is_idle, *repetition), trial)));
        *repetition += 1;
    }
    ranked.extend(views(operator, test).into_iter().chain(lags(operator)).map(|trial| ((false, 0), trial)));
    let changes =
        |resource: &str| operator.iter().any(|it| it.revision.is_some() && main_resource(&it.resource) == resource);
    // A race with the operator's own writes is sought first, so that no other fault is blamed for it.
    let seeks_race = |trial: &Trial| matches!(trial, Trial::HoldEvents(resource) if changes(resource));
    ranked.sort_by_key(|(rank, trial)| (!seeks_race(trial), *rank));
    ranked.into_iter().map(|(_, trial)| trial).collect()
}

/// The trials that change what the operator sees of the test's writes.
fn views(operator: &[Request], test: &[Request]) -> Vec<Trial> {
    let watched = BTreeSet::from_iter(operator.iter().filter(|it| it.verb == "watch").map(|it| it.resource.as_str()));
    let mut trials = Vec::new();
    for (write, request) in trial::writes(test).into_iter().filter(|(_, request)| request.revision.is_some()) {
        let is_watched = watched.contains(write.main_resource());
        let is_superseded = write.is_superseded(test);
        trials.extend(is_watched.then(|| Trial::StaleView { write: write.clone(), is_after: false }));
        // No later view shows the object while its finalizers hold it.
        if is_watched && is_superseded && request.verb == "delete" {
            trials.push(Trial::StaleView { write: write.clone(), is_after: true });
        }
        // The watches of an operator that runs already were opened before the recording.
        trials.extend(((is_watched || watched.is_empty()) && is_superseded).then_some(Trial::MissedState(write)));
    }
    trials
}

/// The trials for each Lease, and for each resource that the operator may cache.
fn lags(operator: &[Request]) -> Vec<Trial> {
    let mut trials = Vec::new();
    for request in operator {
        let trial = match request.is_for_lease() {
            true if request.is_write() && !request.name.is_empty() => {
                Trial::TakeLease { namespace: request.namespace.clone(), name: request.name.clone() }
            }
            false if trial::is_work(request) || request.verb == "watch" => {
                Trial::HoldEvents(main_resource(&request.resource).to_owned())
            }
            _ => continue,
        };
        trials.extend((!trials.contains(&trial)).then_some(trial));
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
