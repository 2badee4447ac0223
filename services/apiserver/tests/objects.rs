//! The lifecycle of one object.

use serde_json::json;
use trireme_proto::etcdserverpb::PutRequest;

use crate::harness::Cluster;

#[tokio::test]
async fn creates_reads_updates_and_deletes_an_object() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("creates-reads").await;
    let created = cluster.post(&maps, &json!({"metadata": {"name": "x"}, "data": {"k": "1"}})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let object = created.json();
    assert_eq!(object["kind"], "ConfigMap");
    assert_eq!(object["metadata"]["namespace"], "creates-reads");
    assert!(!object["metadata"]["uid"].as_str().unwrap().is_empty());
    assert!(created.headers.contains_key("audit-id"));
    assert!(created.headers.contains_key("traceparent"));

    let path = format!("{maps}/x");
    assert_eq!(cluster.get(&path).await.json(), object);
    assert_eq!(cluster.post(&maps, &json!({"metadata": {"name": "x"}})).await.reason(), "AlreadyExists");

    // Unchanged: not written.
    assert_eq!(cluster.put(&path, &object).await.version(), created.version());
    let mut changed = object.clone();
    changed["data"]["k"] = json!("2");
    let updated = cluster.put(&path, &changed).await;
    assert_eq!(updated.status, 200);
    assert_ne!(updated.version(), created.version());
    // Stale.
    let stale = cluster.put(&path, &object).await;
    assert_eq!((stale.status, stale.reason().as_str()), (409, "Conflict"));
    assert!(stale.message().contains("the object has been modified"), "{}", stale.text);
    // Without a resource version the update succeeds.
    changed["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    changed["data"]["k"] = json!("3");
    assert_eq!(cluster.put(&path, &changed).await.json()["data"]["k"], "3");

    let deleted = cluster.delete(&path).await;
    assert_eq!((deleted.status, deleted.json()["status"].as_str()), (200, Some("Success")));
    assert_eq!(cluster.get(&path).await.status, 404);
    assert_eq!(cluster.delete(&path).await.reason(), "NotFound");
}

#[tokio::test]
async fn names_are_generated_and_dry_runs_write_nothing() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("names-generated").await;
    let created = cluster.post(&maps, &json!({"metadata": {"generateName": "pre-"}})).await;
    assert!(created.json()["metadata"]["name"].as_str().unwrap().starts_with("pre-"));
    let dry_run = cluster.post(&format!("{maps}?dryRun=All"), &json!({"metadata": {"name": "dry"}})).await;
    assert_eq!(dry_run.status, 201);
    assert_eq!(cluster.get(&format!("{maps}/dry")).await.status, 404);
}

// Expected: upstream's `allocHealthCheckNodePort`, which allocates from the same bitmap as the node ports.
#[tokio::test]
async fn a_health_check_port_cannot_be_a_node_port_of_the_same_service() {
    let cluster = Cluster::start().await;
    let spec = json!({
        "type": "LoadBalancer", "externalTrafficPolicy": "Local",
        "healthCheckNodePort": 30500, "ports": [{"port": 80, "nodePort": 30500}],
    });
    let service = json!({"metadata": {"name": "s"}, "spec": spec});
    let rejected = cluster.post("/api/v1/namespaces/default/services", &service).await;
    let expected = "failed to allocate requested HealthCheck NodePort 30500: provided port is already allocated";
    assert!(rejected.message().contains(expected), "{}", rejected.text);
}

// Expected: the responses of kube-apiserver 1.37.2.
#[tokio::test]
async fn a_node_port_beyond_16_bits_is_rejected() {
    const OUT_OF_RANGE: &str = "provided port is not in the valid range. The range of valid ports is 30000-32767";
    let cluster = Cluster::shared().await;
    cluster.namespace("wide-ports").await;
    let services = "/api/v1/namespaces/wide-ports/services";
    let service = |name: &str, spec| json!({"metadata": {"name": name}, "spec": spec});
    let live = cluster.post(services, &service("live", json!({"type": "NodePort", "ports": [{"port": 80}]}))).await;
    assert_eq!(live.status, 201, "{}", live.text);

    for port in [-1, 70_000] {
        let ports = json!([{"port": 80, "nodePort": port}]);
        let node_port = json!({"type": "NodePort", "ports": ports});
        let balancer = json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ports": ports});
        for response in [
            cluster.post(services, &service("new", node_port)).await,
            cluster.post(services, &service("new", balancer)).await,
            cluster.merge_patch(&format!("{services}/live"), &json!({"spec": {"ports": ports}})).await,
        ] {
            let expected = format!("spec.ports[0].nodePort: Invalid value: {port}: {OUT_OF_RANGE}");
            assert!(response.status == 422 && response.message().ends_with(&expected), "{}", response.text);
        }

        let health_check = json!({
            "type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": port, "ports": [{"port": 80}],
        });
        let response = cluster.post(services, &service("new", health_check)).await;
        let expected = format!("failed to allocate requested HealthCheck NodePort {port}: {OUT_OF_RANGE}");
        assert!(response.message().ends_with(&expected), "{}", response.text);
    }
}

