//! Sends generated Pods through both paths. `PROPTEST_RNG_SEED` and `PROPTEST_CASES` select other and more of them.

use std::cell::Cell;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::{Config, RngSeed, TestCaseResult, TestRunner, contextualize_config};
use serde_json::{Value, json};
use trireme_kinds::Registry;
use trireme_machinery::codec::protobuf;
use trireme_machinery::tree;

use super::both_paths::{Create, Server};

const SEED: u64 = 1;
const CASES: u32 = 96;

/// Admission treats a Pod differently in each. Each exists once for the fast path and once for the ordinary path.
const NAMESPACES: [&str; 4] = ["plain", "limited", "accounts", "restricted"];
/// It takes this many equal requests to fill in every part of a template.
const WARM_UP: usize = 3;
/// Looks like the name of a token volume, which the fast path replaces in the template's text.
const TOKEN_LOOKALIKE: &str = "kube-api-access-bcdfg";

const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// Requests that differ only in their names and namespaces.
#[derive(Debug, Clone)]
struct Case {
    pod: Value,
    content_type: &'static str,
    user_agent: &'static str,
    query: String,
    /// The namespace of the Pods that fill in the template.
    home: &'static str,
    /// The Pods after those.
    replicas: Vec<Replica>,
}

#[derive(Debug, Clone)]
struct Replica {
    /// `None` for the case's home namespace.
    namespace: Option<&'static str>,
    /// The end of its name.
    suffix: String,
}

// === Strategies ===

/// Text that needs escapes in JSON, or that looks like the members that the fast path replaces.
fn text() -> impl Strategy<Value = String> {
    let pieces = vec![
        "a",
        "é",
        "😀",
        "\"",
        "\\",
        "\n",
        "\u{0}",
        "\u{7f}",
        "\u{2028}",
        "<&>",
        "/",
        "name",
        "time",
        "\"name\":\"",
        "\"time\":\"",
        "\\u0022",
        TOKEN_LOOKALIKE,
    ];
    vec(select(pieces), 0..4).prop_map(|pieces| pieces.concat())
}

fn container(name: &'static str) -> impl Strategy<Value = Value> {
    let resources = select(vec![
        json!({}),
        json!({"requests": {"cpu": "0.1"}}),
        json!({"limits": {"cpu": "500m", "memory": "1024Ki"}}),
        json!({"limits": {"cpu": 2}}),
    ]);
    let variables = btree_map(select(vec!["name", "time", "A\"B", "A\\B"]), text(), 0..3);
    (vec(text(), 0..3), variables, resources).prop_map(move |(args, variables, resources)| {
        let env: Vec<_> = variables.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
        json!({"name": name, "image": "web:1", "args": args, "env": env, "resources": resources})
    })
}

