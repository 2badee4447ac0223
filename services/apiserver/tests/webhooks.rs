//! Admission webhooks: which are called for a write, and the outcome.

use serde_json::{Value, json};

use crate::definitions::{CRONTABS, DEFINITION, DEFINITIONS, definition};
use crate::harness::{Cluster, TestResponse};
use crate::hook::{Hook, patched};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";

/// Creates a configuration with one webhook, which matches ConfigMaps unless `more` overrides that.
async fn configure(cluster: &Cluster, resource: &str, name: &str, client: Value, more: &Value) -> TestResponse {
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]});
    let mut webhook = json!({
        "name": format!("{name}.example.com"), "clientConfig": client, "rules": [rule],
        "sideEffects": "None", "admissionReviewVersions": ["v1"],
    });
    for (key, value) in more.as_object().into_iter().flatten() {
        webhook[key] = value.clone();
    }
    let created =
        cluster.post(&format!("{GROUP}/{resource}"), &json!({"metadata": {"name": name}, "webhooks": [webhook]})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    created
}

async fn mutating(cluster: &Cluster, name: &str, client: Value, more: &Value) {
    configure(cluster, "mutatingwebhookconfigurations", name, client, more).await;
}

async fn validating(cluster: &Cluster, name: &str, client: Value, more: &Value) {
    configure(cluster, "validatingwebhookconfigurations", name, client, more).await;
}

fn map(name: &str, data: &Value) -> Value {
    json!({"metadata": {"name": name}, "data": data})
}

#[tokio::test]
async fn objects_are_mutated_in_order_and_then_validated() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start(|path, request| match path.split('?').next().unwrap_or_default() {
        "/second" if request["object"]["data"]["first"] == "done" => {
            patched(&json!([{"op": "add", "path": "/data/second", "value": "done"}]))
        }
        "/first" if request["object"]["data"]["first"].is_null() => {
            patched(&json!([{"op": "add", "path": "/data/first", "value": "done"}]))
        }
        "/judge" if request["object"]["data"]["bad"] == "yes" => {
            Some(json!({"allowed": false, "status": {"code": 403, "reason": "Forbidden", "message": "it is bad"}}))
        }
        _ => Some(json!({"allowed": true, "warnings": ["seen"]})),
    })
    .await;
    // Webhooks run in order of configuration name, not of creation.
    mutating(&cluster, "b-second", hook.at("/second"), &json!({})).await;
    mutating(&cluster, "a-first", hook.at("/first"), &json!({"reinvocationPolicy": "IfNeeded"})).await;
    validating(&cluster, "judge", hook.at("/judge"), &json!({})).await;

    let created = cluster.post(&maps, &map("x", &json!({"own": "1"}))).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(created.json()["data"], json!({"own": "1", "first": "done", "second": "done"}));
    assert_eq!(created.headers["warning"], "299 - \"seen\"");
    // The first is reinvoked because the second changed the object after it. The second is called once.
    assert_eq!((hook.requests("/first").len(), hook.requests("/second").len()), (2, 1));
    let result = hook.requests("/judge");
    assert_eq!(result[0]["object"]["data"]["second"], "done");
    assert_eq!(result[0]["options"], json!({"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1"}));
    assert_eq!(result[0]["userInfo"]["groups"][0], "system:masters");

    let rejected = cluster.merge(&format!("{maps}/x"), &json!({"data": {"bad": "yes"}})).await;
    assert_eq!((rejected.status, rejected.reason().as_str()), (403, "Forbidden"));
    assert_eq!(rejected.message(), "admission webhook \"judge.example.com\" denied the request: it is bad");
    let result = hook.requests("/judge");
    assert_eq!(result.len(), 2, "a denial is not retried");
    assert_eq!((&result[1]["operation"], &result[1]["oldObject"]["data"]["bad"]), (&json!("UPDATE"), &Value::Null));

    // The first webhook returns a patch, but a delete has no object to patch.
    let rejected = cluster.delete(&format!("{maps}/x")).await;
    let reason = "attempted to modify the object, which is not supported for this operation";
    let reason = format!("Internal error occurred: admission webhook \"a-first.example.com\" {reason}");
    assert_eq!((rejected.status, rejected.message()), (500, reason));
    assert_eq!(cluster.delete(&format!("{GROUP}/mutatingwebhookconfigurations/a-first")).await.status, 200);

    assert_eq!(cluster.delete(&format!("{maps}/x")).await.status, 200);
    let result = hook.requests("/judge");
    let gone = &result[2];
    assert_eq!((&gone["operation"], &gone["object"], &gone["name"]), (&json!("DELETE"), &Value::Null, &json!("x")));
    assert_eq!(gone["oldObject"]["metadata"]["name"], "x");
    assert_eq!(gone["options"]["kind"], "DeleteOptions");
}

