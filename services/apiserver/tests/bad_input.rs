//! Responses to bad input, and that the server survives it.

use std::time::Duration;

use serde_json::json;

use crate::harness::Cluster;

/// The CPU time limit for the worst body, even on a slow machine. A quadratic algorithm would take minutes.
const CPU_LIMIT: Duration = Duration::from_secs(50);
/// Keeps a busy machine from timing out a request that is within the CPU time limit.
const LONG_REQUEST_TIMEOUT: &str = "--request-timeout=1h";
/// The memory limit for the worst body, in MiB.
const MEMORY_LIMIT_MIB: u64 = 512;

#[tokio::test]
async fn malformed_request_errors_match_upstream() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let post = async |headers: &[(&str, &str)], body: &str| cluster.send("POST", &maps, headers, body).await;

    for (body, expected) in [
        ("{nope", "json parse error: invalid character 'n' looking for beginning of object key string"),
        ("{\"metadata\":{\"name\":\"x\"}} x", "invalid character 'x' after top-level value"),
        ("{\"kind\":\"Secret\",\"apiVersion\":\"v1\",\"metadata\":{\"name\":\"x\"}}", "unknown conversion"),
        ("{\"kind\":\"Frob\",\"apiVersion\":\"v1\",\"metadata\":{\"name\":\"x\"}}", "no kind \"Frob\" is registered"),
        ("{\"metadata\":{\"name\":5}}", "cannot be handled as a ConfigMap"),
    ] {
        let rejected = post(&[], body).await;
        assert_eq!((rejected.status, rejected.reason().as_str()), (400, "BadRequest"), "{body}: {}", rejected.text);
        assert!(rejected.message().contains(expected), "{body}: {}", rejected.text);
    }
    let deep = format!("{{\"metadata\":{{\"name\":\"x\"}},\"x\":{}{}}}", "[".repeat(20_000), "]".repeat(20_000));
    assert!(post(&[], &deep).await.message().contains("exceeded max depth"));
    let strict = cluster
        .send("POST", &format!("{maps}?fieldValidation=Strict"), &[], "{\"metadata\":{\"name\":\"x\"},\"y\":1}")
        .await;
    assert!(strict.message().contains("strict decoding error: unknown field \"y\""), "{}", strict.text);
    let warned = post(&[], "{\"metadata\":{\"name\":\"warned\"},\"y\":1}").await;
    assert_eq!(warned.headers["warning"], "299 - \"unknown field \\\"y\\\"\"");

    let bad_name = post(&[], "{\"metadata\":{\"name\":\"Bad_Name\"}}").await;
    assert_eq!((bad_name.status, bad_name.reason().as_str()), (422, "Invalid"));
    assert_eq!(post(&[("content-type", "text/plain")], "{}").await.status, 415);
    assert_eq!(post(&[("accept", "text/plain")], "{}").await.status, 406);
    let yaml = post(&[("content-type", "application/yaml")], "metadata:\n  name: from-yaml\n").await;
    assert_eq!(yaml.status, 201, "{}", yaml.text);

    let large = json!({"metadata": {"name": "x"}, "data": {"k": "x".repeat(4 << 20)}}).to_string();
    let rejected = post(&[], &large).await;
    assert_eq!((rejected.status, rejected.reason().as_str()), (413, "RequestEntityTooLarge"));

    for (method, path, status) in [
        ("GET", "/api/v1/namespaces/a/things", 404),
        ("GET", "/apis/nope.example.com/v1/things", 404),
        ("GET", "/nope", 404),
        ("POST", "/api/v1/namespaces/a/configmaps/x", 405),
        ("PATCH", "/api/v1/namespaces/a/configmaps", 405),
        ("FROB", "/api/v1/namespaces/a/configmaps", 405),
        ("GET", "/api/v1/namespaces/a/nodes", 404),
    ] {
        let rejected = cluster.send(method, path, &[("content-type", "application/merge-patch+json")], "").await;
        assert_eq!(rejected.status, status, "{method} {path}: {}", rejected.text);
    }
    assert_eq!(cluster.get(&maps).await.status, 200);
}