/// Merge patches that leave a Pod valid, or that only admission may reject.
fn features() -> Vec<Value> {
    let term = json!({"topologyKey": "zone", "labelSelector": {}, "matchLabelKeys": ["app"]});
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "a\"b", "uid": "1", "controller": true});
    vec![
        json!({"metadata": {"ownerReferences": [owner], "finalizers": ["example.com/name"]}}),
        json!({"metadata": {"uid": "mine", "creationTimestamp": "2020-01-01T00:00:00Z", "generation": 7}}),
        json!({"spec": {"priorityClassName": "high"}}),
        json!({"spec": {"serviceAccountName": "builder"}}),
        json!({"spec": {"automountServiceAccountToken": false}}),
        json!({"spec": {"nodeName": "n1"}}),
        json!({"spec": {"schedulingGates": [{"name": "name"}]}}),
        json!({"spec": {"hostNetwork": true, "tolerations": [{"operator": "Exists"}]}}),
        json!({"spec": {"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}}),
        json!({"spec": {"volumes": [{"name": "name"}, {"name": "time", "configMap": {"name": "name", "items": []}}]}}),
        json!({"spec": {"volumes": [{"name": TOKEN_LOOKALIKE, "emptyDir": {}}]}}),
        json!({"spec": {"imagePullSecrets": [{"name": TOKEN_LOOKALIKE}], "nodeSelector": {}}}),
        json!({"status": {"phase": "Running", "podIP": "10.0.0.1"}}),
    ]
}

/// Merge patches that make a Pod invalid, cause a warning, or rule out a shortcut in another way.
fn obstacles() -> Vec<Value> {
    let claim = json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    let manager = json!({"manager": "other", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1",
        "fieldsV1": {"f:metadata": {"f:labels": {}}}, "time": "2020-01-01T00:00:00Z"});
    vec![
        json!({"metadata": {"labels": {"app": "not \"valid\""}}}),
        json!({"metadata": {"annotations": {"controller.kubernetes.io/pod-deletion-cost": "x"}}}),
        json!({"metadata": {"managedFields": [manager]}}),
        json!({"metadata": {"resourceVersion": "1"}}),
        json!({"spec": {"containers": []}}),
        json!({"spec": {"restartPolicy": "Sometimes"}}),
        json!({"spec": {"priorityClassName": "missing"}}),
        json!({"spec": {"unknown": 1}}),
        json!({"spec": {"resources": {"claims": []}}}),
        json!({"spec": {"nodeSelector": {"beta.kubernetes.io/os": "linux"}}}),
        json!({"spec": {"volumes": [{"name": "data", "ephemeral": {"volumeClaimTemplate": claim}}]}}),
    ]
}

fn pod() -> impl Strategy<Value = Value> {
    let labels =
        btree_map(select(vec!["app", "name", "time", "a.b/c"]), select(vec!["", "web", TOKEN_LOOKALIKE]), 0..3);
    let annotations = btree_map(select(vec!["name", "time", "example.com/Note"]), text(), 0..3);
    let containers = (container("name"), prop::option::of(container("time")), prop::option::of(container("init")));
    let patches = (subsequence(features(), 0..4), prop::option::weighted(0.25, select(obstacles())));

    (labels, annotations, containers, patches).prop_map(|(labels, annotations, containers, (features, obstacle))| {
        let (first, second, init) = containers;
        let containers: Vec<_> = [first].into_iter().chain(second).collect();
        let mut pod = json!({
            "metadata": {"labels": labels, "annotations": annotations},
            "spec": {"containers": containers, "initContainers": Vec::from_iter(init)},
        });

        for patch in features.iter().chain(&obstacle) {
            merge(&mut pod, patch);
        }
        pod
    })
}

fn merge(target: &mut Value, patch: &Value) {
    match patch {
        Value::Object(members) if target.is_object() => {
            for (name, member) in members {
                merge(&mut target[name], member);
            }
        }
        _ => target.clone_from(patch),
    }
}

fn replica() -> impl Strategy<Value = Replica> {
    // A name that is no DNS label gets a warning, and one that is no DNS subdomain an error.
    let suffix = prop_oneof![
        4 => "[a-z]{0,8}",
        1 => select(vec![".a", "-", "A", "\"", "\\", "é", "\",\"name\":\"a"]).prop_map(str::to_owned),
        1 => select(vec![60, 240, 260]).prop_map(|length| "a".repeat(length)),
    ];
    (prop::option::of(select(&NAMESPACES[..])), suffix).prop_map(|(namespace, suffix)| Replica { namespace, suffix })
}

fn query() -> impl Strategy<Value = String> {
    let manager = select(vec!["", "", "time", "a\"b\\é", "\"time\":\""]);
    let option = select(vec!["fieldValidation=Strict", "fieldValidation=Ignore", "dryRun=All"]);
    (manager, prop::option::weighted(0.25, option)).prop_map(|(manager, option)| {
        let manager = percent_encoding::utf8_percent_encode(manager, percent_encoding::NON_ALPHANUMERIC);
        format!("fieldManager={manager}&{}", option.unwrap_or_default())
    })
}

fn case() -> impl Strategy<Value = Case> {
    let content_type = select(vec![JSON, JSON, JSON, YAML, PROTOBUF]);
    let user_agent = select(vec!["kubectl", "", "a \"b\" \\"]);
    let home = select(vec!["plain", "plain", "limited", "accounts"]);
    (pod(), content_type, user_agent, query(), home, vec(replica(), 3..6)).prop_map(
        |(pod, content_type, user_agent, query, home, replicas)| Case {
            pod,
            content_type,
            user_agent,
            query,
            home,
            replicas,
        },
    )
}

// === The test ===

/// Creates the objects that admission reads.
async fn populate(server: &Server) {
    let class = json!({"metadata": {"name": "high"}, "value": 1000, "preemptionPolicy": "Never"});
    server.add("/apis/scheduling.k8s.io/v1/priorityclasses", &class).await;
    let node = json!({"metadata": {"name": "n1", "labels": {"topology.kubernetes.io/zone": "z"}}});
    server.add("/api/v1/nodes", &node).await;

    for path in ["fast", "ordinary"] {
        for namespace in ["plain", "limited", "accounts"] {
            server.namespace(&format!("{namespace}-{path}")).await;
        }
        let collection = |namespace: &str, resource: &str| format!("/api/v1/namespaces/{namespace}-{path}/{resource}");

        let limits = json!([{"type": "Container", "defaultRequest": {"cpu": "200m"}, "max": {"cpu": "1"}}]);
        let range = json!({"metadata": {"name": "range"}, "spec": {"limits": limits}});
        server.add(&collection("limited", "limitranges"), &range).await;

        let builder = json!({"metadata": {"name": "builder"}});
        server.add(&collection("plain", "serviceaccounts"), &builder).await;
        let builder = json!({"metadata": {"name": "builder"}, "automountServiceAccountToken": false});
        server.add(&collection("accounts", "serviceaccounts"), &builder).await;

        let labels =
            json!({"pod-security.kubernetes.io/enforce": "baseline", "pod-security.kubernetes.io/warn": "restricted"});
        let restricted = json!({"metadata": {"name": format!("restricted-{path}"), "labels": labels}});
        server.add("/api/v1/namespaces", &restricted).await;
        let account = json!({"metadata": {"name": "default"}, "imagePullSecrets": [{"name": "registry"}]});
        server.add(&collection("restricted", "serviceaccounts"), &account).await;
    }
}

/// The body of a replica. Only JSON requests with different names share a template, so the others have none.
fn encode(case: &Case, prefix: &str, name: &str) -> Vec<u8> {
    let mut pod = case.pod.clone();
    pod["metadata"]["generateName"] = json!(prefix);
    if case.content_type == JSON {
        pod["metadata"]["name"] = json!(name);
    }

    if case.content_type == PROTOBUF {
        let kind = Registry::builtin().by_resource("", "v1", "pods").unwrap();
        tree::remove(&mut pod, &["spec", "unknown"]);
        return protobuf::body("v1", "Pod", |writer| writer.message(&kind.schema, kind.ty, &pod));
    }
    // JSON is YAML too.
    pod.to_string().into_bytes()
}

/// Creates each replica on both paths. `run` sets the names apart from those of earlier cases.
async fn compare(server: &Server, case: &Case, run: usize) -> TestCaseResult {
    let prefix = format!("web{run}-");
    let warm_up = vec![Replica { namespace: None, suffix: String::new() }; WARM_UP];

    for (index, replica) in warm_up.iter().chain(&case.replicas).enumerate() {
        let namespace = replica.namespace.unwrap_or(case.home);
        let fast = Create {
            namespace: format!("{namespace}-fast"),
            query: case.query.clone(),
            user_agent: format!("{}/fast", case.user_agent),
            content_type: case.content_type,
            body: encode(case, &prefix, &format!("pod{run}-{index}{}", replica.suffix)),
        };
        // A request with a new user agent has no template. The manager's name ends at the slash, so it is the same.
        let ordinary = Create {
            namespace: format!("{namespace}-ordinary"),
            user_agent: format!("{}/{index}", case.user_agent),
            ..fast.clone()
        };

        let (fast, ordinary) = tokio::join!(server.create(&fast), server.create(&ordinary));
        prop_assert_eq!(fast, ordinary, "replica {}", index);
    }
    Ok(())
}

#[test]
fn generated_pods_have_the_same_outcome_on_both_paths() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let server = runtime.block_on(Server::start());
    runtime.block_on(populate(&server));

    let config = Config {
        cases: CASES,
        rng_seed: RngSeed::Fixed(SEED),
        max_shrink_iters: 100,
        failure_persistence: None,
        ..Config::default()
    };
    let runs = Cell::new(0);
    let result = TestRunner::new(contextualize_config(config)).run(&case(), |case| {
        runs.set(runs.get() + 1);
        runtime.block_on(compare(&server, &case, runs.get()))
    });
    if let Err(failure) = result {
        panic!("{failure}");
    }

    server.assert_taken(&[("text", 50), ("managed-fields-text", 20), ("validation", 30), ("rejected", 20)]);
}
