//! Guards against indirect ways of gaining access.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use trireme_pki::{AuthorityName, Identity, Pki};
use trireme_proto::resources::v1::Request;
use trireme_testkit::poll;

use crate::harness::{Answer, Cluster, TIMEOUT};

const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/a/leases/l";

/// Retries until the response is as wanted, because authorization and admission see changes with a short delay.
pub(crate) async fn until(what: &str, ask: impl AsyncFn() -> Answer, wanted: impl Fn(&Answer) -> bool) -> Answer {
    let look = async || Some(ask().await).filter(|answer| wanted(answer));
    match poll::found(what, TIMEOUT, look).await {
        Ok(answer) => answer,
        Err(error) => panic!("{error}: {:?}", ask().await),
    }
}

/// Grants all users a rule in a namespace, or cluster-wide if it is empty, and waits until it takes effect.
pub(crate) async fn grant(cluster: &Cluster, namespace: &str, rule: Value) {
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let metadata = json!({"generateName": "granted-"});
    let role = cluster.post(&format!("{rbac}/clusterroles"), &json!({"metadata": metadata, "rules": [rule]})).await;
    let binding = json!({
        "metadata": metadata,
        "roleRef": {"kind": "ClusterRole", "name": role.json()["metadata"]["name"]},
        "subjects": [{"kind": "Group", "name": "system:authenticated"}],
    });
    let bindings = match namespace {
        "" => format!("{rbac}/clusterrolebindings"),
        _ => format!("{rbac}/namespaces/{namespace}/rolebindings"),
    };
    let bound = cluster.post(&bindings, &binding).await;
    assert_eq!(bound.status, 201, "{}", bound.text);
    // This returns once the cache has the binding.
    assert_eq!(cluster.get(&format!("{bindings}?resourceVersion={}", bound.version())).await.status, 200);
}

/// Grants alice these verbs on Leases.
async fn allow(cluster: &Cluster, verbs: &Value) {
    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/a";
    let rule = json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs});
    cluster.delete(&format!("{rbac}/roles/r")).await;
    let role = json!({"metadata": {"name": "r"}, "rules": [rule]});
    assert_eq!(cluster.post(&format!("{rbac}/roles"), &role).await.status, 201);
    let binding = json!({
        "metadata": {"name": "r"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "r"},
        "subjects": [{"kind": "User", "name": "alice", "apiGroup": "rbac.authorization.k8s.io"}],
    });
    cluster.post(&format!("{rbac}/rolebindings"), &binding).await;
}

#[tokio::test]
async fn an_update_that_creates_takes_the_right_to_create() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    allow(&cluster, &json!(["update", "patch"])).await;
    let alice = [("impersonate-user", "alice")];
    let lease = json!({"metadata": {"name": "l", "namespace": "a"}, "spec": {"holderIdentity": "me"}}).to_string();
    let cannot_update = |answer: &Answer| answer.status == 403 && answer.message().contains("cannot update");
    let put = async || cluster.send("PUT", LEASE, &alice, &lease).await;
    let refused = until("may update", put, |answer| !cannot_update(answer)).await;
    assert_eq!((refused.status, refused.reason().as_str()), (403, "Forbidden"), "{}", refused.text);
    let why = "leases.coordination.k8s.io \"l\" is forbidden: User \"alice\" cannot create resource \"leases\" in API group \
               \"coordination.k8s.io\" in the namespace \"a\"";
    assert_eq!(refused.message(), why);
    assert_eq!(cluster.get(LEASE).await.status, 404);

    allow(&cluster, &json!(["update", "create"])).await;
    until("may create", put, |answer| answer.status == 201).await;
    // Changing an existing object requires no extra permission.
    allow(&cluster, &json!(["patch"])).await;
    let headers = [alice[0], ("content-type", "application/merge-patch+json")];
    let patch = json!({"spec": {"holderIdentity": "you"}}).to_string();
    let changed = async || cluster.send("PATCH", LEASE, &headers, &patch).await;
    until("may patch", changed, |answer| answer.status != 403).await;
    assert_eq!(cluster.get(LEASE).await.json()["spec"]["holderIdentity"], "you");
}

#[tokio::test]
async fn a_patch_makes_nothing() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let patch = json!({"spec": {"holderIdentity": "me"}});
    let missing = cluster.merge(LEASE, &patch).await;
    assert_eq!((missing.status, missing.reason().as_str()), (404, "NotFound"), "{}", missing.text);
    assert_eq!(missing.message(), "leases.coordination.k8s.io \"l\" not found");
}