/// Unknown fields are reported in document order, as upstream's decoder finds them.
#[tokio::test]
async fn strict_errors_follow_document_order() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let text = r#"{"z":1,"metadata":{"y":1,"name":"x","b":{"n":1,"n":2}},"data":{"k":"1","k":"2"},"a":1}"#;
    let strict = cluster.send("POST", &format!("{maps}?fieldValidation=Strict"), &[], text).await;
    let expected = "strict decoding error: unknown field \"z\", unknown field \"metadata.y\", unknown field \"metadata.b\", \
                duplicate field \"data.k\", unknown field \"a\"";
    assert!(strict.message().ends_with(expected), "{}", strict.text);

    cluster.post(&maps, &json!({"metadata": {"name": "x"}})).await;
    let patch = r#"{"z":1,"metadata":{"y":1,"b":1},"a":1}"#;
    let merge = [("content-type", "application/merge-patch+json")];
    let strict = cluster.send("PATCH", &format!("{maps}/x?fieldValidation=Strict"), &merge, patch).await;
    // A patched object is encoded with sorted keys wherever the patch applied.
    let expected = "strict decoding error: unknown field \"a\", unknown field \"metadata.b\", unknown field \"metadata.y\", \
                unknown field \"z\"";
    assert!(strict.message().ends_with(expected), "{}", strict.text);
}

/// Nothing is silently truncated. A value that nests too deeply to store is rejected, unless it is in a dropped field.
#[tokio::test]
async fn rejects_objects_too_deep_to_store() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let nested = |depth: usize| format!("{}1{}", "{\"a\":".repeat(depth), "}".repeat(depth));
    let dropped = format!("{{\"metadata\":{{\"name\":\"x\"}},\"y\":{}}}", nested(5000));
    assert_eq!(cluster.send("POST", &maps, &[], &dropped).await.status, 201);

    let revisions = "/apis/apps/v1/namespaces/a/controllerrevisions";
    let revision = |name: &str, depth: usize| {
        format!("{{\"metadata\":{{\"name\":\"{name}\"}},\"revision\":1,\"data\":{}}}", nested(depth))
    };
    assert_eq!(cluster.send("POST", revisions, &[], &revision("kept", 900)).await.status, 201);
    let rejected = cluster.send("POST", revisions, &[], &revision("deep", 5000)).await;
    assert_eq!((rejected.status, rejected.reason().as_str()), (400, "BadRequest"), "{}", rejected.text);
    assert!(rejected.message().contains("exceeded max depth"), "{}", rejected.text);

    // Patch operations cannot build deeper nesting than a body can.
    let add = |n: usize| {
        let path = format!("/data{}", "/a".repeat(800 * n + 1));
        format!("{{\"op\":\"add\",\"path\":\"{path}\",\"value\":{}}}", nested(800))
    };
    let patch = format!("[{},{},{},{}]", add(0), add(1), add(2), add(3));
    let content_type = [("content-type", "application/json-patch+json")];
    let rejected = cluster.send("PATCH", &format!("{revisions}/kept"), &content_type, &patch).await;
    assert_eq!(rejected.status, 422, "{}", rejected.text);
    assert_eq!(cluster.get("/livez/ping").await.status, 200);
}

#[tokio::test]
async fn reports_unauthorized_and_forbidden() {
    let cluster = Cluster::start().await;
    let unknown = cluster.send("GET", "/api/v1/pods", &[("authorization", "Bearer nope")], "").await;
    assert_eq!((unknown.status, unknown.reason().as_str()), (401, "Unauthorized"));
    let anonymous = cluster.send("GET", "/api/v1/pods", &[("authorization", "")], "").await;
    assert_eq!((anonymous.status, anonymous.reason().as_str()), (403, "Forbidden"));
    assert!(anonymous.message().contains("User \"system:anonymous\" cannot list resource \"pods\""));
    let impersonated = cluster.send("GET", "/api/v1/pods", &[("impersonate-user", "bob")], "").await;
    assert!(impersonated.message().contains("User \"bob\" cannot list resource \"pods\""), "{}", impersonated.text);
}

