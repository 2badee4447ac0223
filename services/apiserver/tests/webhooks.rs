//! Admission webhooks: which are called for a write, and the outcome.

use serde_json::{Value, json};

use crate::crds::{CRD, CRDS, CRONTABS, crd};
use crate::harness::{Cluster, TestResponse};
use crate::hook::{Hook, patch_response};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";

/// Creates a configuration with one webhook, which matches ConfigMaps unless `overrides` replaces its rules.
async fn configure(
    cluster: &Cluster,
    resource: &str,
    name: &str,
    client_config: Value,
    overrides: &Value,
) -> TestResponse {
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]});
    let mut webhook = json!({
        "name": format!("{name}.example.com"), "clientConfig": client_config, "rules": [rule],
        "sideEffects": "None", "admissionReviewVersions": ["v1"],
    });
    for (key, value) in overrides.as_object().into_iter().flatten() {
        webhook[key] = value.clone();
    }
    let created =
        cluster.post(&format!("{GROUP}/{resource}"), &json!({"metadata": {"name": name}, "webhooks": [webhook]})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    created
}

pub(crate) async fn add_mutating(cluster: &Cluster, name: &str, client_config: Value, overrides: &Value) {
    configure(cluster, "mutatingwebhookconfigurations", name, client_config, overrides).await;
}

pub(crate) async fn add_validating(cluster: &Cluster, name: &str, client_config: Value, overrides: &Value) {
    configure(cluster, "validatingwebhookconfigurations", name, client_config, overrides).await;
}

fn config_map(name: &str, data: &Value) -> Value {
    json!({"metadata": {"name": name}, "data": data})
}

/// Asserts that the admission webhook metrics have these samples, whose names lack the common prefix.
async fn assert_metrics(cluster: &Cluster, samples: &[&str]) {
    let metrics = cluster.get("/metrics").await.text;
    let found: Vec<&str> =
        metrics.lines().filter_map(|line| line.strip_prefix("apiserver_admission_webhook_")).collect();
    for sample in samples {
        assert!(found.contains(sample), "{sample} is not among {found:#?}");
    }
}

#[tokio::test]
async fn objects_are_mutated_in_order_and_then_validated() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start(|path, request| match path.split('?').next().unwrap_or_default() {
        "/second" if request["object"]["data"]["first"] == "done" => {
            patch_response(&json!([{"op": "add", "path": "/data/second", "value": "done"}]))
        }
        "/first" if request["object"]["data"]["first"].is_null() => {
            patch_response(&json!([{"op": "add", "path": "/data/first", "value": "done"}]))
        }
        "/judge" if request["object"]["data"]["bad"] == "yes" => {
            Some(json!({"allowed": false, "status": {"code": 403, "reason": "Forbidden", "message": "it is bad"}}))
        }
        _ => Some(json!({"allowed": true, "warnings": ["seen"]})),
    })
    .await;
    // Webhooks run in order of configuration name, not of creation.
    add_mutating(&cluster, "b-second", hook.url_config("/second"), &json!({})).await;
    add_mutating(&cluster, "a-first", hook.url_config("/first"), &json!({"reinvocationPolicy": "IfNeeded"})).await;
    add_validating(&cluster, "judge", hook.url_config("/judge"), &json!({})).await;

    let created = cluster.post(&maps, &config_map("x", &json!({"own": "1"}))).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(created.json()["data"], json!({"own": "1", "first": "done", "second": "done"}));
    assert_eq!(created.headers["warning"], "299 - \"seen\"");
    // The first is reinvoked because the second changed the object after it. The second is called once.
    assert_eq!((hook.requests("/first").len(), hook.requests("/second").len()), (2, 1));
    let requests = hook.requests("/judge");
    assert_eq!(requests[0]["object"]["data"]["second"], "done");
    assert_eq!(requests[0]["options"], json!({"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1"}));
    assert_eq!(requests[0]["userInfo"]["groups"][0], "system:masters");

    let rejected = cluster.merge_patch(&format!("{maps}/x"), &json!({"data": {"bad": "yes"}})).await;
    assert_eq!((rejected.status, rejected.reason().as_str()), (403, "Forbidden"));
    assert_eq!(rejected.message(), "admission webhook \"judge.example.com\" denied the request: it is bad");
    let requests = hook.requests("/judge");
    assert_eq!(requests.len(), 2, "a denial is not retried");
    assert_eq!((&requests[1]["operation"], &requests[1]["oldObject"]["data"]["bad"]), (&json!("UPDATE"), &Value::Null));

    // The first webhook returns a patch, but a delete has no object to patch.
    let rejected = cluster.delete(&format!("{maps}/x")).await;
    let reason = "attempted to modify the object, which is not supported for this operation";
    let reason = format!("Internal error occurred: admission webhook \"a-first.example.com\" {reason}");
    assert_eq!((rejected.status, rejected.message()), (500, reason));
    assert_eq!(cluster.delete(&format!("{GROUP}/mutatingwebhookconfigurations/a-first")).await.status, 200);

    assert_eq!(cluster.delete(&format!("{maps}/x")).await.status, 200);
    let requests = hook.requests("/judge");
    let deletion = &requests[2];
    assert_eq!(
        (&deletion["operation"], &deletion["object"], &deletion["name"]),
        (&json!("DELETE"), &Value::Null, &json!("x"))
    );
    assert_eq!(deletion["oldObject"]["metadata"]["name"], "x");
    assert_eq!(deletion["options"]["kind"], "DeleteOptions");

    let samples = [
        r#"request_total{name="a-first.example.com",type="admit",operation="CREATE",code="200",rejected="false"} 2"#,
        r#"admission_duration_seconds_count{name="judge.example.com",type="validating",operation="UPDATE",rejected="true"} 1"#,
        r#"rejection_count{name="judge.example.com",type="validating",operation="UPDATE",error_type="no_error",rejection_code="403"} 1"#,
        r#"rejection_count{name="a-first.example.com",type="admit",operation="DELETE",error_type="apiserver_internal_error",rejection_code="0"} 1"#,
    ];
    assert_metrics(&cluster, &samples).await;
}

