//! Guards against indirect ways of gaining access.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use trireme_pki::{CaName, Identity, Pki};
use trireme_proto::resources::v1::Request;
use trireme_testkit::poll;

use crate::harness::{Cluster, TIMEOUT, TestResponse};

const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/a/leases/l";

/// Retries until the response is as expected, because authorization and admission see changes with a short delay.
pub(crate) async fn retry_until(
    description: &str,
    request: impl AsyncFn() -> TestResponse,
    is_expected: impl Fn(&TestResponse) -> bool,
) -> TestResponse {
    let poll = async || Some(request().await).filter(|response| is_expected(response));
    match poll::until_some(description, TIMEOUT, poll).await {
        Ok(response) => response,
        Err(error) => panic!("{error}: {:?}", request().await),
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
async fn allow_leases(cluster: &Cluster, verbs: &Value) {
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
async fn create_on_update_requires_create_permission() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    allow_leases(&cluster, &json!(["update", "patch"])).await;
    let alice = [("impersonate-user", "alice")];
    let lease = json!({"metadata": {"name": "l", "namespace": "a"}, "spec": {"holderIdentity": "me"}}).to_string();
    let cannot_update =
        |response: &TestResponse| response.status == 403 && response.message().contains("cannot update");
    let put = async || cluster.send("PUT", LEASE, &alice, &lease).await;
    let rejected = retry_until("permission to update", put, |response| !cannot_update(response)).await;
    assert_eq!((rejected.status, rejected.reason().as_str()), (403, "Forbidden"), "{}", rejected.text);
    let reason = "leases.coordination.k8s.io \"l\" is forbidden: User \"alice\" cannot create resource \"leases\" in API group \
               \"coordination.k8s.io\" in the namespace \"a\"";
    assert_eq!(rejected.message(), reason);
    assert_eq!(cluster.get(LEASE).await.status, 404);

    allow_leases(&cluster, &json!(["update", "create"])).await;
    retry_until("permission to create", put, |response| response.status == 201).await;
    // Changing an existing object requires no extra permission.
    allow_leases(&cluster, &json!(["patch"])).await;
    let headers = [alice[0], ("content-type", "application/merge-patch+json")];
    let patch = json!({"spec": {"holderIdentity": "you"}}).to_string();
    let send_patch = async || cluster.send("PATCH", LEASE, &headers, &patch).await;
    retry_until("permission to patch", send_patch, |response| response.status != 403).await;
    assert_eq!(cluster.get(LEASE).await.json()["spec"]["holderIdentity"], "you");
}

#[tokio::test]
async fn patch_does_not_create() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let patch = json!({"spec": {"holderIdentity": "me"}});
    let missing = cluster.merge_patch(LEASE, &patch).await;
    assert_eq!((missing.status, missing.reason().as_str()), (404, "NotFound"), "{}", missing.text);
    assert_eq!(missing.message(), "leases.coordination.k8s.io \"l\" not found");
}

/// Creates a running Pod.
async fn create_running_pod(cluster: &Cluster, ip: &str) -> Value {
    let account = json!({"metadata": {"name": "default"}});
    cluster.post("/api/v1/namespaces/a/serviceaccounts", &account).await;
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}]});
    let pod = json!({"metadata": {"name": "p", "labels": {"app": "p"}}, "spec": spec});
    let created = cluster.post("/api/v1/namespaces/a/pods", &pod).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let ready = json!([{"type": "Ready", "status": "True"}]);
    let status = json!({"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "conditions": ready});
    let running = cluster.merge_patch("/api/v1/namespaces/a/pods/p/status", &json!({"status": status})).await;
    assert_eq!(running.status, 200, "{}", running.text);
    running.json()
}

#[tokio::test]
async fn proxy_rejects_loopback_and_link_local_targets() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    // The target that must not be reached, which here is the server itself.
    let port = cluster.https_port;
    let assert_not_allowed = |response: &TestResponse| {
        assert_eq!((response.status, response.message().as_str()), (400, "address not allowed"), "{}", response.text);
    };
    create_running_pod(&cluster, "127.0.0.1").await;
    assert_not_allowed(&cluster.get(&format!("/api/v1/namespaces/a/pods/https:p:{port}/proxy/version")).await);

    let addresses = json!([{"type": "InternalIP", "address": "127.0.0.1"}]);
    let endpoints = json!({"kubeletEndpoint": {"Port": port}});
    let status = json!({"addresses": addresses, "daemonEndpoints": endpoints});
    let node = cluster.post("/api/v1/nodes", &json!({"metadata": {"name": "n"}, "status": status})).await;
    assert_eq!(node.status, 201, "{}", node.text);
    for node in ["n".to_owned(), format!("n:{port}"), format!("https:n:{port}")] {
        assert_not_allowed(&cluster.get(&format!("/api/v1/nodes/{node}/proxy/version")).await);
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
    let created = cluster.post("/apis/discovery.k8s.io/v1/namespaces/a/endpointslices", &slice).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let unavailable = cluster.get("/api/v1/namespaces/a/services/s/proxy/").await;
    assert_eq!((unavailable.status, unavailable.message().as_str()), (503, "no endpoints available for service \"s\""));
}

#[tokio::test]
async fn an_eviction_may_have_the_version_v1beta1() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    create_running_pod(&cluster, "192.0.2.7").await;

    for (version, code) in [("policy/v1alpha1", 400), ("policy/v1beta1", 201)] {
        let eviction = json!({"apiVersion": version, "kind": "Eviction", "metadata": {"name": "p"}});
        let response = cluster.post("/api/v1/namespaces/a/pods/p/eviction", &eviction).await;
        assert_eq!(response.status, code, "{}", response.text);
    }
}

