//! Tests of RBAC, the Node authorizer, escalation, impersonation and service account tokens.

use std::sync::Arc;

use serde_json::{Value, json};
use trireme_kinds::Registry;

use super::authorizer::{Decider, Mode, NamedAuthorizer};
use super::node::NodeAuthorizer;
use super::rbac::{GROUP, Rbac};
use super::testing::Objects;
use super::{Attributes, Authorizer, escalation, impersonation, policy};
use crate::types::{Reader, UserInfo};

fn authorizer(objects: &Arc<Objects>) -> Decider {
    let reader: Arc<dyn Reader> = objects.clone();
    let registry = Registry::builtin();
    let node = NodeAuthorizer::new(reader.clone(), registry, policy::node_rules());
    let rbac = Arc::new(Rbac::new(reader, registry).unwrap());
    let named_authorizer = |name: &str, mode| NamedAuthorizer { name: name.to_owned(), mode };
    let chain =
        vec![named_authorizer("node", Mode::Node(Arc::new(node))), named_authorizer("rbac", Mode::Rbac(rbac.clone()))];
    Authorizer::new(chain, rbac).decider()
}

fn policy_objects() -> Vec<Value> {
    let roles = policy::roles().iter().map(policy::Role::object).collect::<Vec<_>>();
    roles.into_iter().chain(policy::bindings().iter().map(policy::Binding::object)).collect()
}

fn role(name: &str, rules: Value) -> Value {
    json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": name, "namespace": "ns"}, "rules": rules})
}

fn binding(role: &str, subject: Value) -> Value {
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
        "metadata": {"name": "b", "namespace": "ns"},
        "roleRef": {"apiGroup": GROUP, "kind": "Role", "name": role},
        "subjects": [subject],
    })
}

#[test]
fn role_binding_applies_in_its_namespace_with_a_reason() {
    let rules = json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}]);
    let objects = Objects::new([role("r", rules), binding("r", json!({"kind": "User", "name": "alice"}))]);
    let authorizer = authorizer(&objects);
    let alice = UserInfo::new("alice", &[]);
    let get = Attributes::resource("get", "", "pods").for_object("ns", "x");
    let decision = authorizer.authorize(&alice, &get);
    assert!(decision.allowed());
    assert_eq!(decision.reason, "RBAC: allowed by RoleBinding \"b/ns\" of Role \"r\" to User \"alice\"");
    assert!(!authorizer.authorize(&alice, &get.for_object("other", "x")).allowed());
    let list = Attributes::resource("list", "", "pods").for_object("ns", "");
    let status = authorizer.authorize(&alice, &list).rejection(&alice, &list).unwrap();
    let text =
        "pods is forbidden: User \"alice\" cannot list resource \"pods\" in API group \"\" in the namespace \"ns\"";
    assert_eq!((status.code, status.message.as_str()), (403, text));
}