/// As in the conformance tests with Pods: a patched object is defaulted like a request body.
#[tokio::test]
async fn fields_added_by_a_webhook_are_defaulted() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let account = json!({"metadata": {"name": "default"}});
    cluster.post("/api/v1/namespaces/a/serviceaccounts", &account).await;
    let hook = Hook::start(|_, request| match request["object"]["spec"]["initContainers"].is_null() {
        true => {
            patched(&json!([{"op": "add", "path": "/spec/initContainers", "value": [{"name": "i", "image": "i"}]}]))
        }
        false => Some(json!({"allowed": true})),
    })
    .await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    mutating(&cluster, "pods", hook.at("/"), &json!({"rules": [rule]})).await;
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
    let only = |name: &str| json!({"objectSelector": {"matchLabels": {"case": name}}, "timeoutSeconds": 1});
    let open = json!({"objectSelector": {"matchLabels": {"case": "open"}}, "failurePolicy": "Ignore"});
    let mut untrusted = hook.at("/");
    untrusted.as_object_mut().unwrap().remove("caBundle");
    let anonymous = json!({"service": {"namespace": "a", "name": "none"}});
    validating(&cluster, "slow", hook.at("/slow"), &only("slow")).await;
    validating(&cluster, "stranger", untrusted, &only("stranger")).await;
    validating(&cluster, "nobody", anonymous.clone(), &only("nobody")).await;
    validating(&cluster, "open", anonymous, &open).await;
    let create =
        async |case: &str| cluster.post(&maps, &json!({"metadata": {"name": case, "labels": {"case": case}}})).await;
    let port = hook.port;
    for (case, reason) in [
        ("slow", format!("Post \"https://127.0.0.1:{port}/slow?timeout=1s\": context deadline exceeded")),
        (
            "stranger",
            format!(
                "Post \"https://127.0.0.1:{port}/?timeout=1s\": tls: failed to verify certificate: x509: certificate signed \
                 by unknown authority"
            ),
        ),
        ("nobody", "Post \"https://none.a.svc:443/?timeout=1s\": service \"none\" not found".to_owned()),
    ] {
        let rejected = create(case).await;
        assert_eq!((rejected.status, rejected.reason().as_str()), (500, "InternalError"));
        let call = format!("failed calling webhook \"{case}.example.com\": failed to call webhook: {reason}");
        assert_eq!(rejected.message(), format!("Internal error occurred: {call}"));
    }
    assert_eq!(create("open").await.status, 201);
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
    validating(&cluster, "hook", hook.behind_service("/judge"), &json!({"rules": [rule]})).await;
    let created = cluster.post(&maps, &map("x", &json!({}))).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(hook.requests("/judge").len(), 1);
    let rejected = cluster.get("/api/v1/namespaces/a/pods/p/attach?stdout=true&container=c").await;
    assert_eq!(rejected.message(), "admission webhook \"hook.example.com\" denied the request: nobody attaches here");
    let stream = json!({"apiVersion": "v1", "kind": "PodAttachOptions", "stdout": true, "container": "c"});
    let requested = hook.requests("/judge");
    assert_eq!((&requested[1]["object"], &requested[1]["subResource"]), (&stream, &json!("attach")));
    assert_eq!(requested[1]["kind"]["kind"], "PodAttachOptions");
}