/// A running Pod.
async fn pod(cluster: &Cluster, ip: &str) -> Value {
    let account = json!({"metadata": {"name": "default"}});
    cluster.post("/api/v1/namespaces/a/serviceaccounts", &account).await;
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}]});
    let made = json!({"metadata": {"name": "p", "labels": {"app": "p"}}, "spec": spec});
    let made = cluster.post("/api/v1/namespaces/a/pods", &made).await;
    assert_eq!(made.status, 201, "{}", made.text);
    let ready = json!([{"type": "Ready", "status": "True"}]);
    let status = json!({"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "conditions": ready});
    let running = cluster.merge("/api/v1/namespaces/a/pods/p/status", &json!({"status": status})).await;
    assert_eq!(running.status, 200, "{}", running.text);
    running.json()
}

#[tokio::test]
async fn the_proxy_leads_neither_to_the_server_nor_to_its_link() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    // The target that must not be reached, which here is the server itself.
    let port = cluster.https;
    let not_allowed = |answer: &Answer| {
        assert_eq!((answer.status, answer.message().as_str()), (400, "address not allowed"), "{}", answer.text);
    };
    pod(&cluster, "127.0.0.1").await;
    not_allowed(&cluster.get(&format!("/api/v1/namespaces/a/pods/https:p:{port}/proxy/version")).await);

    let addresses = json!([{"type": "InternalIP", "address": "127.0.0.1"}]);
    let endpoints = json!({"kubeletEndpoint": {"Port": port}});
    let status = json!({"addresses": addresses, "daemonEndpoints": endpoints});
    let node = cluster.post("/api/v1/nodes", &json!({"metadata": {"name": "n"}, "status": status})).await;
    assert_eq!(node.status, 201, "{}", node.text);
    for node in ["n".to_owned(), format!("n:{port}"), format!("https:n:{port}")] {
        not_allowed(&cluster.get(&format!("/api/v1/nodes/{node}/proxy/version")).await);
    }

    // An address is not treated as a Pod's just because a slice lists it.
    let service = json!({"metadata": {"name": "s"}, "spec": {"ports": [{"port": 80}]}});
    assert_eq!(cluster.post("/api/v1/namespaces/a/services", &service).await.status, 201);
    let labels = json!({"kubernetes.io/service-name": "s"});
    let slice = json!({
        "metadata": {"name": "s", "labels": labels},
        "addressType": "IPv4",
        "ports": [{"name": "", "port": port}],
        "endpoints": [{"addresses": ["192.0.2.7"]}],
    });
    let made = cluster.post("/apis/discovery.k8s.io/v1/namespaces/a/endpointslices", &slice).await;
    assert_eq!(made.status, 201, "{}", made.text);
    let none = cluster.get("/api/v1/namespaces/a/services/s/proxy/").await;
    assert_eq!((none.status, none.message().as_str()), (503, "no endpoints available for service \"s\""));
}

#[tokio::test]
async fn only_an_eviction_that_is_made_costs_budget() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let pod = pod(&cluster, "192.0.2.7").await;
    let budgets = "/apis/policy/v1/namespaces/a/poddisruptionbudgets";
    let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"app": "p"}}});
    let budget = json!({"metadata": {"name": "b"}, "spec": spec});
    assert_eq!(cluster.post(budgets, &budget).await.status, 201);
    let status = json!({
        "observedGeneration": 1,
        "disruptionsAllowed": 1,
        "currentHealthy": 6,
        "desiredHealthy": 1,
        "expectedPods": 6,
    });
    let allowed = cluster.merge(&format!("{budgets}/b/status"), &json!({"status": status})).await;
    assert_eq!(allowed.status, 200, "{}", allowed.text);
    let evict = async |preconditions: Value| {
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": "p"},
            "deleteOptions": {"preconditions": preconditions},
        });
        cluster.post("/api/v1/namespaces/a/pods/p/eviction", &eviction).await
    };
    let left = async || cluster.get(&format!("{budgets}/b")).await.json()["status"]["disruptionsAllowed"].clone();
    for preconditions in [json!({"uid": "other"}), json!({"resourceVersion": "1"})] {
        let refused = evict(preconditions).await;
        assert_eq!((refused.status, refused.reason().as_str()), (409, "Conflict"), "{}", refused.text);
        assert!(refused.message().contains("in the precondition"), "{}", refused.text);
    }
    for (namespace, options, code) in [
        ("b", json!({}), 400),
        ("a", json!({"propagationPolicy": "Sideways"}), 422),
        ("a", json!({"ignoreStoreReadErrorWithClusterBreakingPotential": true}), 422),
        ("a", json!({"dryRun": ["All"]}), 201),
    ] {
        let metadata = json!({"name": "p", "namespace": namespace});
        let body =
            json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata, "deleteOptions": options});
        assert_eq!(cluster.post("/api/v1/namespaces/a/pods/p/eviction", &body).await.status, code, "{body}");
    }
    assert_eq!(left().await, 1);
    let evicted = evict(json!({"uid": pod["metadata"]["uid"]})).await;
    assert_eq!(evicted.status, 201, "{}", evicted.text);
    assert_eq!(left().await, 0);
    let budget = cluster.get(&format!("{budgets}/b")).await.json();
    let said =
        ["type", "status", "reason", "observedGeneration"].map(|field| &budget["status"]["conditions"][0][field]);
    assert_eq!(json!(said), json!(["DisruptionAllowed", "False", "InsufficientPods", 1]));
}