#[tokio::test]
async fn a_redirect_is_followed_only_within_the_origin() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start(|_, _| Some(json!({"allowed": true}))).await;
    let other = Hook::start(|_, _| Some(json!({"allowed": true}))).await;

    for (case, location, error) in [
        ("relative", "/final/".to_owned(), None),
        ("absolute", format!("https://127.0.0.1:{}/final/", hook.port), None),
        ("foreign", format!("https://127.0.0.1:{}/final/", other.port), Some("a redirect to another origin")),
        // The location is only the query, so it names the same path again.
        ("endless", String::new(), Some("stopped after 10 redirects")),
    ] {
        let selector = json!({"objectSelector": {"matchLabels": {"case": case}}});
        let path = format!("/redirect-to:{}", location.replace('/', "%2F"));
        add_validating(&cluster, case, hook.url_config(&path), &selector).await;

        let response = cluster.post(&maps, &json!({"metadata": {"name": case, "labels": {"case": case}}})).await;
        match error {
            None => assert_eq!(response.status, 201, "{case}: {}", response.text),
            Some(error) => assert!(response.message().contains(error), "{case}: {}", response.text),
        }
    }

    assert_eq!(hook.requests("/final/").len(), 2);
    assert!(other.requests("/final/").is_empty());
}

/// As in the conformance tests with Pods: a patched object is defaulted like a request body.
#[tokio::test]
async fn fields_added_by_a_webhook_are_defaulted() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let account = json!({"metadata": {"name": "default"}});
    cluster.post("/api/v1/namespaces/a/serviceaccounts", &account).await;
    let hook = Hook::start(|_, request| match request["object"]["spec"]["initContainers"].is_null() {
        true => patch_response(
            &json!([{"op": "add", "path": "/spec/initContainers", "value": [{"name": "i", "image": "i"}]}]),
        ),
        false => Some(json!({"allowed": true})),
    })
    .await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    add_mutating(&cluster, "pods", hook.url_config("/"), &json!({"rules": [rule]})).await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "c"}]}});
    let created = cluster.post("/api/v1/namespaces/a/pods", &pod).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let added = &created.json()["spec"]["initContainers"][0];
    assert_eq!(added["terminationMessagePolicy"], "File");
    // The built-in plugins run again, so the added container mounts the service account token like the others.
    assert_eq!(added["volumeMounts"], created.json()["spec"]["containers"][0]["volumeMounts"]);
    assert!(added["volumeMounts"].is_array(), "{added}");
}