/// Releases up to 0.1.4 stored such a number for a load balancer that allocates no ports.
#[tokio::test]
async fn a_service_that_was_stored_with_an_invalid_node_port_can_be_changed_and_deleted() {
    const KEY: &str = "/registry/services/specs/default/old";
    const PATH: &str = "/api/v1/namespaces/default/services/old";
    let mut cluster = Cluster::start().await;
    let spec = json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ports": [{"port": 80}]});
    let service = json!({"metadata": {"name": "old"}, "spec": spec});
    let created = cluster.post("/api/v1/namespaces/default/services", &service).await;
    assert_eq!(created.status, 201, "{}", created.text);

    cluster.kill_api();
    let mut stored: serde_json::Value = serde_json::from_slice(&cluster.stored_value(KEY).await).unwrap();
    stored["spec"]["ports"][0]["nodePort"] = json!(70_000);
    let request = PutRequest { key: KEY.into(), value: stored.to_string().into(), ..PutRequest::default() };
    cluster.store_client().await.put(request).await.unwrap();
    cluster.start_api(&[]);
    cluster.wait_until_ready().await;

    let labelled = cluster.merge_patch(PATH, &json!({"metadata": {"labels": {"a": "b"}}})).await;
    assert_eq!(labelled.json()["spec"]["ports"][0]["nodePort"], 70_000, "{}", labelled.text);
    let corrected = cluster.merge_patch(PATH, &json!({"spec": {"ports": [{"port": 80, "nodePort": 30_080}]}})).await;
    assert_eq!(corrected.json()["spec"]["ports"][0]["nodePort"], 30_080, "{}", corrected.text);
    assert_eq!(cluster.delete(PATH).await.status, 200);
}

#[tokio::test]
async fn supports_all_three_patch_types() {
    let cluster = Cluster::shared().await;
    cluster.namespace("three-patch").await;
    let web = json!({
        "metadata": {"name": "web"},
        "spec": {
            "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "c1", "image": "i:1"}, {"name": "c2", "image": "i:1"}]},
            },
        },
    });
    let deployments = "/apis/apps/v1/namespaces/three-patch/deployments";
    let created = cluster.post(deployments, &web).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(created.json()["metadata"]["generation"], 1);
    assert_eq!(created.json()["spec"]["replicas"], 1);
    let path = format!("{deployments}/web");

    let strategic = json!({"spec": {"template": {"spec": {"containers": [{"name": "c2", "image": "i:2"}]}}}});
    let patched = cluster
        .send("PATCH", &path, &[("content-type", "application/strategic-merge-patch+json")], &strategic.to_string())
        .await;
    assert_eq!(patched.status, 200, "{}", patched.text);
    let containers = &patched.json()["spec"]["template"]["spec"]["containers"];
    assert_eq!((containers[0]["image"].as_str(), containers[1]["image"].as_str()), (Some("i:1"), Some("i:2")));
    assert_eq!(patched.json()["metadata"]["generation"], 2);

    assert_eq!(cluster.merge_patch(&path, &json!({"spec": {"replicas": 3}})).await.json()["spec"]["replicas"], 3);
    let json_patch = json!([{"op": "replace", "path": "/spec/replicas", "value": 4}]);
    let patched =
        cluster.send("PATCH", &path, &[("content-type", "application/json-patch+json")], &json_patch.to_string()).await;
    assert_eq!(patched.json()["spec"]["replicas"], 4);

    // The status changes only through its subresource, which does not increment the generation.
    let ignored = cluster.merge_patch(&path, &json!({"status": {"replicas": 9}})).await;
    assert_ne!(ignored.json()["status"]["replicas"], 9);
    let status = cluster.merge_patch(&format!("{path}/status"), &json!({"status": {"replicas": 9}})).await;
    assert_eq!(status.json()["status"]["replicas"], 9, "{}", status.text);
    assert_eq!(status.json()["metadata"]["generation"], 4);
}