#[tokio::test]
async fn dry_run_is_flagged_and_configurations_are_exempt() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start(|_, _| Some(json!({"allowed": false}))).await;
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*/*"]});
    validating(&cluster, "all", hook.at("/"), &json!({"rules": [rule]})).await;
    let rejected = cluster.post(&format!("{maps}?dryRun=All"), &map("x", &json!({}))).await;
    assert_eq!(rejected.message(), "admission webhook \"all.example.com\" denied the request without explanation");
    assert_eq!(rejected.status, 400);
    assert_eq!(hook.requests("/")[0]["dryRun"], true);
    assert_eq!(hook.requests("/")[0]["options"]["dryRun"], json!(["All"]));
    let review = json!({"spec": {"resourceAttributes": {"verb": "get", "resource": "pods"}}});
    let review = cluster.post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &review).await;
    assert_eq!(review.status, 201, "{}", review.text);
    assert_eq!(cluster.delete(&format!("{GROUP}/validatingwebhookconfigurations/all")).await.status, 200);
    assert_eq!(cluster.post(&maps, &map("x", &json!({}))).await.status, 201);
}

#[tokio::test]
async fn webhook_receives_the_configured_credentials() {
    let mut cluster = Cluster::new();
    let path = |name: &str| cluster.dir.path().join(name);
    let user =
        json!({"client-certificate": cluster.pki("user-alice.crt"), "client-key": cluster.pki("user-alice.key")});
    let kubeconfig = json!({"users": [{"name": "*", "user": user}]}).to_string();
    std::fs::write(path("webhooks.kubeconfig"), kubeconfig).unwrap();
    let own = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "WebhookAdmissionConfiguration",
        "kubeConfigFile": path("webhooks.kubeconfig"),
    });
    let file = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration",
        "plugins": [{"name": "ValidatingAdmissionWebhook", "configuration": own}],
    });
    std::fs::write(path("admission.yaml"), file.to_string()).unwrap();
    let flag = format!("--admission-control-config-file={}", path("admission.yaml").display());
    cluster.start_store();
    cluster.start_api(&[&flag]);
    cluster.ready().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::demanding(&cluster.pki("ca.crt"), |_, _| Some(json!({"allowed": true}))).await;
    validating(&cluster, "judge", hook.at("/"), &json!({})).await;
    let created = cluster.post(&maps, &map("x", &json!({}))).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(hook.requests("/").len(), 1);
    // The other plugin has no configuration, so it calls without credentials.
    mutating(&cluster, "change", hook.at("/"), &json!({})).await;
    let rejected = cluster.post(&maps, &map("y", &json!({}))).await;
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
        true => patched(&json!([{"op": "add", "path": "/kind", "value": "Secret"}])),
        false => Some(json!({"allowed": true})),
    })
    .await;
    mutating(&cluster, "maps", hook.at("/maps"), &json!({})).await;
    assert_eq!(cluster.post(&maps, &map("x", &json!({"a": "b"}))).await.status, 500);

    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["DELETE"], "resources": ["pods"]});
    validating(&cluster, "pods", hook.at("/pods"), &json!({"rules": [rule]})).await;
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "c"}]});
    cluster.post("/api/v1/namespaces/a/pods", &json!({"metadata": {"name": "p"}, "spec": spec})).await;
    cluster.delete("/api/v1/namespaces/a/pods/p").await;
    assert_eq!(hook.requests("/pods")[0]["options"]["gracePeriodSeconds"], 30);
}

#[tokio::test]
async fn create_fails_if_its_crd_is_deleted_during_a_webhook_call() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let mut held = definition(&json!({"type": "integer"}));
    held["metadata"]["finalizers"] = json!(["example.com/f"]);
    cluster.post(DEFINITIONS, &held).await;
    crate::definitions::served(&cluster).await;
    let hook = Hook::start(|_, _| None).await;
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["crontabs"]});
    let terms = json!({"rules": [rule], "failurePolicy": "Ignore", "timeoutSeconds": 5});
    validating(&cluster, "silent", hook.at("/"), &terms).await;
    let object = json!({"metadata": {"name": "x"}});
    let (created, _) = tokio::join!(cluster.post(CRONTABS, &object), async {
        cluster.wait_for("the question", async || hook.requests("/").pop()).await;
        cluster.delete(DEFINITION).await
    });
    assert_eq!(created.status, 403, "{}", created.text);
}