#[test]
fn cluster_role_binding_cannot_grant_a_role() {
    let mut cluster_binding = binding("r", json!({"kind": "User", "name": "alice"}));
    cluster_binding["kind"] = json!("ClusterRoleBinding");
    cluster_binding["metadata"] = json!({"name": "b"});
    let rules = json!([{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]);
    let mut same_name = role("r", rules.clone());
    same_name["kind"] = json!("ClusterRole");
    same_name["metadata"] = json!({"name": "r"});
    let authorizer = authorizer(&Objects::new([role("r", rules), same_name, cluster_binding]));
    let alice = UserInfo::new("alice", &[]);
    for namespace in ["ns", ""] {
        let get = Attributes::resource("get", "", "pods").for_object(namespace, "x");
        let decision = authorizer.authorize(&alice, &get);
        assert_eq!(decision.reason, "rbac: RBAC: role.rbac.authorization.k8s.io \"r\" not found");
        assert!(!decision.allowed() && authorizer.rbac().rules_for(&alice, namespace).0.is_empty());
    }
}

#[test]
fn new_role_applies_immediately() {
    let objects = Objects::new([binding("r", json!({"kind": "ServiceAccount", "name": "sa"}))]);
    let authorizer = authorizer(&objects);
    let account = UserInfo::new("system:serviceaccount:ns:sa", &[]);
    let get = Attributes::resource("get", "", "pods").for_object("ns", "x");
    let before = authorizer.authorize(&account, &get);
    assert_eq!(before.reason, "rbac: RBAC: role.rbac.authorization.k8s.io \"r\" not found");
    objects.put(role("r", json!([{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}])));
    assert!(authorizer.authorize(&account, &get).allowed());
}

#[test]
fn default_roles_cover_the_components() {
    let objects = Objects::new(policy_objects());
    let authorizer = authorizer(&objects);
    let is_allowed = |user: &UserInfo, verb: &str, group: &str, resource: &str| {
        authorizer.authorize(user, &Attributes::resource(verb, group, resource).for_object("ns", "x")).allowed()
    };
    let scheduler = UserInfo::new("system:kube-scheduler", &["system:authenticated"]);
    assert!(is_allowed(&scheduler, "list", "", "nodes"));
    assert!(!is_allowed(&scheduler, "delete", "", "nodes"));
    let binding =
        Attributes { subresource: "binding", ..Attributes::resource("create", "", "pods").for_object("ns", "x") };
    assert!(authorizer.authorize(&scheduler, &binding).allowed());
    let deployments = UserInfo::new("system:serviceaccount:kube-system:deployment-controller", &[]);
    assert!(is_allowed(&deployments, "create", "apps", "replicasets"));
    let anonymous = UserInfo::anonymous();
    assert!(authorizer.authorize(&anonymous, &Attributes::path("get", "/readyz")).allowed());
    assert!(!is_allowed(&anonymous, "list", "", "pods"));
}

#[test]
fn roles_aggregate_without_a_controller() {
    let mut objects = policy_objects();
    let mut grant = binding("view", json!({"kind": "User", "name": "alice"}));
    grant["roleRef"]["kind"] = json!("ClusterRole");
    grant["roleRef"]["name"] = json!("admin");
    objects.push(grant);
    let authorizer = authorizer(&Objects::new(objects));
    let alice = UserInfo::new("alice", &[]);
    // admin ← edit ← view
    assert!(
        authorizer.authorize(&alice, &Attributes::resource("get", "", "configmaps").for_object("ns", "x")).allowed()
    );
    assert!(
        authorizer
            .authorize(&alice, &Attributes::resource("create", "apps", "deployments").for_object("ns", ""))
            .allowed()
    );
    assert!(!authorizer.authorize(&alice, &Attributes::resource("list", "", "nodes")).allowed());
}

#[test]
fn node_may_read_objects_its_pods_reference() {
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "ns"},
        "spec": {"nodeName": "n1", "serviceAccountName": "sa", "volumes": [{"name": "v", "secret": {"secretName": "s"}}]},
    });
    let authorizer = authorizer(&Objects::new([pod]));
    let node = |name: &str| UserInfo::new(format!("system:node:{name}"), &["system:nodes"]);
    let secret = Attributes::resource("get", "", "secrets").for_object("ns", "s");
    assert!(authorizer.authorize(&node("n1"), &secret).allowed());
    let decision = authorizer.authorize(&node("n2"), &secret);
    assert_eq!(decision.reason, "node: no relationship found between node 'n2' and this object");
    let token = Attributes {
        subresource: "token",
        ..Attributes::resource("create", "", "serviceaccounts").for_object("ns", "sa")
    };
    assert!(authorizer.authorize(&node("n1"), &token).allowed());
    assert!(!authorizer.authorize(&node("n2"), &token).allowed());
    let get_node = Attributes::resource("get", "", "nodes").for_object("", "n1");
    assert!(
        authorizer.authorize(&node("n1"), &get_node).allowed()
            && !authorizer.authorize(&node("n2"), &get_node).allowed()
    );
}

