//! Admission webhooks: which are called for a write, and the outcome.

use serde_json::{Value, json};

use crate::definitions::{CRONTABS, DEFINITION, DEFINITIONS, definition};
use crate::harness::{Answer, Cluster};
use crate::hook::{Hook, patched};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";

/// Creates a configuration with one webhook, which matches ConfigMaps unless `more` overrides that.
async fn configure(cluster: &Cluster, resource: &str, name: &str, client: Value, more: &Value) -> Answer {
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]});
    let mut webhook = json!({
        "name": format!("{name}.example.com"), "clientConfig": client, "rules": [rule],
        "sideEffects": "None", "admissionReviewVersions": ["v1"],
    });
    for (key, value) in more.as_object().into_iter().flatten() {
        webhook[key] = value.clone();
    }
    let made =
        cluster.post(&format!("{GROUP}/{resource}"), &json!({"metadata": {"name": name}, "webhooks": [webhook]})).await;
    assert_eq!(made.status, 201, "{}", made.text);
    made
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
async fn objects_are_changed_in_turn_and_judged_as_they_became() {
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

    let made = cluster.post(&maps, &map("x", &json!({"own": "1"}))).await;
    assert_eq!(made.status, 201, "{}", made.text);
    assert_eq!(made.json()["data"], json!({"own": "1", "first": "done", "second": "done"}));
    assert_eq!(made.headers["warning"], "299 - \"seen\"");
    // The first is reinvoked because the second changed the object after it. The second is called once.
    assert_eq!((hook.asked("/first").len(), hook.asked("/second").len()), (2, 1));
    let judged = hook.asked("/judge");
    assert_eq!(judged[0]["object"]["data"]["second"], "done");
    assert_eq!(judged[0]["options"], json!({"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1"}));
    assert_eq!(judged[0]["userInfo"]["groups"][0], "system:masters");

    let refused = cluster.merge(&format!("{maps}/x"), &json!({"data": {"bad": "yes"}})).await;
    assert_eq!((refused.status, refused.reason().as_str()), (403, "Forbidden"));
    assert_eq!(refused.message(), "admission webhook \"judge.example.com\" denied the request: it is bad");
    let judged = hook.asked("/judge");
    assert_eq!(judged.len(), 2, "a refusal is not asked for twice");
    assert_eq!((&judged[1]["operation"], &judged[1]["oldObject"]["data"]["bad"]), (&json!("UPDATE"), &Value::Null));

    // The first webhook returns a patch, but a delete has no object to patch.
    let refused = cluster.delete(&format!("{maps}/x")).await;
    let why = "attempted to modify the object, which is not supported for this operation";
    let why = format!("Internal error occurred: admission webhook \"a-first.example.com\" {why}");
    assert_eq!((refused.status, refused.message()), (500, why));
    assert_eq!(cluster.delete(&format!("{GROUP}/mutatingwebhookconfigurations/a-first")).await.status, 200);

    assert_eq!(cluster.delete(&format!("{maps}/x")).await.status, 200);
    let judged = hook.asked("/judge");
    let gone = &judged[2];
    assert_eq!((&gone["operation"], &gone["object"], &gone["name"]), (&json!("DELETE"), &Value::Null, &json!("x")));
    assert_eq!(gone["oldObject"]["metadata"]["name"], "x");
    assert_eq!(gone["options"]["kind"], "DeleteOptions");
}

/// As in the conformance tests with Pods: a patched object is defaulted like a request body.
#[tokio::test]
async fn what_a_webhook_adds_to_a_pod_gets_its_defaults() {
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
    let made = cluster.post("/api/v1/namespaces/a/pods", &pod).await;
    assert_eq!(made.status, 201, "{}", made.text);
    let added = &made.json()["spec"]["initContainers"][0];
    assert_eq!(added["terminationMessagePolicy"], "File");
    // The built-in plugins run again, so the added container mounts the service account token like the others.
    assert_eq!(added["volumeMounts"], made.json()["spec"]["containers"][0]["volumeMounts"]);
    assert!(added["volumeMounts"].is_array(), "{added}");
}

