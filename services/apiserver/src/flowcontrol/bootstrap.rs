//! The default priority levels and flow schemas, which [`crate::controllers::flow_control`] maintains.

use serde_json::{Value, json};
use trireme_machinery::meta;

/// The API group of flow control objects.
pub(crate) const GROUP: &str = "flowcontrol.apiserver.k8s.io";
/// The annotation that specifies whether a suggested object is updated automatically.
pub(crate) const AUTOUPDATE: &str = "apf.kubernetes.io/autoupdate-spec";
const MANDATORY: [&str; 2] = ["exempt", "catch-all"];

/// Levels with queues: name, shares, lendable percent, queues, hand size.
const LEVELS: [(&str, i64, i64, i64, i64); 6] = [
    ("system", 30, 33, 64, 6),
    ("node-high", 40, 25, 64, 6),
    ("leader-election", 10, 0, 16, 4),
    ("workload-high", 40, 50, 128, 6),
    ("workload-low", 100, 90, 128, 6),
    ("global-default", 20, 50, 128, 6),
];
const QUEUE_LENGTH_LIMIT: i64 = 50;

/// A schema: name, level, precedence, distinguisher method, subjects, rules. A subject is prefixed with `u:` (user),
/// `g:` (group) or `s:` (service account in kube-system).
type Schema = (&'static str, &'static str, i64, &'static str, &'static [&'static str], Rules);
const SCHEMAS: [Schema; 11] = [
    ("exempt", "exempt", 1, "", &["g:system:masters"], Rules::Everything),
    (
        "catch-all",
        "catch-all",
        10_000,
        BY_USER,
        &["g:system:unauthenticated", "g:system:authenticated"],
        Rules::Everything,
    ),
    ("probes", "exempt", 2, "", &["g:system:unauthenticated", "g:system:authenticated"], Rules::Health),
    (
        "system-leader-election",
        "leader-election",
        100,
        BY_USER,
        &["u:system:kube-controller-manager", "u:system:kube-scheduler", "s:*"],
        Rules::Leases,
    ),
    ("system-node-high", "node-high", 400, BY_USER, &["g:system:nodes"], Rules::NodeStatus),
    ("system-nodes", "system", 500, BY_USER, &["g:system:nodes"], Rules::Everything),
    (
        "kube-controller-manager",
        "workload-high",
        800,
        BY_NAMESPACE,
        &["u:system:kube-controller-manager"],
        Rules::Everything,
    ),
    ("kube-scheduler", "workload-high", 800, BY_NAMESPACE, &["u:system:kube-scheduler"], Rules::Everything),
    ("kube-system-service-accounts", "workload-high", 900, BY_NAMESPACE, &["s:*"], Rules::Everything),
    ("service-accounts", "workload-low", 9000, BY_USER, &["g:system:serviceaccounts"], Rules::Everything),
    (
        "global-default",
        "global-default",
        9900,
        BY_USER,
        &["g:system:unauthenticated", "g:system:authenticated"],
        Rules::Everything,
    ),
];
const BY_USER: &str = "ByUser";
const BY_NAMESPACE: &str = "ByNamespace";

#[derive(Clone, Copy)]
enum Rules {
    Everything,
    Health,
    Leases,
    NodeStatus,
}

/// The mandatory levels, which exist even without an object.
pub(crate) fn mandatory_levels() -> Vec<Value> {
    levels().into_iter().filter(is_mandatory).collect()
}

/// The mandatory schemas, which exist even without an object.
pub(crate) fn mandatory_schemas() -> Vec<Value> {
    schemas().into_iter().filter(is_mandatory).collect()
}

/// Whether a level or schema is mandatory, and so must match its definition here.
pub(crate) fn is_mandatory(object: &Value) -> bool {
    MANDATORY.contains(&meta::name(object))
}

fn metadata(name: &str) -> Value {
    json!({"name": name, "annotations": {AUTOUPDATE: "true"}})
}

fn level(name: &str, spec: Value) -> Value {
    json!({"apiVersion": format!("{GROUP}/v1"), "kind": "PriorityLevelConfiguration", "metadata": metadata(name), "spec": spec})
}

/// All levels.
pub(crate) fn levels() -> Vec<Value> {
    let exempt = json!({"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}});
    let catch_all = json!({
        "type": "Limited",
        "limited": {"nominalConcurrencyShares": 5, "lendablePercent": 0, "limitResponse": {"type": "Reject"}},
    });
    let mut levels = vec![level("exempt", exempt), level("catch-all", catch_all)];
    levels.extend(LEVELS.iter().map(|(name, shares, lendable, queues, hand_size)| {
        let queuing = json!({"queues": queues, "handSize": hand_size, "queueLengthLimit": QUEUE_LENGTH_LIMIT});
        let limited = json!({
            "nominalConcurrencyShares": shares,
            "lendablePercent": lendable,
            "limitResponse": {"type": "Queue", "queuing": queuing},
        });
        level(name, json!({"type": "Limited", "limited": limited}))
    }));
    levels
}

/// All schemas.
pub(crate) fn schemas() -> Vec<Value> {
    SCHEMAS.iter().map(|row| schema(*row)).collect()
}

fn schema((name, level, precedence, distinguisher, subjects, rules): (&str, &str, i64, &str, &[&str], Rules)) -> Value {
    let subjects: Vec<Value> = subjects.iter().filter_map(|subject| subject_object(subject)).collect();
    let mut rule = rule_object(rules);
    rule["subjects"] = json!(subjects);
    let mut spec = json!({
        "priorityLevelConfiguration": {"name": level},
        "matchingPrecedence": precedence,
        "rules": [rule],
    });
    if !distinguisher.is_empty() {
        spec["distinguisherMethod"] = json!({"type": distinguisher});
    }
    json!({"apiVersion": format!("{GROUP}/v1"), "kind": "FlowSchema", "metadata": metadata(name), "spec": spec})
}

fn subject_object(subject: &str) -> Option<Value> {
    let (kind, name) = subject.split_once(':')?;
    Some(match kind {
        "u" => json!({"kind": "User", "user": {"name": name}}),
        "g" => json!({"kind": "Group", "group": {"name": name}}),
        _ => json!({"kind": "ServiceAccount", "serviceAccount": {"name": name, "namespace": "kube-system"}}),
    })
}

fn rule_object(rules: Rules) -> Value {
    let resource = |verbs: &[&str], group: &str, resources: &[&str], cluster_scope: bool| {
        let mut rule = json!({"verbs": verbs, "apiGroups": [group], "resources": resources, "namespaces": ["*"]});
        if cluster_scope {
            rule["clusterScope"] = json!(true);
        }
        rule
    };
    match rules {
        Rules::Everything => json!({
            "resourceRules": [resource(&["*"], "*", &["*"], true)],
            "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
        }),
        Rules::Health => {
            json!({"nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]}]})
        }
        Rules::Leases => json!({
            "resourceRules": [resource(&["get", "create", "update"], "coordination.k8s.io", &["leases"], false)],
        }),
        Rules::NodeStatus => json!({
            "resourceRules": [
                resource(&["*"], "", &["nodes", "nodes/status"], true),
                resource(&["*"], "coordination.k8s.io", &["leases"], false),
            ],
        }),
    }
}