#[tokio::test]
async fn only_a_successful_eviction_consumes_budget() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let pod = create_running_pod(&cluster, "192.0.2.7").await;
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
    let allowed = cluster.merge_patch(&format!("{budgets}/b/status"), &json!({"status": status})).await;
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
    let disruptions_allowed =
        async || cluster.get(&format!("{budgets}/b")).await.json()["status"]["disruptionsAllowed"].clone();
    for preconditions in [json!({"uid": "other"}), json!({"resourceVersion": "1"})] {
        let rejected = evict(preconditions).await;
        assert_eq!((rejected.status, rejected.reason().as_str()), (409, "Conflict"), "{}", rejected.text);
        assert!(rejected.message().contains("in the precondition"), "{}", rejected.text);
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
    assert_eq!(disruptions_allowed().await, 1);
    let evicted = evict(json!({"uid": pod["metadata"]["uid"]})).await;
    assert_eq!(evicted.status, 201, "{}", evicted.text);
    assert_eq!(disruptions_allowed().await, 0);
    let budget = cluster.get(&format!("{budgets}/b")).await.json();
    let condition =
        ["type", "status", "reason", "observedGeneration"].map(|field| &budget["status"]["conditions"][0][field]);
    assert_eq!(json!(condition), json!(["DisruptionAllowed", "False", "InsufficientPods", 1]));
}

#[tokio::test]
async fn node_may_not_reference_claims_or_other_nodes() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    create_running_pod(&cluster, "192.0.2.7").await;
    let node = [("impersonate-user", "system:node:n"), ("impersonate-group", "system:nodes")];
    let patch_headers = [node[0], node[1], ("content-type", "application/merge-patch+json")];
    let claim = json!({"resourceClaimName": "other"});
    for (status, field) in [
        (json!({"extendedResourceClaimStatus": claim}), "extended resource claim status"),
        (json!({"nodeAllocatableResourceClaimStatuses": [claim]}), "node allocatable resource claim statuses"),
    ] {
        let patch = json!({"status": status}).to_string();
        let rejected = cluster.send("PATCH", "/api/v1/namespaces/a/pods/p/status", &patch_headers, &patch).await;
        assert_eq!(rejected.message(), format!("pods \"p\" is forbidden: node \"n\" cannot update {field}"));
    }
    let send = async |name: &str| {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        let pem = params
            .serialize_request(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem()
            .unwrap();
        let request = BASE64_STANDARD.encode(pem);
        let spec =
            json!({"request": request, "signerName": "kubernetes.io/kubelet-serving", "usages": ["server auth"]});
        let body = json!({"metadata": {"name": "r"}, "spec": spec}).to_string();
        cluster.send("POST", "/apis/certificates.k8s.io/v1/certificatesigningrequests", &node, &body).await
    };
    assert!(send("system:node:m").await.message().ends_with("can only create a node CSR with CN=system:node:n"));
    assert_eq!(send("system:node:n").await.status, 201);
}

#[tokio::test]
async fn privileged_containers_can_be_disallowed() {
    let cluster = Cluster::start_with(&["--allow-privileged=false"]).await;
    cluster.namespace("a").await;
    cluster.post("/api/v1/namespaces/a/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let spec = |privileged: bool| {
        let container = json!({"name": "c", "image": "i", "securityContext": {"privileged": privileged}});
        json!({"containers": [container]})
    };
    let pod = |privileged: bool| json!({"metadata": {"name": "p"}, "spec": spec(privileged)});
    let rejected = cluster.post("/api/v1/namespaces/a/pods", &pod(true)).await;
    assert_eq!(rejected.status, 422, "{}", rejected.text);
    let reason =
        "Pod \"p\" is invalid: spec.containers[0].securityContext.privileged: Forbidden: disallowed by cluster policy";
    assert_eq!(rejected.message(), reason);
    assert_eq!(cluster.post("/api/v1/namespaces/a/pods", &pod(false)).await.status, 201);
    let template = json!({"metadata": {"labels": {"app": "d"}}, "spec": spec(true)});
    let deployment = json!({
        "metadata": {"name": "d"},
        "spec": {"selector": {"matchLabels": {"app": "d"}}, "template": template},
    });
    let rejected = cluster.post("/apis/apps/v1/namespaces/a/deployments", &deployment).await;
    assert_eq!(rejected.status, 422, "{}", rejected.text);
    assert!(rejected.message().contains("spec.template.spec.containers[0].securityContext.privileged"));
}