#[tokio::test]
async fn a_webhook_that_cannot_be_asked_refuses_unless_it_may_fail() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start(|path, _| (!path.starts_with("/slow")).then(|| json!({"allowed": true}))).await;
    let only = |name: &str| json!({"objectSelector": {"matchLabels": {"case": name}}, "timeoutSeconds": 1});
    let open = json!({"objectSelector": {"matchLabels": {"case": "open"}}, "failurePolicy": "Ignore"});
    let mut stranger = hook.at("/");
    stranger.as_object_mut().unwrap().remove("caBundle");
    let nobody = json!({"service": {"namespace": "a", "name": "none"}});
    validating(&cluster, "slow", hook.at("/slow"), &only("slow")).await;
    validating(&cluster, "stranger", stranger, &only("stranger")).await;
    validating(&cluster, "nobody", nobody.clone(), &only("nobody")).await;
    validating(&cluster, "open", nobody, &open).await;
    let create =
        async |case: &str| cluster.post(&maps, &json!({"metadata": {"name": case, "labels": {"case": case}}})).await;
    let port = hook.port;
    for (case, why) in [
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
        let refused = create(case).await;
        assert_eq!((refused.status, refused.reason().as_str()), (500, "InternalError"));
        let call = format!("failed calling webhook \"{case}.example.com\": failed to call webhook: {why}");
        assert_eq!(refused.message(), format!("Internal error occurred: {call}"));
    }
    assert_eq!(create("open").await.status, 201);
}

#[tokio::test]
async fn a_service_stands_for_its_webhook_and_streams_can_be_refused() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start(|_, request| {
        let allowed = request["operation"] != "CONNECT";
        Some(json!({"allowed": allowed, "status": {"message": "nobody attaches here"}}))
    })
    .await;
    let service = json!({"metadata": {"name": "hook"}, "spec": {"type": "ExternalName", "externalName": "localhost"}});
    let made = cluster.post("/api/v1/namespaces/a/services", &service).await;
    assert_eq!(made.status, 201, "{}", made.text);
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps", "pods/attach"]});
    validating(&cluster, "hook", hook.behind_service("/judge"), &json!({"rules": [rule]})).await;
    let made = cluster.post(&maps, &map("x", &json!({}))).await;
    assert_eq!(made.status, 201, "{}", made.text);
    assert_eq!(hook.asked("/judge").len(), 1);
    let refused = cluster.get("/api/v1/namespaces/a/pods/p/attach?stdout=true&container=c").await;
    assert_eq!(refused.message(), "admission webhook \"hook.example.com\" denied the request: nobody attaches here");
    let stream = json!({"apiVersion": "v1", "kind": "PodAttachOptions", "stdout": true, "container": "c"});
    let asked = hook.asked("/judge");
    assert_eq!((&asked[1]["object"], &asked[1]["subResource"]), (&stream, &json!("attach")));
    assert_eq!(asked[1]["kind"]["kind"], "PodAttachOptions");
}

#[tokio::test]
async fn a_dry_run_is_told_as_such_and_nobody_judges_configurations() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start(|_, _| Some(json!({"allowed": false}))).await;
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*/*"]});
    validating(&cluster, "all", hook.at("/"), &json!({"rules": [rule]})).await;
    let refused = cluster.post(&format!("{maps}?dryRun=All"), &map("x", &json!({}))).await;
    assert_eq!(refused.message(), "admission webhook \"all.example.com\" denied the request without explanation");
    assert_eq!(refused.status, 400);
    assert_eq!(hook.asked("/")[0]["dryRun"], true);
    assert_eq!(hook.asked("/")[0]["options"]["dryRun"], json!(["All"]));
    let review = json!({"spec": {"resourceAttributes": {"verb": "get", "resource": "pods"}}});
    let review = cluster.post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &review).await;
    assert_eq!(review.status, 201, "{}", review.text);
    assert_eq!(cluster.delete(&format!("{GROUP}/validatingwebhookconfigurations/all")).await.status, 200);
    assert_eq!(cluster.post(&maps, &map("x", &json!({}))).await.status, 201);
}

#[tokio::test]
async fn a_webhook_learns_who_calls_where_the_configuration_says_it() {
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
    let made = cluster.post(&maps, &map("x", &json!({}))).await;
    assert_eq!(made.status, 201, "{}", made.text);
    assert_eq!(hook.asked("/").len(), 1);
    // The other plugin has no configuration, so it calls without credentials.
    mutating(&cluster, "change", hook.at("/"), &json!({})).await;
    let refused = cluster.post(&maps, &map("y", &json!({}))).await;
    assert_eq!((refused.status, refused.reason().as_str()), (500, "InternalError"), "{}", refused.text);
    assert!(refused.message().contains("failed calling webhook \"change.example.com\""), "{}", refused.text);
}

/// As kube-apiserver 1.37.2 does.
#[tokio::test]
async fn a_webhook_hears_the_grace_of_a_pod_and_changes_no_kind() {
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
    assert_eq!(hook.asked("/pods")[0]["options"]["gracePeriodSeconds"], 30);
}

#[tokio::test]
async fn nothing_is_created_whose_definition_was_deleted_while_a_webhook_kept_silent() {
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
        cluster.found("the question", async || hook.asked("/").pop()).await;
        cluster.delete(DEFINITION).await
    });
    assert_eq!(created.status, 403, "{}", created.text);
}
