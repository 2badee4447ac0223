//! Tests the endpoints with delegated authentication and authorization.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use tokio::net::TcpStream;
use trireme_service::access::{Caller, Guard, RequestAttributes, ReviewFuture, Reviews};
use trireme_service::tls::{self, Identity};
use trireme_service::{CommonArgs, Context, ServingArgs};

use crate::certificates::Ca;

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    serving: ServingArgs,
}

/// A fake API server where a token is its user's name, and alice may read metrics.
struct FakeReviews;

impl Reviews for FakeReviews {
    fn caller<'a>(&'a self, token: &'a str) -> ReviewFuture<'a, Option<Caller>> {
        Box::pin(async move {
            match token {
                "alice" | "bob" => Ok(Some(Caller { name: token.to_owned(), ..Caller::default() })),
                "unlucky" => Err("the API server is unavailable".to_owned()),
                _ => Ok(None),
            }
        })
    }

    fn allows<'a>(&'a self, caller: &'a Caller, attributes: &'a RequestAttributes) -> ReviewFuture<'a, bool> {
        let metrics = RequestAttributes::Path { verb: "get".to_owned(), path: "/metrics".to_owned() };
        Box::pin(async move { Ok(caller.name == "alice" && *attributes == metrics) })
    }
}

/// As with kubeadm, no serving certificate is given.
async fn serve(flags: &[&str]) -> (Context, Guard, SocketAddr) {
    let base_flags =
        ["x", "--bind-address=127.0.0.1", "--authentication-kubeconfig=/c", "--authorization-kubeconfig=/c"];
    let args = Flags::parse_from(base_flags.iter().chain(flags)).serving;
    let api: Arc<dyn Reviews> = Arc::new(FakeReviews);
    let guard = Guard::new(&args, Some(api.clone()), Some(api)).unwrap();
    // Use an ephemeral port.
    let common = CommonArgs { health_bind_address: Some("127.0.0.1:0".to_owned()), ..CommonArgs::default() };
    let context = Context::new("test", common);
    let address = context.serve_secure_endpoints(&args, 10259, Some(guard.clone())).await.unwrap().unwrap();
    (context, guard, address)
}

/// Sends a request with this certificate and these headers. Returns the status code and body.
async fn request_as(address: SocketAddr, identity: Option<&Identity>, headers: &str, path: &str) -> (u16, String) {
    let config = tls::insecure_client_config(identity, &["http/1.1"]).unwrap();
    let stream = TcpStream::connect(address).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(config);
    let stream = connector.connect("localhost".try_into().unwrap(), stream).await.unwrap();
    crate::endpoints::send_request(stream, path, headers).await
}

#[tokio::test]
async fn metrics_need_authorization_and_health_does_not() {
    let (_context, _, address) = serve(&[]).await;
    let status_for = async |token: &str, path: &str| {
        request_as(address, None, &format!("authorization: Bearer {token}\r\n"), path).await.0
    };
    for path in ["/livez", "/readyz", "/healthz"] {
        assert_eq!(request_as(address, None, "", path).await, (200, "ok".to_owned()), "{path}");
    }
    let (code, body) = request_as(address, None, "", "/metrics").await;
    let status: serde_json::Value = serde_json::from_str(&body).unwrap();
    assert_eq!((code, status["reason"].as_str()), (403, Some("Forbidden")));
    assert_eq!(status["message"], "forbidden: User \"system:anonymous\" cannot get path \"/metrics\"");
    assert_eq!((status_for("alice", "/metrics").await, status_for("alice", "/debug/spans").await), (200, 403));
    assert_eq!((status_for("bob", "/metrics").await, status_for("bob", "/livez").await), (403, 200));
    assert_eq!((status_for("stolen", "/metrics").await, status_for("unlucky", "/metrics").await), (401, 401));
}

#[tokio::test]
async fn certificates_and_front_proxies_authenticate() {
    let (trusted, front, foreign) = (Ca::new("ours"), Ca::new("front"), Ca::new("theirs"));
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, ca: &Ca| {
        std::fs::write(dir.path().join(name), &ca.pem).unwrap();
        dir.path().join(name).display().to_string()
    };
    let client_ca_flag = format!("--client-ca-file={}", write("ca.crt", &trusted));
    let proxy_ca_flag = format!("--requestheader-client-ca-file={}", write("front.crt", &front));
    let (_context, guard, address) =
        serve(&[client_ca_flag.as_str(), proxy_ca_flag.as_str(), "--requestheader-allowed-names=front-proxy-client"])
            .await;
    assert!(!guard.needs_cluster_config());
    let metrics =
        async |identity: &Identity, headers: &str| request_as(address, Some(identity), headers, "/metrics").await.0;
    assert_eq!(metrics(&trusted.identity("alice"), "").await, 200);
    assert_eq!(metrics(&trusted.identity("bob"), "").await, 403);
    assert_eq!(metrics(&foreign.identity("alice"), "").await, 401);
    let (proxy, alice) = (front.identity("front-proxy-client"), "X-Remote-User: alice\r\n");
    assert_eq!((metrics(&proxy, alice).await, metrics(&proxy, "X-Remote-User: bob\r\n").await), (200, 403));
    assert_eq!(metrics(&front.identity("somebody"), alice).await, 401);
    assert_eq!(metrics(&trusted.identity("bob"), alice).await, 403);
    let (cert, key) = trusted.issue("root", "system:masters", Duration::from_secs(7200));
    let root = Identity::from_pem(cert.as_bytes(), key.as_bytes()).unwrap();
    assert_eq!(request_as(address, Some(&root), "", "/debug/spans").await.0, 200, "system:masters needs no review");
}

#[tokio::test]
async fn the_client_ca_is_read_from_the_cluster() {
    let trusted = Ca::new("ours");
    let (_context, guard, address) = serve(&[]).await;
    let alice = trusted.identity("alice");
    assert_eq!(request_as(address, Some(&alice), "", "/metrics").await.0, 403, "the CA is not trusted yet");
    guard.apply_cluster_config(&BTreeMap::from([("client-ca-file".to_owned(), trusted.pem.clone())]));
    assert_eq!(request_as(address, Some(&alice), "", "/metrics").await.0, 200);
    guard.apply_cluster_config(&BTreeMap::new());
    assert_eq!(request_as(address, Some(&alice), "", "/metrics").await.0, 200, "the last published CA is kept");
}

/// As upstream's `RequestHeaderAuthRequestController`.
#[tokio::test]
async fn a_malformed_published_list_is_ignored() {
    let front = Ca::new("front");
    let (_context, guard, address) = serve(&[]).await;
    let publish = |names: &str| {
        let data = [
            ("requestheader-client-ca-file", front.pem.as_str()),
            ("requestheader-username-headers", r#"["X-Remote-User"]"#),
            ("requestheader-allowed-names", names),
        ];
        guard.apply_cluster_config(&data.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
    };
    let via_proxy = async |proxy: &str| {
        let identity = front.identity(proxy);
        request_as(address, Some(&identity), "X-Remote-User: alice\r\n", "/metrics").await.0
    };
    publish(r#"["front-proxy-client"]"#);
    assert_eq!((via_proxy("front-proxy-client").await, via_proxy("somebody").await), (200, 401));
    publish("front-proxy-client");
    assert_eq!((via_proxy("front-proxy-client").await, via_proxy("somebody").await), (200, 401));
    publish("null");
    assert_eq!(via_proxy("somebody").await, 200, "an empty list allows any name");
}