#[test]
fn node_may_read_objects_its_volumes_reference() {
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "ns"},
        "spec": {"nodeName": "n1", "volumes": [{"name": "v", "ephemeral": {"volumeClaimTemplate": {}}}]},
    });
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "pv"},
        "spec": {
            "claimRef": {"namespace": "ns", "name": "p-v"},
            "csi": {"driver": "d", "nodeStageSecretRef": {"namespace": "other", "name": "s"}},
        },
    });
    let authorizer = authorizer(&Objects::new([pod, volume]));
    let node = |name: &str| UserInfo::new(format!("system:node:{name}"), &["system:nodes"]);
    let can_get = |node: &UserInfo, resource: &'static str, namespace: &str, name: &str| {
        authorizer.authorize(node, &Attributes::resource("get", "", resource).for_object(namespace, name)).allowed()
    };
    let (owner, other) = (node("n1"), node("n2"));
    assert!(
        can_get(&owner, "persistentvolumeclaims", "ns", "p-v")
            && !can_get(&other, "persistentvolumeclaims", "ns", "p-v")
    );
    assert!(can_get(&owner, "persistentvolumes", "", "pv") && !can_get(&other, "persistentvolumes", "", "pv"));
    assert!(can_get(&owner, "secrets", "other", "s") && !can_get(&other, "secrets", "other", "s"));
    assert!(!can_get(&owner, "secrets", "ns", "s") && !can_get(&owner, "secrets", "other", "d"));
}

#[test]
fn node_may_read_its_own_certificate_requests() {
    let request = json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "PodCertificateRequest",
        "metadata": {"name": "r", "namespace": "ns"}, "spec": {"nodeName": "n1"},
    });
    let authorizer = authorizer(&Objects::new([request]));
    let node = |name: &str| UserInfo::new(format!("system:node:{name}"), &["system:nodes"]);
    let request = |verb: &'static str| Attributes::resource(verb, "certificates.k8s.io", "podcertificaterequests");
    let get = request("get").for_object("ns", "r");
    assert!(authorizer.authorize(&node("n1"), &get).allowed() && !authorizer.authorize(&node("n2"), &get).allowed());
    let decision = authorizer.authorize(&node("n1"), &request("list"));
    assert!(!decision.allowed());
    assert_eq!(decision.reason, "node: can only list/watch podcertificaterequests with nodeName field selector");
    let update_status = Attributes { subresource: "status", ..request("update").for_object("ns", "r") };
    assert!(!authorizer.authorize(&node("n1"), &update_status).allowed());
    assert!(authorizer.authorize(&node("n1"), &request("create").for_object("ns", "")).allowed());
}

#[test]
fn prevents_privilege_escalation() {
    let rules = json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}]);
    let objects = Objects::new([role("r", rules), binding("r", json!({"kind": "User", "name": "alice"}))]);
    let authorizer = authorizer(&objects);
    let alice = UserInfo::new("alice", &["g"]);
    let write = |verbs: Value| {
        let object = role("new", json!([{"verbs": verbs, "apiGroups": [""], "resources": ["pods"]}]));
        let write = escalation::Write {
            user: &alice,
            resource: "roles",
            namespace: "ns",
            name: "",
            object: &object,
            old: None,
        };
        escalation::check(&authorizer, &write)
    };
    assert!(write(json!(["get"])).is_ok());
    let status = write(json!(["get", "delete"])).unwrap_err();
    let text = "roles.rbac.authorization.k8s.io \"new\" is forbidden: user \"alice\" (groups=[\"g\"]) is attempting to grant RBAC \
                permissions not currently held:\n{APIGroups:[\"\"], Resources:[\"pods\"], Verbs:[\"delete\"]}";
    assert_eq!(status.message, text);
}

#[test]
fn impersonation_requires_permission() {
    let authorizer = authorizer(&Objects::new([]));
    let headers =
        [("Impersonate-User".to_owned(), "bob".to_owned()), ("Impersonate-Group".to_owned(), "devs".to_owned())];
    let request = Attributes::resource("get", "", "pods").for_object("ns", "x");
    let admin = UserInfo::new("admin", &["system:masters"]);
    let bob = impersonation::impersonated_user(&authorizer, &admin, &request, &headers).unwrap().unwrap();
    assert_eq!(bob.user, UserInfo::new("bob", &["devs", "system:authenticated"]));
    assert_eq!(bob.constraint, "impersonate:user-info");
    assert_eq!(impersonation::impersonated_user(&authorizer, &admin, &request, &[]), Ok(None));
    let status =
        impersonation::impersonated_user(&authorizer, &UserInfo::new("eve", &[]), &request, &headers).unwrap_err();
    assert_eq!(status.code, 403);
}