#[tokio::test]
async fn secrets_are_encrypted_in_the_store() {
    let cluster = Cluster::shared().await;
    cluster.namespace("secrets-encrypted").await;
    let secrets = "/api/v1/namespaces/secrets-encrypted/secrets";
    let created =
        cluster.post(secrets, &json!({"metadata": {"name": "s"}, "stringData": {"password": "hunter2"}})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(cluster.get(&format!("{secrets}/s")).await.json()["data"]["password"], "aHVudGVyMg==");
    let request = trireme_proto::etcdserverpb::RangeRequest {
        key: "/registry/secrets/secrets-encrypted/s".into(),
        ..Default::default()
    };
    let stored = cluster.store_client().await.range(request).await.unwrap().into_inner().kvs.remove(0);
    assert!(stored.value.starts_with(b"k8s:enc:aesgcm:v1:key1:"));
    assert!(!stored.value.windows(8).any(|window| window == b"aHVudGVy"));
}

#[tokio::test]
async fn keys_and_values_match_upstream() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("keys-values").await;
    let created = cluster.post(&maps, &json!({"metadata": {"name": "x"}, "data": {"k": "1"}})).await;
    let request = trireme_proto::etcdserverpb::RangeRequest {
        key: "/registry/configmaps/keys-values/x".into(),
        ..Default::default()
    };
    let stored = cluster.store_client().await.range(request).await.unwrap().into_inner().kvs.remove(0);
    assert_eq!(stored.mod_revision.to_string(), created.version());
    let value: serde_json::Value = serde_json::from_slice(&stored.value).unwrap();
    assert_eq!((value["kind"].as_str(), value["apiVersion"].as_str()), (Some("ConfigMap"), Some("v1")));
    assert!(value["metadata"].get("resourceVersion").is_none());
    assert_eq!(
        stored.cause.unwrap().cause.split('-').nth(1),
        created.headers["traceparent"].to_str().unwrap().split('-').nth(1)
    );
}

/// As in Kubernetes 1.37.2 for Pods: the creator does not become a manager of the quota's status.
#[tokio::test]
async fn api_server_manages_quota_usage_fields() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("server-manages").await;
    let quotas = "/api/v1/namespaces/server-manages/resourcequotas";
    let created =
        cluster.post(quotas, &json!({"metadata": {"name": "q"}, "spec": {"hard": {"configmaps": "2"}}})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let quota = format!("{quotas}/q");
    let status_patch = json!({"status": {"hard": {"configmaps": "2"}, "used": {"configmaps": "1"}}});
    let updated = cluster.merge_patch(&format!("{quota}/status?fieldManager=counter"), &status_patch).await;
    assert_eq!(updated.status, 200, "{}", updated.text);
    // This returns once the quota is in the cache that admission reads.
    assert_eq!(cluster.get(&format!("{quota}?resourceVersion={}", updated.version())).await.status, 200);
    let created = cluster.post(&format!("{maps}?fieldManager=me"), &json!({"metadata": {"name": "x"}})).await;
    assert_eq!(created.status, 201, "{}", created.text);

    let charged = cluster.get(&quota).await.json();
    assert_eq!(charged["status"]["used"]["configmaps"], "2");
    let managed_fields = charged["metadata"]["managedFields"].as_array().unwrap();
    let fields = |name: &str| {
        let entry = managed_fields.iter().find(|entry| entry["manager"] == name && entry["subresource"] == "status");
        entry.map(|entry| entry["fieldsV1"].clone())
    };
    assert_eq!(fields("kube-apiserver"), Some(json!({"f:status": {"f:used": {"f:configmaps": {}}}})));
    let remaining = json!({"f:status": {"f:hard": {".": {}, "f:configmaps": {}}, "f:used": {}}});
    assert_eq!(fields("counter"), Some(remaining));
    assert_eq!(fields("me"), None);
}

/// Kubernetes 1.37.2 distinguishes an empty list from nil only during validation.
#[tokio::test]
async fn empty_lists_are_validated_but_not_stored() {
    let cluster = Cluster::shared().await;
    cluster.namespace("empty-lists").await;
    let templates = "/apis/resource.k8s.io/v1/namespaces/empty-lists/resourceclaimtemplates";
    let requests = json!([{"name": "r", "exactly": {"deviceClassName": "g-dc"}}]);
    let template = json!({"metadata": {"name": "web"}, "spec": {"spec": {"devices": {"requests": requests}}}});
    let created = cluster.post(templates, &template).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let owners = json!({"spec": {"metadata": {"ownerReferences": []}}});
    let rejected = cluster.merge_patch(&format!("{templates}/web"), &owners).await;
    let reason = "ResourceClaimTemplate.resource.k8s.io \"web\" is invalid: spec.metadata.ownerReferences: Forbidden: \
               cannot be set";
    assert_eq!((rejected.status, rejected.message().as_str()), (422, reason));

    let backend = json!({"service": {"name": "s", "port": {"number": 80}}});
    let ingress = json!({"metadata": {"name": "web"}, "spec": {"rules": [], "defaultBackend": backend}});
    let created = cluster.post("/apis/networking.k8s.io/v1/namespaces/empty-lists/ingresses", &ingress).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert!(!created.text.contains("rules"), "{}", created.text);
}

