//! The answer for one outage does not change with its age.

use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use trireme_diagnosis::{Facts, Need, Object, Subject, report};

/// The reason and the start, in seconds since the container's, of a program that logs one line a second.
fn diagnose(seconds: i64, line: impl Fn(i64) -> &'static str) -> (String, Option<i64>) {
    let at = |second| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(24) + SignedDuration::from_secs(second);
    let log = |from: i64, lines: i64| {
        String::from_iter((from..seconds.min(from + lines)).map(|it| format!("{} {}\n", at(it), line(it))))
    };
    let container = json!({"name": "c", "ready": true, "state": {"running": {"startedAt": at(0)}}});
    let status = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": [container]});
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c"}]});
    let mut facts = Facts::new(at(seconds), Subject { kind: "Pod".into(), namespace: "shop".into(), name: "p".into() });
    facts.add("Pod", [Object(json!({"metadata": {"name": "p", "namespace": "shop"}, "spec": spec, "status": status}))]);
    // The command stops after 28 rounds, some of which it needs for the history.
    for _ in 0..16 {
        let diagnosis = report(&facts).diagnosis;
        let needs = facts.take_needs();
        if needs.is_empty() {
            return (diagnosis.reason, diagnosis.since.map(|since| since.duration_since(at(0)).as_secs()));
        }
        for need in needs {
            let text = match need {
                Need::Log { .. } => Ok(log((seconds - 60).max(0), 60)),
                Need::LogSince { since, .. } => Ok(log(since.duration_since(at(0)).as_secs(), 200)),
                _ => Err("unavailable".to_owned()),
            };
            facts.observe(need, text.map(Into::into));
        }
    }
    panic!("the search does not end");
}

#[test]
fn an_outage_keeps_its_start() {
    for failure in ["ERROR the ledger is read-only", "got nothing"] {
        for onset in [20, 5000] {
            for age in [10, 55, 80, 1200, 86_400] {
                let found = diagnose(onset + age, |second| if second < onset { "request ok" } else { failure });
                assert_eq!(found, ("ErrorInLog".to_owned(), Some(onset)), "{failure}, {age} s after {onset}");
            }
        }
    }
}

#[test]
fn an_earlier_outage_is_not_taken_for_its_start() {
    let line = |second| if (100..900).contains(&second) || second >= 3000 { "ERROR refused" } else { "request ok" };
    assert_eq!(diagnose(4000, line), ("ErrorInLog".to_owned(), Some(3000)));
}

#[test]
fn a_program_that_has_always_logged_errors_has_no_fault() {
    assert_eq!(diagnose(86_400, |_| "ERROR no telemetry endpoint").0, "Healthy");
}