#[tokio::test]
async fn unreachable_webhook_follows_its_failure_policy() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start(|path, _| (!path.starts_with("/slow")).then(|| json!({"allowed": true}))).await;
    let select_case = |name: &str, seconds: u32| json!({"objectSelector": {"matchLabels": {"case": name}}, "timeoutSeconds": seconds});
    let fail_open = json!({"objectSelector": {"matchLabels": {"case": "open"}}, "failurePolicy": "Ignore"});
    let mut untrusted = hook.url_config("/");
    untrusted.as_object_mut().unwrap().remove("caBundle");
    let missing_service = json!({"service": {"namespace": "a", "name": "none"}});
    add_validating(&cluster, "slow", hook.url_config("/slow"), &select_case("slow", 1)).await;
    add_validating(&cluster, "stranger", untrusted, &select_case("stranger", 30)).await;
    add_validating(&cluster, "nobody", missing_service.clone(), &select_case("nobody", 30)).await;
    add_validating(&cluster, "open", missing_service, &fail_open).await;
    let create =
        async |case: &str| cluster.post(&maps, &json!({"metadata": {"name": case, "labels": {"case": case}}})).await;
    let port = hook.port;
    for (case, reason) in [
        ("slow", format!("Post \"https://127.0.0.1:{port}/slow?timeout=1s\": context deadline exceeded")),
        (
            "stranger",
            format!(
                "Post \"https://127.0.0.1:{port}/?timeout=30s\": tls: failed to verify certificate: x509: certificate signed \
                 by unknown authority"
            ),
        ),
        ("nobody", "Post \"https://none.a.svc:443/?timeout=30s\": service \"none\" not found".to_owned()),
    ] {
        let rejected = create(case).await;
        assert_eq!((rejected.status, rejected.reason().as_str()), (500, "InternalError"));
        let call = format!("failed calling webhook \"{case}.example.com\": failed to call webhook: {reason}");
        assert_eq!(rejected.message(), format!("Internal error occurred: {call}"));
    }
    assert_eq!(create("open").await.status, 201);

    let samples = [
        r#"rejection_count{name="slow.example.com",type="validating",operation="CREATE",error_type="calling_webhook_error",rejection_code="503"} 1"#,
        r#"request_total{name="open.example.com",type="validating",operation="CREATE",code="503",rejected="false"} 1"#,
        r#"fail_open_count{name="open.example.com",type="validating"} 1"#,
    ];
    assert_metrics(&cluster, &samples).await;
}

#[tokio::test]
async fn webhook_is_reached_by_service_and_can_deny_streams() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start(|_, request| {
        let allowed = request["operation"] != "CONNECT";
        Some(json!({"allowed": allowed, "status": {"message": "nobody attaches here"}}))
    })
    .await;
    let service = json!({"metadata": {"name": "hook"}, "spec": {"type": "ExternalName", "externalName": "localhost"}});
    let created = cluster.post("/api/v1/namespaces/a/services", &service).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps", "pods/attach"]});
    add_validating(&cluster, "hook", hook.service_config("/judge"), &json!({"rules": [rule]})).await;
    let created = cluster.post(&maps, &config_map("x", &json!({}))).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(hook.requests("/judge").len(), 1);
    let rejected = cluster.get("/api/v1/namespaces/a/pods/p/attach?stdout=true&container=c").await;
    assert_eq!(rejected.message(), "admission webhook \"hook.example.com\" denied the request: nobody attaches here");
    let options = json!({"apiVersion": "v1", "kind": "PodAttachOptions", "stdout": true, "container": "c"});
    let requests = hook.requests("/judge");
    assert_eq!((&requests[1]["object"], &requests[1]["subResource"]), (&options, &json!("attach")));
    assert_eq!(requests[1]["kind"]["kind"], "PodAttachOptions");
}

