//! Rejected requests, which must not lose or change anything. The messages were recorded from the real kube-apiserver.

use serde_json::{Value, json};

use crate::harness::Cluster;

const MERGE: [(&str, &str); 1] = [("content-type", "application/merge-patch+json")];

#[tokio::test]
async fn invalid_delete_options_delete_nothing() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("invalid-delete").await;
    let labels = json!({"k": "v"});
    cluster.post(&maps, &json!({"metadata": {"name": "x", "labels": labels}})).await;
    let field = |found: &str, field: &str, ty: &str| {
        format!("json: cannot unmarshal {found} into Go struct field {field} of type {ty}")
    };
    let unknown_kind = |kind: &str, version: &str| {
        format!("no kind \"{kind}\" is registered for version \"{version}\" in scheme \"pkg/runtime/scheme.go:111\"")
    };
    for (body, expected) in [
        ("[]", "couldn't get version/kind; json parse error: json: cannot unmarshal array into Go value".to_owned()),
        ("5", "couldn't get version/kind; json parse error: json: cannot unmarshal number into Go value".to_owned()),
        ("x", "couldn't get version/kind; json parse error: invalid character 'x' looking for beginning".to_owned()),
        (r#"{"kind":"Pod"}"#, unknown_kind("Pod", "meta.k8s.io/v1")),
        (r#"{"apiVersion":"policy/v1","kind":"Eviction"}"#, unknown_kind("Eviction", "policy/v1")),
        (r#"{"gracePeriodSeconds":"x"}"#, field("string", "DeleteOptions.gracePeriodSeconds", "int64")),
        (r#"{"dryRun":"All"}"#, field("string", "DeleteOptions.dryRun", "[]string")),
        (r#"{"dryRun":true}"#, field("bool", "DeleteOptions.dryRun", "[]string")),
        (r#"{"preconditions":"x"}"#, field("string", "DeleteOptions.preconditions", "v1.Preconditions")),
        (r#"{"preconditions":{"uid":5}}"#, field("number", "Preconditions.preconditions.uid", "types.UID")),
        (r#"{"propagationPolicy":5}"#, field("number", "DeleteOptions.propagationPolicy", "v1.DeletionPropagation")),
    ] {
        for path in [format!("{maps}/x"), format!("{maps}?labelSelector=k%3Dv")] {
            let rejected = cluster.send("DELETE", &path, &[], body).await;
            assert_eq!((rejected.status, rejected.reason().as_str()), (400, "BadRequest"), "{body}: {}", rejected.text);
            assert!(rejected.message().starts_with(&expected), "{body}: {}", rejected.text);
            assert_eq!(cluster.get(&format!("{maps}/x")).await.status, 200, "{body}");
        }
    }
    let invalid_dry_run = cluster.send("DELETE", &format!("{maps}/x"), &[], r#"{"dryRun":["All","y"]}"#).await;
    assert_eq!(invalid_dry_run.status, 422, "{}", invalid_dry_run.text);
    assert!(
        invalid_dry_run.message().ends_with("dryRun: Unsupported value: [\"All\",\"y\"]: supported values: \"All\"")
    );
    // DeleteOptions with another apiVersion are still accepted.
    let body = r#"{"apiVersion":"v9","kind":"DeleteOptions"}"#;
    assert_eq!(cluster.send("DELETE", &format!("{maps}/x"), &[], body).await.status, 200);
    assert_eq!(cluster.get(&format!("{maps}/x")).await.status, 404);
}

#[tokio::test]
async fn scale_must_name_its_object() {
    let cluster = Cluster::shared().await;
    cluster.namespace("scale-must").await;
    let deployments = "/apis/apps/v1/namespaces/scale-must/deployments";
    let template = json!({
        "metadata": {"labels": {"q": "b"}},
        "spec": {"containers": [{"name": "c", "image": "i"}]},
    });
    let spec = json!({"replicas": 3, "selector": {"matchLabels": {"q": "b"}}, "template": template});
    let created = cluster.post(deployments, &json!({"metadata": {"name": "d"}, "spec": spec})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let scale = format!("{deployments}/d/scale");
    let undeterminable = "the name of the object (d based on URL) was undeterminable: name must be provided";
    let name_mismatch = "the name of the object (e) does not match the name on the URL (d)";
    let namespace_mismatch = "the namespace of the provided object does not match the namespace sent on the request";
    for (body, expected) in [
        (json!({}), undeterminable),
        (Value::Null, undeterminable),
        (json!({"metadata": {"name": "e"}, "spec": {"replicas": 1}}), name_mismatch),
        (json!({"metadata": {"name": "d", "namespace": "b"}, "spec": {"replicas": 1}}), namespace_mismatch),
    ] {
        let rejected = cluster.put(&scale, &body).await;
        assert_eq!((rejected.status, rejected.message().as_str()), (400, expected), "{body}: {}", rejected.text);
    }
    let rejected = cluster.merge_patch(&scale, &json!({"metadata": {"name": "e"}, "spec": {"replicas": 1}})).await;
    assert_eq!((rejected.status, rejected.message().as_str()), (400, name_mismatch), "{}", rejected.text);
    assert_eq!(cluster.get(&format!("{deployments}/d")).await.json()["spec"]["replicas"], 3);
    let put = cluster.put(&scale, &json!({"metadata": {"name": "d"}, "spec": {"replicas": 2}})).await;
    assert_eq!((put.status, put.json()["spec"]["replicas"].as_i64()), (200, Some(2)), "{}", put.text);
}

#[tokio::test]
async fn body_is_read_only_after_authentication_and_with_a_timeout() {
    let cluster = Cluster::start_with(&["--request-timeout=2s"]).await;
    let maps = cluster.namespace("a").await;
    for chunked in [false, true] {
        let anonymous = cluster.send_incomplete_body(false, &maps, chunked).await;
        assert!(anonymous.starts_with("HTTP/1.1 403 "), "{anonymous}");
        let timed_out = cluster.send_incomplete_body(true, &maps, chunked).await;
        assert!(timed_out.starts_with("HTTP/1.1 504 "), "{timed_out}");
        assert!(timed_out.contains("Timeout: request did not complete within the allotted timeout"), "{timed_out}");
    }
}

#[tokio::test]
async fn openapi_etag_is_independent_of_compression() {
    let cluster = Cluster::shared().await;
    for path in ["/openapi/v2", "/openapi/v3/apis/apps/v1"] {
        let uncompressed = cluster.get(path).await;
        assert_eq!(uncompressed.status, 200, "{}", uncompressed.text);
        assert!(uncompressed.json()["paths"].is_object());
        let compressed = cluster.send("GET", path, &[("accept-encoding", "gzip")], "").await;
        assert_eq!(compressed.headers["content-encoding"], "gzip");
        assert_eq!(compressed.headers["etag"], uncompressed.headers["etag"]);
        let etag = uncompressed.headers["etag"].to_str().unwrap();
        assert_eq!(cluster.send("GET", path, &[("if-none-match", etag)], "").await.status, 304);
    }
}

#[tokio::test]
async fn binding_needs_a_valid_node_name() {
    let cluster = Cluster::shared().await;
    cluster.namespace("binding-valid").await;
    let body = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "A_B"}});
    let rejected = cluster.post("/api/v1/namespaces/binding-valid/pods/p/binding", &body).await;
    assert_eq!(rejected.status, 500, "{}", rejected.text);
    let expected = "target.name: Invalid value: \"A_B\": a lowercase RFC 1123 subdomain must consist of";
    assert!(rejected.message().starts_with(expected), "{}", rejected.text);
}

#[tokio::test]
async fn namespace_rejects_invalid_finalizers() {
    let cluster = Cluster::shared().await;
    cluster.namespace("namespace-invalid").await;
    let body = json!({"metadata": {"name": "namespace-invalid"}, "spec": {"finalizers": ["bad fin"]}});
    let rejected = cluster.put("/api/v1/namespaces/namespace-invalid/finalize", &body).await;
    assert_eq!((rejected.status, rejected.reason().as_str()), (422, "Invalid"), "{}", rejected.text);
    let expected = "spec.finalizers[0]: Invalid value: \"bad fin\": name part must consist of";
    assert!(rejected.message().contains(expected), "{}", rejected.text);
    let retained = cluster.get("/api/v1/namespaces/namespace-invalid").await.json();
    assert_eq!(retained["spec"]["finalizers"], json!(["kubernetes"]));
}

#[tokio::test]
async fn rejects_invalid_patches() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("invalid-patches").await;
    cluster.post(&maps, &json!({"metadata": {"name": "x"}})).await;
    let path = format!("{maps}/x");
    for content_type in ["json-patch", "merge-patch", "strategic-merge-patch"] {
        let content_type = format!("application/{content_type}+json");
        for body in ["", "garbage", "{"] {
            let rejected = cluster.send("PATCH", &path, &[("content-type", &content_type)], body).await;
            assert_eq!(
                (rejected.status, rejected.message().as_str()),
                (400, "invalid JSON patch"),
                "{content_type} {body}"
            );
        }
    }
    let rejected = cluster.send("PATCH", &path, &[("content-type", "application/json")], "{}").await;
    assert_eq!((rejected.status, rejected.message().as_str()), (415, "415: Unsupported Media Type"));
}

#[tokio::test]
async fn resource_version_must_be_a_number() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("resource-version").await;
    cluster.post(&maps, &json!({"metadata": {"name": "x"}})).await;
    let parse_error = "strconv.ParseUint: parsing \"abc\": invalid syntax";
    let invalid = format!("resourceVersion: Invalid value: \"abc\": {parse_error}");
    for path in [format!("{maps}/x?resourceVersion=abc"), format!("{maps}?watch=1&resourceVersion=abc")] {
        let rejected = cluster.get(&path).await;
        assert_eq!((rejected.status, rejected.reason().as_str()), (500, ""), "{path}: {}", rejected.text);
        assert_eq!(rejected.message(), invalid);
    }
    let list = cluster.get(&format!("{maps}?resourceVersion=abc")).await;
    assert_eq!((list.status, list.message()), (400, format!("invalid resource version: {invalid}")));
    let huge = cluster.get(&format!("{maps}?resourceVersion=99999999999999999999999")).await;
    assert!(huge.message().ends_with(": value out of range"), "{}", huge.text);
    let put = cluster.put(&format!("{maps}/x"), &json!({"metadata": {"name": "x", "resourceVersion": "abc"}})).await;
    assert_eq!((put.status, put.message().as_str()), (500, parse_error), "{}", put.text);
    let merged = cluster.send("PATCH", &format!("{maps}/x"), &MERGE, r#"{"data":{"k":"v"}}"#).await;
    assert_eq!(merged.status, 200, "{}", merged.text);
}

#[tokio::test]
async fn bearer_token_follows_exactly_one_space() {
    let cluster = Cluster::shared().await;
    let token = std::fs::read_to_string(cluster.pki_path("tokens.csv")).unwrap();
    let token = token.split(',').next().unwrap().trim().to_owned();
    let status_with = async |authorization: String| {
        cluster.send("GET", "/api/v1/nodes", &[("authorization", &authorization)], "").await.status
    };
    assert_eq!(status_with(format!("Bearer {token}")).await, 200);
    assert_eq!(status_with(format!("Bearer {token} x")).await, 200);
    assert_eq!(status_with(format!("Bearer  {token}")).await, 403);
}

#[tokio::test]
async fn rejects_a_mismatched_strategic_patch() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("mismatched-strategic").await;
    cluster.post(&maps, &json!({"metadata": {"name": "x"}, "data": {"k": "v"}})).await;
    for (patch, rendered, reason) in [
        (json!({"data": 5}), "map[data:5]", "cannot restore map from int64"),
        (json!({"data": [1]}), "map[data:[1]]", "cannot restore map from slice"),
        (json!({"data": {"a": {"b": 1}}}), "map[data:map[a:map[b:1]]]", "unrecognized type: string"),
        (json!({"metadata": "x"}), "map[metadata:x]", "cannot restore struct from: string"),
        (json!({"metadata": {"labels": 1.5}}), "map[metadata:map[labels:1.5]]", "cannot restore map from float64"),
        (json!({"metadata": {"generation": "x"}}), "map[metadata:map[generation:x]]", "unrecognized type: int64"),
        (json!({"immutable": "x"}), "map[immutable:x]", "unrecognized type: bool"),
        (json!({"data": {"a": 5}}), "map[data:map[a:5]]", "cannot convert int64 to string"),
    ] {
        let content_type = [("content-type", "application/strategic-merge-patch+json")];
        let rejected = cluster.send("PATCH", &format!("{maps}/x"), &content_type, &patch.to_string()).await;
        assert_eq!(rejected.status, 422, "{}", rejected.text);
        assert_eq!(rejected.message(), format!(" \"\" is invalid: patch: Invalid value: \"{rendered}\": {reason}"));
    }
}

#[tokio::test]
async fn create_needs_a_namespace_and_no_resource_version() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("create-namespace").await;
    let object = json!({"metadata": {"name": "x", "namespace": "create-namespace"}});
    let no_namespace = cluster.post("/api/v1/configmaps", &object).await;
    assert_eq!(
        (no_namespace.status, no_namespace.reason().as_str()),
        (405, "MethodNotAllowed"),
        "{}",
        no_namespace.text
    );
    let versioned = |version: &str| json!({"metadata": {"name": "x", "resourceVersion": version}});
    let dry_run = cluster.post(&format!("{maps}?dryRun=All"), &versioned("123")).await;
    assert_eq!((dry_run.status, dry_run.version().as_str()), (201, "123"), "{}", dry_run.text);
    let rejected = cluster.post(&maps, &versioned("123")).await;
    assert_eq!(rejected.status, 500, "{}", rejected.text);
    assert_eq!(rejected.message(), "resourceVersion should not be set on objects to be created");
    let created = cluster.post(&maps, &versioned("abc")).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert!(created.version().parse::<u64>().is_ok(), "{}", created.text);
}

#[tokio::test]
async fn logs_and_proxies_report_missing_backends() {
    let cluster = Cluster::shared().await;
    cluster.namespace("logs-proxies").await;
    let pods = "/api/v1/namespaces/logs-proxies/pods";
    cluster.post("/api/v1/namespaces/logs-proxies/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    for (name, node) in [("u", None), ("s", Some("nowhere"))] {
        let spec = json!({"containers": [{"name": "c", "image": "i"}], "nodeName": node});
        let created = cluster.post(pods, &json!({"metadata": {"name": name}, "spec": spec})).await;
        assert_eq!(created.status, 201, "{}", created.text);
    }
    let log = cluster.get(&format!("{pods}/u/log")).await;
    assert_eq!((log.status, log.text.as_str()), (204, ""));
    for (service, code, expected) in [
        ("x", 503, "no endpoints available for service \"x\""),
        ("https:x:a", 503, "no endpoints available for service \"x\""),
        ("x:80", 404, "services \"x\" not found"),
    ] {
        let rejected = cluster.get(&format!("/api/v1/namespaces/logs-proxies/services/{service}/proxy/")).await;
        assert_eq!((rejected.status, rejected.message().as_str()), (code, expected), "{}", rejected.text);
    }
    let upgrade =
        [("connection", "Upgrade"), ("upgrade", "websocket"), ("sec-websocket-protocol", "v4.channel.k8s.io")];
    let closed = [("connection", "close"), ("upgrade", "websocket")];
    let no_host = "pod u does not have a host assigned";
    let no_streams = "you must specify at least 1 of stdin, stdout, stderr";
    let upgrade_required = "Upgrade request required";
    for (path, headers, code, expected) in [
        ("zz/exec?command=a&stdout=1", &closed[..], 404, "pods \"zz\" not found"),
        ("u/exec?command=a&stdout=1", &closed[..], 400, no_host),
        ("u/exec?command=a&stdout=1", &upgrade[..], 400, no_host),
        ("u/portforward?ports=80", &upgrade[..], 400, no_host),
        ("s/exec?command=a&stdout=1", &closed[..], 400, upgrade_required),
        ("s/portforward?ports=80", &[], 400, upgrade_required),
        ("s/exec?command=a", &upgrade[..], 400, no_streams),
        ("s/exec?command=a&stdout=false", &upgrade[..], 400, no_streams),
        ("s/attach?tty=1&stderr=1", &upgrade[..], 400, no_streams),
        ("s/exec?stdout=1", &upgrade[..], 400, "you must specify at least one command for the container"),
    ] {
        let rejected = cluster.send("GET", &format!("{pods}/{path}"), headers, "").await;
        assert_eq!((rejected.status, rejected.message().as_str()), (code, expected), "{path} {headers:?}");
    }
    let watch = cluster.send("GET", &format!("{pods}?watch=1"), &upgrade, "").await;
    assert_eq!(watch.status, 403, "{}", watch.text);
    let tunnel = cluster.send("CONNECT", pods, &[], "").await;
    assert_eq!((tunnel.status, tunnel.reason().as_str()), (405, "MethodNotAllowed"), "{}", tunnel.text);
}

#[tokio::test]
async fn timeout_is_a_go_duration() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("timeout-duration").await;
    for (text, reason) in [("abc", "time: invalid duration \"abc\""), ("5", "time: missing unit in duration \"5\"")] {
        let rejected = cluster.get(&format!("{maps}?timeout={text}")).await;
        let expected = format!("invalid timeout specified in the request URL - {reason}");
        assert_eq!((rejected.status, rejected.message()), (400, expected), "{}", rejected.text);
    }
    assert_eq!(cluster.get(&format!("{maps}?timeout=-5s")).await.status, 200);
    // As upstream's `WithRequestDeadline`, which skips long-running requests.
    assert_eq!(cluster.get(&format!("{maps}?watch=1&timeoutSeconds=1&timeout=abc")).await.status, 200);
    // A continue token with an unknown version.
    let rejected = cluster.get(&format!("{maps}?continue=eyJ2IjoidjkiLCJydiI6MSwic3RhcnQiOiJ6enoifQ")).await;
    let expected =
        "invalid continue token: continue key is not valid: server does not recognize this encoded version v9";
    assert_eq!((rejected.status, rejected.message().as_str()), (400, expected), "{}", rejected.text);
}
