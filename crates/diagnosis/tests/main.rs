//! Table-driven tests of the diagnosis. `cases/*.yaml` hold objects, events and API errors in the format and wording of
//! Kubernetes 1.37.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod aging;
mod reference;

use std::path::Path;

use serde_json::{Value, json};
use trireme_diagnosis::{
    Call, Component, Facts, Object, Outcome, Purpose, Subject, diagnose, diagnose_connection, report, scan,
};
use trireme_machinery::{codec::yaml, time};

/// The current time in all cases.
const NOW: &str = "2026-01-01T01:00:00Z";
/// The kinds that a caller with full permissions has listed.
const KINDS: [&str; 21] = [
    "CronJob",
    "NetworkPolicy",
    "APIService",
    "IngressClass",
    "Secret",
    "Pod",
    "Node",
    "Event",
    "Lease",
    "Deployment",
    "ReplicaSet",
    "StatefulSet",
    "DaemonSet",
    "Job",
    "Service",
    "EndpointSlice",
    "PersistentVolumeClaim",
    "PersistentVolume",
    "StorageClass",
    "Namespace",
    "PodDisruptionBudget",
];

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Builds the facts of a case from the `shared` objects and the case's own. The kinds in its "unseen" list could not be
/// read.
fn facts(shared: &Value, case: &Value) -> Facts {
    let subject = text(&case["why"]);
    let mut parts = subject.split('/').map(str::to_owned);
    let kind = parts.next().unwrap();
    let (namespace, name) = match (parts.next().unwrap_or_default(), parts.next()) {
        (namespace, Some(name)) => (namespace, name),
        (name, None) => (String::new(), name),
    };
    let mut facts = Facts::new(time::parse(NOW).unwrap(), Subject { kind, namespace, name });
    let unreadable: Vec<String> = list(&case["unseen"]).map(text).collect();
    for kind in KINDS.into_iter().filter(|kind| !unreadable.iter().any(|name| name == kind)) {
        facts.add(kind, []);
    }
    let case_objects: Vec<&Value> = list(&case["objects"]).collect();
    let id = |object: &Value| (text(&object["kind"]), text(&object["metadata"]["name"]));
    // A case's own objects override the shared ones.
    let others = list(shared).filter(|object| !case_objects.iter().any(|other| id(other) == id(object)));
    for object in case_objects.iter().copied().chain(others) {
        let (kind, _) = id(object);
        if !unreadable.contains(&kind) {
            facts.add_some(&kind, [Object(object.clone())]);
        }
    }
    facts.failing = list(&case["failing"]).map(text).collect();
    facts.calls = list(&case["calls"]).map(call).collect();
    if !case["expired"].is_null() {
        facts.expired = Some(("token".to_owned(), time::parse(&text(&case["expired"])).unwrap()));
    }
    facts
}

fn call(value: &Value) -> Call {
    let purpose = match (&value["try"], &value["around"]) {
        (Value::Bool(true), _) => Purpose::DryRun,
        (_, Value::Bool(true)) => Purpose::Related,
        _ => Purpose::Subject,
    };
    let outcome = match text(&value["fault"]).as_str() {
        "" => Outcome::Refused(Box::new(serde_json::from_value(value["status"].clone()).unwrap())),
        "name" => Outcome::NoSuchHost("failed to lookup address information".to_owned()),
        "connection" => Outcome::NoConnection("Connection refused (os error 111)".to_owned()),
        "silence" => Outcome::Timeout("no answer within 5 s".to_owned()),
        "trust" => Outcome::UntrustedCertificate("invalid peer certificate: UnknownIssuer".to_owned()),
        "names" => Outcome::WrongServerName("certificate not valid for name \"a\"".to_owned()),
        "expired" => Outcome::CertificateExpired("certificate expired".to_owned()),
        "early" => Outcome::CertificateNotYetValid("certificate not valid yet".to_owned()),
        "stranger" => Outcome::NotAnApiServer("404: <html>".to_owned()),
        other => panic!("unknown fault {other}"),
    };
    Call { request: "GET /x".to_owned(), purpose, outcome }
}