/// Kubernetes 1.37.2 stores the data's raw text, which a patch re-encodes.
#[tokio::test]
async fn controller_revision_data_is_stored_verbatim() {
    let cluster = Cluster::shared().await;
    cluster.namespace("controller-revision").await;
    let revisions = "/apis/apps/v1/namespaces/controller-revision/controllerrevisions";
    let revision = |name: &str, data: &str| {
        format!("{{\"metadata\": {{\"name\": \"{name}\"}}, \"revision\": 1, \"data\": {data}}}")
    };
    let label = json!({"metadata": {"labels": {"x": "y"}}});
    let reason = "ControllerRevision.apps \"web\" is invalid: data: Invalid value: {\"a\":1}: field is immutable";

    let (web, spaced) = (format!("{revisions}/web"), revision("web", "{\"a\": 1}"));
    assert_eq!(cluster.send("POST", revisions, &[], &spaced).await.status, 201);
    let put = cluster.send("PUT", &web, &[], &spaced).await;
    assert_eq!((put.status, &put.json()["data"]), (200, &json!({"a": 1})), "{}", put.text);
    let rewritten = cluster.send("PUT", &web, &[], &revision("web", "{\"a\":1}")).await;
    assert_eq!((rewritten.status, rewritten.message().as_str()), (422, reason));
    let patched = cluster.merge_patch(&web, &label).await;
    assert_eq!((patched.status, patched.message().as_str()), (422, reason));

    // JSON written by Go has no whitespace, so it can be patched.
    assert_eq!(cluster.send("POST", revisions, &[], &revision("go", "{\"b\":1,\"a\":\"< >\"}")).await.status, 201);
    let patched = cluster.merge_patch(&format!("{revisions}/go"), &label).await;
    assert_eq!(patched.status, 200, "{}", patched.text);
}

#[tokio::test]
async fn oversized_object_is_stored_without_managed_fields() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("oversized-object").await;
    let data: serde_json::Value = (0..4000).map(|n| (format!("{n:0>220}"), "")).collect();
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "x"}, "data": data});
    let content_type = [("content-type", "application/apply-patch+yaml")];
    let applied = cluster.send("PATCH", &format!("{maps}/x?fieldManager=m"), &content_type, map.to_string()).await;
    assert_eq!((applied.status, applied.message().as_str()), (500, "etcdserver: request is too large"));
    let created = cluster.post(&maps, &map).await;
    assert_eq!((created.status, created.json()["metadata"].get("managedFields")), (201, None));
}

#[tokio::test]
async fn the_pods_of_one_template_are_each_admitted_and_validated() {
    let cluster = Cluster::shared().await;
    cluster.namespace("pods-template").await;
    cluster.post("/api/v1/namespaces/pods-template/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let create = async |name: &str| {
        let metadata = json!({"generateName": "p-", "name": name, "labels": {"app": "p"}});
        let pod = json!({"metadata": metadata, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        cluster.post("/api/v1/namespaces/pods-template/pods?fieldManager=m", &pod).await
    };
    let first = create("p-0").await.json();
    for name in (1..10).map(|number| format!("p-{number}")) {
        let pod = create(&name).await.json();
        assert_eq!(pod["metadata"]["name"], *name);
        assert_eq!(pod["spec"]["dnsPolicy"], "ClusterFirst");
        assert_eq!(pod["spec"]["volumes"].as_array().unwrap().len(), 1);
        assert_ne!(pod["spec"]["volumes"][0]["name"], first["spec"]["volumes"][0]["name"]);
        let managers = pod["metadata"]["managedFields"].as_array().unwrap();
        assert_eq!(managers.len(), 1);
        assert_eq!(managers[0]["manager"], "m");
        assert_eq!(managers[0]["time"], pod["metadata"]["creationTimestamp"]);
        assert_eq!(managers[0]["fieldsV1"], first["metadata"]["managedFields"][0]["fieldsV1"]);
    }
    assert_eq!(create("p_").await.reason(), "Invalid");
    assert_eq!(create("p-1").await.reason(), "AlreadyExists");
}