/// Small bodies that expand, and large ones with little content. Each is rejected quickly and cheaply, with Kubernetes'
/// message.
#[tokio::test]
async fn expansion_bombs_are_harmless() {
    let cluster = Cluster::start_with(&[LONG_REQUEST_TIMEOUT]).await;
    let maps = cluster.namespace("a").await;
    cluster.post(&maps, &json!({"metadata": {"name": "m"}})).await;
    let baseline = cluster.peak_memory();
    let (json, yaml) = ("application/json", "application/yaml");
    let object = format!("{maps}/m");

    let mut aliases = "metadata: {name: x}\na0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..10 {
        aliases += &format!("a{level}: &a{level} [{}]\n", vec![format!("*a{}", level - 1); 10].join(", "));
    }
    let config_map = |length: usize| {
        let empty = r#"{"metadata":{"name":"x"},"data":{"k":""}}"#;
        empty.replace("\"\"", &format!("\"{}\"", "x".repeat(length - empty.len())))
    };
    let operations = format!("[{}{{}}]", "{},".repeat(999_999));
    let nested = |open: &str, close: &str| format!("{}1{}", open.repeat(10_000), close.repeat(10_000));
    let deep = format!(r#"{{"metadata":{{"name":"x"}},"data":{}}}"#, nested("{\"a\":", "}"));
    let invalid = b"metadata: {name: \xff}".to_vec();
    let unrecognized = "the object provided is unrecognized (must be of type ConfigMap): ";
    for (method, path, content_type, body, status, reason, expected) in [
        (
            "POST",
            &maps,
            yaml,
            aliases.into(),
            400,
            "BadRequest",
            format!("{unrecognized}yaml: document contains excessive aliasing ("),
        ),
        (
            "POST",
            &maps,
            json,
            config_map(3 << 20).into(),
            422,
            "Invalid",
            "ConfigMap \"x\" is invalid: []: Too long: may not be more than 1048576 bytes".into(),
        ),
        (
            "POST",
            &maps,
            json,
            config_map((3 << 20) + 1).into(),
            413,
            "RequestEntityTooLarge",
            "Request entity too large: limit is 3145728".into(),
        ),
        (
            "PATCH",
            &object,
            "application/json-patch+json",
            operations.into_bytes(),
            413,
            "RequestEntityTooLarge",
            "Request entity too large: The allowed maximum operations in a JSON patch is 10000, got 1000000".into(),
        ),
        (
            "POST",
            &maps,
            json,
            deep.clone().into(),
            400,
            "BadRequest",
            format!(
                "{unrecognized}couldn't get version/kind; json parse error: invalid character '{{' exceeded max depth ("
            ),
        ),
        ("PATCH", &object, "application/merge-patch+json", deep.into(), 400, "BadRequest", "invalid JSON patch".into()),
        ("POST", &maps, yaml, invalid, 400, "BadRequest", format!("{unrecognized}yaml: invalid leading UTF-8 octet (")),
    ] {
        let cpu_before = cluster.cpu_time();
        let rejected = cluster.send(method, path, &[("content-type", content_type)], body).await;
        let actual = (rejected.status, rejected.reason(), rejected.message());
        assert!(
            (actual.0, &*actual.1) == (status, reason) && actual.2.starts_with(&expected),
            "{expected}: {actual:?}"
        );
        let cpu = cluster.cpu_time() - cpu_before;
        assert!(cpu < CPU_LIMIT, "{expected}: {cpu:?}");
    }
    // Go's JSON decoder replaces invalid UTF-8.
    let non_utf8 =
        cluster.send("POST", &maps, &[], b"{\"metadata\":{\"name\":\"odd\"},\"data\":{\"k\":\"a\xffb\"}}").await;
    assert_eq!((non_utf8.status, &non_utf8.json()["data"]["k"]), (201, &json!("a\u{fffd}b")), "{}", non_utf8.text);
    let peak = cluster.peak_memory();
    assert!(peak < baseline + MEMORY_LIMIT_MIB, "peak memory grew from {baseline} MiB to {peak} MiB");
}