#[tokio::test]
async fn front_proxy_uses_the_configured_headers() {
    let mut cluster = Cluster::new();
    let pki = Pki::open(&cluster.pki_path("")).unwrap();
    pki.issue(&Identity::front_proxy_client()).unwrap();
    let ca_file = pki.ca_file(CaName::FrontProxy);
    cluster.start_store();
    cluster.start_api(&[
        &format!("--requestheader-client-ca-file={}", ca_file.display()),
        "--requestheader-allowed-names=front-proxy-client",
        "--requestheader-username-headers=Remote-User",
    ]);
    cluster.wait_until_ready().await;
    let mut grpc = cluster.grpc_client("front-proxy-client").await;
    let message = Request {
        verb: "get".to_owned(),
        version: "v1".to_owned(),
        resource: "nodes".to_owned(),
        name: "n".to_owned(),
        ..Request::default()
    };
    let mut call = tonic::Request::new(message);
    call.metadata_mut().insert("remote-user", "carol".parse().unwrap());
    let rejected = grpc.r#do(call).await.unwrap_err();
    assert!(rejected.message().contains("User \"carol\" cannot get resource \"nodes\""), "{rejected:?}");
}

#[tokio::test]
async fn the_provisioner_creates_only_its_own_class_and_driver() {
    let cluster = Cluster::start().await;
    let driver = "local-path.trireme.io";
    let class = |name: &str, provisioner: &str| json!({"metadata": {"name": name}, "provisioner": provisioner});
    let spec = json!({"attachRequired": false, "fsGroupPolicy": "File", "volumeLifecycleModes": ["Persistent"]});
    let mut with_tokens = spec.clone();
    with_tokens["tokenRequests"] = json!([{"audience": ""}]);
    for (resource, object, status) in [
        ("storageclasses", class("other", driver), 403),
        ("storageclasses", class("local-path", "example.com/other"), 403),
        ("storageclasses", class("local-path", driver), 201),
        ("csidrivers", json!({"metadata": {"name": "example.com"}, "spec": spec}), 403),
        ("csidrivers", json!({"metadata": {"name": driver}, "spec": with_tokens}), 403),
        ("csidrivers", json!({"metadata": {"name": driver}, "spec": spec}), 201),
    ] {
        let (path, user) =
            (format!("/apis/storage.k8s.io/v1/{resource}"), [("impersonate-user", "trireme:local-path")]);
        let response = cluster.send("POST", &path, &user, object.to_string()).await;
        assert_eq!(response.status, status, "{object}: {}", response.text);
    }
}

#[tokio::test]
async fn names_of_the_api_server_need_manual_approval() {
    const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let mut cluster = Cluster::new();
    let names = ["api.example.com", "demo-apiserver", "192.0.2.7"].map(str::to_owned);
    Pki::open(&cluster.pki_path(""))
        .unwrap()
        .issue(&Identity::apiserver(&names, "10.96.0.1", "cluster.local"))
        .unwrap();
    cluster.start_store();
    cluster.start_api(&[]);
    cluster.wait_until_ready().await;
    for (host, reason, status) in [
        ("api.example.com", "AutoApproved", 403),
        ("DEMO-apiserver", "AutoApproved", 403),
        ("192.0.2.7", "AutoApproved", 403),
        ("::ffff:192.0.2.7", "AutoApproved", 403),
        ("node.example.com", "AutoApproved", 200),
        ("192.0.2.8", "AutoApproved", 200),
        ("api.example.com", "KubectlApprove", 200),
    ] {
        let params = rcgen::CertificateParams::new(["node".to_owned(), host.to_owned()]).unwrap();
        let pem = params
            .serialize_request(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem()
            .unwrap();
        let request = BASE64_STANDARD.encode(pem);
        let spec =
            json!({"request": request, "signerName": "kubernetes.io/kubelet-serving", "usages": ["server auth"]});
        let mut csr = cluster.post(REQUESTS, &json!({"metadata": {"generateName": "r"}, "spec": spec})).await.json();
        csr["status"] = json!({"conditions": [{"type": "Approved", "status": "True", "reason": reason}]});
        let path = format!("{REQUESTS}/{}/approval", csr["metadata"]["name"].as_str().unwrap());
        let response = cluster.put(&path, &csr).await;
        assert_eq!(response.status, status, "{host}: {}", response.text);
    }
}