/// Runs the rules as `why` does. The case's "observed" has the evidence that they request, by its description.
fn run(shared: &Value, case: &Value) -> Value {
    let mut facts = facts(shared, case);
    let client = list(&case["objects"]).find(|object| object["metadata"]["name"] == case["from"]).cloned().map(Object);
    loop {
        let result = match &client {
            Some(client) => json!(diagnose_connection(&facts, client)),
            None if case["scan"].is_array() => json!(scan(&facts)),
            None => json!(report(&facts)),
        };
        let needs = facts.take_needs();
        if needs.is_empty() {
            return result;
        }
        for need in needs {
            let observed = case["observed"].get(need.to_string()).cloned();
            facts.observe(need, observed.ok_or_else(|| "unavailable".to_owned()));
        }
    }
}

/// Describes how the report or scan differs from the expected one.
fn mismatch(case: &Value, result: &Value) -> Option<String> {
    let reasons = |key: &str| Value::from_iter(list(&result[key]).map(|finding| finding["reason"].clone()));
    let is_expected = match case.get("scan") {
        Some(expected) => *expected == reasons("findings"),
        None => case["answer"] == format!("{} {}", text(&result["component"]), text(&result["reason"])),
    };
    let json = result.to_string();
    let missing = list(&case["says"]).map(text).find(|expected| !json.contains(expected));
    let unwanted = list(&case["omits"]).map(text).find(|unwanted| json.contains(unwanted));
    let has_warnings = case.get("warns").is_none_or(|warns| *warns == reasons("warnings"));
    let is_right = is_expected && has_warnings && missing.is_none() && unwanted.is_none();
    (!is_right).then(|| format!("{}, without {missing:?}, with {unwanted:?}: {json}", text(&case["about"])))
}

fn check(file: &Path) -> (usize, Vec<String>) {
    let parsed = yaml::parse(&std::fs::read(file).unwrap()).unwrap().value;
    let cases: Vec<&Value> = list(&parsed["cases"]).collect();
    let check_case = |case: &&Value| mismatch(case, &run(&parsed["shared"], case));
    (cases.len(), cases.iter().filter_map(check_case).collect())
}

#[test]
fn every_case_gets_the_expected_diagnosis() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases");
    let (mut count, mut failures) = (0, Vec::new());
    for entry in std::fs::read_dir(directory).unwrap() {
        let (cases, mismatches) = check(&entry.unwrap().path());
        count += cases;
        failures.extend(mismatches);
    }
    assert!(failures.is_empty(), "{} of {count}:\n{}", failures.len(), failures.join("\n"));
    assert!(count > 70, "only {count} cases were found");
}

/// A caller with few permissions gets a less specific diagnosis, not a different one. An object is never reported
/// missing if its kind was not listed.
#[test]
fn unreadable_objects_are_not_reported_as_missing() {
    let pod = r#"{"kind": "Pod", "metadata": {"name": "p", "namespace": "default", "uid": "p"},
        "spec": {"nodeName": "n1"}, "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}"#;
    let mut facts = Facts::new(
        time::parse(NOW).unwrap(),
        Subject { kind: "Pod".into(), namespace: "default".into(), name: "p".into() },
    );
    facts.add_some("Pod", [Object(serde_json::from_str(pod).unwrap())]);
    assert_eq!(diagnose(&facts).component, Component::None);
    facts.add("Node", []);
    assert_eq!(diagnose(&facts).component, Component::Node);
}

#[test]
fn a_scan_groups_objects_by_their_root_cause() {
    let pod = |name: &str, node: &str| {
        let metadata = json!({"name": name, "namespace": name, "uid": name, "labels": {"app": "web"}});
        let status = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
        Object(json!({"metadata": metadata, "spec": {"nodeName": node}, "status": status}))
    };
    let node = |name: &str, ready: &str| {
        Object(
            json!({"metadata": {"name": name, "uid": name}, "status": {"conditions": [{"type": "Ready", "status": ready}]}}),
        )
    };
    let mut facts = Facts::new(time::parse(NOW).unwrap(), Subject::default());
    facts.add("Node", [node("up", "True"), node("down", "Unknown")]);
    facts.add("Pod", [pod("a", "down"), pod("b", "up"), pod("c", "down"), pod("d", "gone")]);
    let scan = scan(&facts);
    let affected = Vec::from_iter(scan.findings.iter().map(|finding| finding.affects.join(", ")));
    assert_eq!((scan.objects, affected), (6, vec!["Node down, Pod a/a, Pod c/c".to_owned(), "Pod d/d".to_owned()]));
}