/// A long list cannot stall the server.
#[tokio::test]
async fn long_lists_are_validated_quickly() {
    let cluster = Cluster::start_with(&[LONG_REQUEST_TIMEOUT]).await;
    cluster.namespace("a").await;
    let pods = "/api/v1/namespaces/a/pods";
    cluster.post("/api/v1/namespaces/a/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let container = json!({"name": "c", "image": "i"});
    let created = cluster.post(pods, &json!({"metadata": {"name": "p"}, "spec": {"containers": [container]}})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    // With a quadratic algorithm, this many items would take minutes.
    let list = |item: &dyn Fn(usize) -> String| {
        let (mut items, mut length) = (Vec::new(), 0);
        while length < 1_000_000 {
            items.push(item(items.len()));
            length += items[items.len() - 1].len() + 1;
        }
        format!("[{}]", items.join(","))
    };
    let finalizers = list(&|n| format!("\"a/{n}\""));
    let owners = list(&|n| format!(r#"{{"apiVersion":"v1","kind":"Pod","name":"p","uid":"{n}"}}"#));
    let variables = list(&|n| format!(r#"{{"name":"A{n}"}}"#));
    let tolerations = list(&|n| format!(r#"{{"key":"k{n}","operator":"Exists"}}"#));
    let volumes = list(&|n| format!(r#"{{"name":"v{n}","emptyDir":{{}}}}"#));
    let containers = list(&|n| format!(r#"{{"name":"c{n}","image":"i"}}"#));
    let metadata = |field: &str, list: &str| format!(r#"{{"metadata":{{"name":"p","{field}":{list}}}}}"#);
    let spec = |field: &str, list: &str| format!(r#"{{"metadata":{{"name":"q"}},"spec":{{"{field}":{list}}}}}"#);
    let container_with_env = format!(r#"[{{"name":"c","image":"i","env":{variables}}}]"#);
    for (field, body) in [
        ("finalizers", metadata("finalizers", &finalizers)),
        ("owners", metadata("ownerReferences", &owners)),
        ("environment", spec("containers", &container_with_env)),
        ("tolerations", spec("tolerations", &tolerations)),
        ("volumes", spec("volumes", &volumes)),
        ("containers", spec("containers", &containers)),
    ] {
        let patch = "application/strategic-merge-patch+json";
        let apply = "application/apply-patch+yaml";
        let typed = body.replacen('{', r#"{"apiVersion":"v1","kind":"Pod","#, 1).replace("\"q\"", "\"p\"");
        let requests = [
            ("POST", pods.to_owned(), "application/json", &body),
            ("PATCH", format!("{pods}/p"), patch, &typed),
            ("PATCH", format!("{pods}/p?fieldManager=m&force=true"), apply, &typed),
        ];
        for (method, path, content_type, body) in requests {
            let cpu_before = cluster.cpu_time();
            let response = cluster.send(method, &path, &[("content-type", content_type)], body).await;
            let cpu = cluster.cpu_time() - cpu_before;
            let is_validated = matches!(response.status, 200 | 201 | 409 | 422) || response.text.contains("too large");
            assert!(
                is_validated && cpu < CPU_LIMIT,
                "{method} {content_type} of many {field}: {cpu:?} for {} {:.300}",
                response.status,
                response.text
            );
        }
    }
}

#[tokio::test]
async fn oversized_headers_get_431_and_far_larger_ones_close_the_connection() {
    let cluster = Cluster::start().await;
    let send = async |kilobytes: usize| {
        let request = http::Request::get("https://localhost/api");
        let request = (0..kilobytes).fold(request, |request, _| request.header("impersonate-group", "g".repeat(1000)));
        cluster.connect_http2().await.send_request(request.body(Default::default()).unwrap()).await
    };
    assert_eq!(send(500).await.unwrap().status(), 431);
    assert!(send(2000).await.is_err());
    assert_eq!(send(200).await.unwrap().status(), 431, "the server keeps serving");
}

/// Any user may send this request.
#[tokio::test]
async fn rejects_huge_lists_of_empty_items() {
    let cluster = Cluster::start().await;
    for item in [json!({}), json!(null)] {
        let review = json!({"metadata": {"ownerReferences": vec![item; 200_000]}});
        assert_eq!(cluster.post("/apis/authentication.k8s.io/v1/selfsubjectreviews", &review).await.status, 413);
    }
}