#[tokio::test]
async fn dry_run_is_flagged_and_configurations_are_exempt() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start(|_, _| Some(json!({"allowed": false}))).await;
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*/*"]});
    add_validating(&cluster, "all", hook.url_config("/"), &json!({"rules": [rule]})).await;
    let rejected = cluster.post(&format!("{maps}?dryRun=All"), &config_map("x", &json!({}))).await;
    assert_eq!(rejected.message(), "admission webhook \"all.example.com\" denied the request without explanation");
    assert_eq!(rejected.status, 400);
    assert_eq!(hook.requests("/")[0]["dryRun"], true);
    assert_eq!(hook.requests("/")[0]["options"]["dryRun"], json!(["All"]));
    let review = json!({"spec": {"resourceAttributes": {"verb": "get", "resource": "pods"}}});
    let review = cluster.post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &review).await;
    assert_eq!(review.status, 201, "{}", review.text);
    assert_eq!(cluster.delete(&format!("{GROUP}/validatingwebhookconfigurations/all")).await.status, 200);
    assert_eq!(cluster.post(&maps, &config_map("x", &json!({}))).await.status, 201);
}

#[tokio::test]
async fn webhook_receives_the_configured_credentials() {
    let mut cluster = Cluster::new();
    let path = |name: &str| cluster.dir.path().join(name);
    let user = json!({"client-certificate": cluster.pki_path("user-alice.crt"), "client-key": cluster.pki_path("user-alice.key")});
    let kubeconfig = json!({"users": [{"name": "*", "user": user}]}).to_string();
    std::fs::write(path("webhooks.kubeconfig"), kubeconfig).unwrap();
    let plugin_config = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "WebhookAdmissionConfiguration",
        "kubeConfigFile": path("webhooks.kubeconfig"),
    });
    let file = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration",
        "plugins": [{"name": "ValidatingAdmissionWebhook", "configuration": plugin_config}],
    });
    std::fs::write(path("admission.yaml"), file.to_string()).unwrap();
    let flag = format!("--admission-control-config-file={}", path("admission.yaml").display());
    cluster.start_store();
    cluster.start_api(&[&flag]);
    cluster.wait_until_ready().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start_with_client_auth(&cluster.pki_path("ca.crt"), |_, _| Some(json!({"allowed": true}))).await;
    add_validating(&cluster, "judge", hook.url_config("/"), &json!({})).await;
    let created = cluster.post(&maps, &config_map("x", &json!({}))).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(hook.requests("/").len(), 1);
    // The other plugin has no configuration, so it calls without credentials.
    add_mutating(&cluster, "change", hook.url_config("/"), &json!({})).await;
    let rejected = cluster.post(&maps, &config_map("y", &json!({}))).await;
    assert_eq!((rejected.status, rejected.reason().as_str()), (500, "InternalError"), "{}", rejected.text);
    assert!(rejected.message().contains("failed calling webhook \"change.example.com\""), "{}", rejected.text);
}

/// As kube-apiserver 1.37.2 does.
#[tokio::test]
async fn webhook_sees_the_grace_period_and_cannot_change_the_kind() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    cluster.post("/api/v1/namespaces/a/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let hook = Hook::start(|_, request| match request["operation"] == "CREATE" {
        true => patch_response(&json!([{"op": "add", "path": "/kind", "value": "Secret"}])),
        false => Some(json!({"allowed": true})),
    })
    .await;
    add_mutating(&cluster, "maps", hook.url_config("/maps"), &json!({})).await;
    assert_eq!(cluster.post(&maps, &config_map("x", &json!({"a": "b"}))).await.status, 500);

    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["DELETE"], "resources": ["pods"]});
    add_validating(&cluster, "pods", hook.url_config("/pods"), &json!({"rules": [rule]})).await;
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "c"}]});
    cluster.post("/api/v1/namespaces/a/pods", &json!({"metadata": {"name": "p"}, "spec": spec})).await;
    cluster.delete("/api/v1/namespaces/a/pods/p").await;
    assert_eq!(hook.requests("/pods")[0]["options"]["gracePeriodSeconds"], 30);
}

#[tokio::test]
async fn create_fails_if_its_crd_is_deleted_during_a_webhook_call() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let mut with_finalizer = crd(&json!({"type": "integer"}));
    with_finalizer["metadata"]["finalizers"] = json!(["example.com/f"]);
    cluster.post(CRDS, &with_finalizer).await;
    crate::crds::wait_until_served(&cluster).await;
    let hook = Hook::start(|_, _| None).await;
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["crontabs"]});
    let overrides = json!({"rules": [rule], "failurePolicy": "Ignore", "timeoutSeconds": 5});
    add_validating(&cluster, "silent", hook.url_config("/"), &overrides).await;
    let object = json!({"metadata": {"name": "x"}});
    let (created, _) = tokio::join!(cluster.post(CRONTABS, &object), async {
        cluster.wait_for("the admission review", async || hook.requests("/").pop()).await;
        cluster.delete(CRD).await
    });
    assert_eq!(created.status, 403, "{}", created.text);
}