#[tokio::test]
async fn a_node_names_no_claims_and_no_other_node() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    pod(&cluster, "192.0.2.7").await;
    let node = [("impersonate-user", "system:node:n"), ("impersonate-group", "system:nodes")];
    let patching = [node[0], node[1], ("content-type", "application/merge-patch+json")];
    let claim = json!({"resourceClaimName": "other"});
    for (status, what) in [
        (json!({"extendedResourceClaimStatus": claim}), "extended resource claim status"),
        (json!({"nodeAllocatableResourceClaimStatuses": [claim]}), "node allocatable resource claim statuses"),
    ] {
        let patch = json!({"status": status}).to_string();
        let refused = cluster.send("PATCH", "/api/v1/namespaces/a/pods/p/status", &patching, &patch).await;
        assert_eq!(refused.message(), format!("pods \"p\" is forbidden: node \"n\" cannot update {what}"));
    }
    let ask = async |name: &str| {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        let pem = params.serialize_request(&rcgen::KeyPair::generate().unwrap()).unwrap().pem().unwrap();
        let request = BASE64_STANDARD.encode(pem);
        let spec =
            json!({"request": request, "signerName": "kubernetes.io/kubelet-serving", "usages": ["server auth"]});
        let body = json!({"metadata": {"name": "r"}, "spec": spec}).to_string();
        cluster.send("POST", "/apis/certificates.k8s.io/v1/certificatesigningrequests", &node, &body).await
    };
    assert!(ask("system:node:m").await.message().ends_with("can only create a node CSR with CN=system:node:n"));
    assert_eq!(ask("system:node:n").await.status, 201);
}

#[tokio::test]
async fn without_privileged_containers_there_are_none() {
    let cluster = Cluster::start_with(&["--allow-privileged=false"]).await;
    cluster.namespace("a").await;
    cluster.post("/api/v1/namespaces/a/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let spec = |privileged: bool| {
        let container = json!({"name": "c", "image": "i", "securityContext": {"privileged": privileged}});
        json!({"containers": [container]})
    };
    let pod = |privileged: bool| json!({"metadata": {"name": "p"}, "spec": spec(privileged)});
    let refused = cluster.post("/api/v1/namespaces/a/pods", &pod(true)).await;
    assert_eq!(refused.status, 422, "{}", refused.text);
    let why =
        "Pod \"p\" is invalid: spec.containers[0].securityContext.privileged: Forbidden: disallowed by cluster policy";
    assert_eq!(refused.message(), why);
    assert_eq!(cluster.post("/api/v1/namespaces/a/pods", &pod(false)).await.status, 201);
    let template = json!({"metadata": {"labels": {"app": "d"}}, "spec": spec(true)});
    let deployment = json!({
        "metadata": {"name": "d"},
        "spec": {"selector": {"matchLabels": {"app": "d"}}, "template": template},
    });
    let refused = cluster.post("/apis/apps/v1/namespaces/a/deployments", &deployment).await;
    assert_eq!(refused.status, 422, "{}", refused.text);
    assert!(refused.message().contains("spec.template.spec.containers[0].securityContext.privileged"));
}

#[tokio::test]
async fn a_front_proxy_names_the_user_in_the_headers_that_flags_name() {
    let mut cluster = Cluster::new();
    let pki = Pki::open(&cluster.pki("")).unwrap();
    pki.issue(&Identity::front_proxy_client()).unwrap();
    let authority = pki.authority_file(AuthorityName::FrontProxy);
    cluster.start_store();
    cluster.start_api(&[
        &format!("--requestheader-client-ca-file={}", authority.display()),
        "--requestheader-allowed-names=front-proxy-client",
        "--requestheader-username-headers=Remote-User",
    ]);
    cluster.ready().await;
    let mut door = cluster.door("front-proxy-client").await;
    let message = Request {
        verb: "get".to_owned(),
        version: "v1".to_owned(),
        resource: "nodes".to_owned(),
        name: "n".to_owned(),
        ..Request::default()
    };
    let mut call = tonic::Request::new(message);
    call.metadata_mut().insert("remote-user", "carol".parse().unwrap());
    let refused = door.r#do(call).await.unwrap_err();
    assert!(refused.message().contains("User \"carol\" cannot get resource \"nodes\""), "{refused:?}");
}
