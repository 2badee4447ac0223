//! The responses that every kind of webhook may send. The expected results are those of kube-apiserver 1.34.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::{Clients, RemoteWebhook, RetryPolicy};
use crate::auth::test_server::{TestServer, gzip_response, http_response};
use crate::auth::testing::Objects;

const ALLOWED: &str = r#"{"status": {"allowed": true}}"#;

#[derive(Default, Deserialize)]
#[serde(default)]
struct ReviewStatus {
    allowed: bool,
}

/// Starts a server that sends these responses in order, and then repeats the last.
async fn serve(responses: Vec<Vec<u8>>) -> TestServer {
    let count = AtomicUsize::new(0);
    TestServer::start_raw(move |_, _| responses[count.fetch_add(1, Ordering::Relaxed).min(responses.len() - 1)].clone())
        .await
}

/// Sends a SubjectAccessReview, and returns whether it is allowed.
async fn review(server: &TestServer) -> Result<bool, String> {
    let cluster = json!({
        "server": format!("{}/hook", server.origin), "certificate-authority-data": STANDARD.encode(&server.ca_pem),
    });
    let kubeconfig = json!({
        "clusters": [{"name": "a", "cluster": cluster}],
        "users": [{"name": "a", "user": {"token": "secret"}}],
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "current-context": "a",
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), kubeconfig.to_string()).unwrap();
    let remote = RemoteWebhook::load(&Clients::new(Objects::new(Vec::new())), file.path()).unwrap();

    let timeout = Duration::from_secs(30);
    let retry =
        RetryPolicy { attempt_timeout: timeout, initial_backoff: Duration::from_millis(1), retry_all_errors: false };
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview"});
    let status: ReviewStatus =
        remote.review(&review, Instant::now() + timeout, &retry).await.map_err(|error| error.reason)?;
    Ok(status.allowed)
}

fn ok(body: impl AsRef<[u8]>) -> Vec<u8> {
    http_response(200, "", body)
}

#[tokio::test]
async fn a_response_is_read_in_every_form_that_kubernetes_accepts() {
    let with_mark = format!("\u{feff}{ALLOWED}");
    let chunked =
        format!("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n{:x}\r\n{ALLOWED}\r\n0\r\n\r\n", ALLOWED.len());
    for (case, response) in [
        ("gzip", gzip_response(ALLOWED.as_bytes())),
        ("chunked", chunked.into_bytes()),
        ("no length", format!("HTTP/1.0 200 OK\r\n\r\n{ALLOWED}").into_bytes()),
        ("another content type", http_response(201, "content-type: text/html\r\n", ALLOWED)),
        ("obsolete headers", http_response(200, "x-folded: a\r\n b\r\nx-spaced : c\r\n", ALLOWED)),
        ("YAML", ok("---\nstatus:\n  allowed: true\n")),
        ("byte order mark", ok(&with_mark)),
        ("UTF-16", ok(with_mark.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>())),
        ("repeated key", ok(r#"{"status": {"allowed": false, "allowed": true}}"#)),
        ("Latin-1", ok(b"{\"status\": {\"allowed\": true, \"reason\": \"\xe9\"}}")),
        ("no kind", ok(r#"{"apiVersion": "", "kind": null, "status": {"allowed": true}}"#)),
    ] {
        let server = serve(vec![response]).await;
        assert_eq!(review(&server).await, Ok(true), "{case}");
        assert_eq!(server.requests()[0].accept_encoding, "gzip");
    }

    for body in ["null", "{}", r#"{"status": null}"#, r#"{"status": {"Allowed": true}}"#] {
        assert_eq!(review(&serve(vec![ok(body)]).await).await, Ok(false), "{body}");
    }
}

#[tokio::test]
async fn a_response_that_kubernetes_rejects_is_rejected() {
    let status = r#"{"kind": "Status", "status": "Failure", "message": "from a Status", "code": 403}"#;
    for (response, reason) in [
        (ok(""), "0-length response with status code: 200"),
        (ok("<html>OK</html>"), "couldn't get version/kind; json parse error: json: cannot unmarshal string"),
        (ok(format!("{ALLOWED}{{}}")), "invalid character '{' after top-level value"),
        (ok(r#"{"status": [true]}"#), "cannot unmarshal array into field status"),
        (ok(r#"{"kind": "TokenReview", "status": {"allowed": true}}"#), "got /, Kind=TokenReview"),
        (ok(r#"{"apiVersion": "authorization.k8s.io/v1beta1"}"#), "got authorization.k8s.io/v1beta1"),
        (http_response(207, "", ALLOWED), "the server responded with the status code 207"),
        (http_response(403, "content-type: application/json\r\n", status), "from a Status"),
        (http_response(200, "content-encoding: gzip\r\n", ALLOWED), "failed to decompress the response"),
        (format!("HTTP/1.0 200 OK\r\ncontent-length: 99\r\n\r\n{ALLOWED}").into_bytes(), "Post \"https://"),
    ] {
        let error = review(&serve(vec![response]).await).await.unwrap_err();
        assert!(error.contains(reason), "{reason}: {error}");
    }
}

#[tokio::test]
async fn transient_errors_are_retried() {
    for (code, headers, requests) in [
        (502, "", 2),
        (503, "", 1),
        (503, "retry-after: 0\r\n", 2),
        (503, "retry-after: Wed, 21 Oct 2015 07:28:00 GMT\r\n", 1),
        (400, "retry-after: 1\r\n", 2),
    ] {
        let server = serve(vec![http_response(code, headers, ""), ok(ALLOWED)]).await;
        assert_eq!(review(&server).await.is_ok(), requests == 2, "{code} {headers}");
        assert_eq!(server.requests().len(), requests, "{code} {headers}");
    }

    let server = serve(vec![http_response(503, "retry-after: 0\r\n", "")]).await;
    assert_eq!(review(&server).await.unwrap_err(), "the server is currently unable to handle the request");
    assert_eq!(server.requests().len(), 11);
}

/// Kubernetes follows a redirect to any origin.
#[tokio::test]
async fn a_kubeconfig_webhook_is_redirected_only_within_its_origin() {
    let server = serve(vec![http_response(308, "location: /hook/\r\n", ""), ok(ALLOWED)]).await;
    assert_eq!(review(&server).await, Ok(true));
    let requests = server.requests();
    assert_eq!(requests[1].path, "/hook/");
    assert_eq!(requests[1].body, requests[0].body);
    assert_eq!(requests[1].authorization, "Bearer secret");

    let other = serve(vec![ok(ALLOWED)]).await;
    let server = serve(vec![http_response(307, &format!("location: {}/hook\r\n", other.origin), "")]).await;
    let error = review(&server).await.unwrap_err();
    assert!(error.ends_with(&format!("refusing to follow a redirect to another origin, {}", other.origin)), "{error}");
    assert!(other.requests().is_empty());
}
