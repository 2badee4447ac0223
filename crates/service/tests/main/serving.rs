//! Tests the endpoints on a secure port.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use tokio::net::TcpStream;
use trireme_service::tls::{self, Identity};
use trireme_service::{CommonArgs, Context, ServingArgs};

use crate::certificates::Ca;
use crate::endpoints::get;

/// Builds the serving flags, and writes the files that they refer to.
fn args(dir: &tempfile::TempDir, ca: &Ca, with_client_ca: bool) -> ServingArgs {
    let write = |name: &str, text: &str| -> PathBuf {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let (cert, key) = ca.issue("server", "", Duration::from_secs(3600));
    ServingArgs {
        bind_address: Some(Ipv4Addr::LOCALHOST.into()),
        tls_cert_file: Some(write("tls.crt", &cert)),
        tls_private_key_file: Some(write("tls.key", &key)),
        client_ca_file: with_client_ca.then(|| write("ca.crt", &ca.pem)),
        ..ServingArgs::default()
    }
}

#[tokio::test]
async fn health_is_public_and_metrics_need_a_trusted_certificate() {
    let (trusted, foreign) = (Ca::new("ours"), Ca::new("theirs"));
    let (operator, untrusted) = (trusted.identity("operator"), foreign.identity("stranger"));
    for with_client_ca in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        // Use an ephemeral port, set with the flag that an operator would use for all endpoints.
        let flags = CommonArgs { health_bind_address: Some("127.0.0.1:0".to_owned()), ..CommonArgs::default() };
        let context = Context::new("test", flags);
        let address =
            context.serve_secure_endpoints(&args(&dir, &trusted, with_client_ca), 10259, None).await.unwrap().unwrap();
        let request_as = async |identity: Option<&Identity>, path: &str| {
            let config = tls::client_config(&trusted.bundle(), identity, &["h2", "http/1.1"]).unwrap();
            let connector = tokio_rustls::TlsConnector::from(config);
            let stream = TcpStream::connect(address).await.unwrap();
            get(connector.connect("localhost".try_into().unwrap(), stream).await.unwrap(), path).await.0
        };
        assert_eq!(request_as(None, "/livez").await, 200);
        assert_eq!(request_as(None, "/metrics").await, 403);
        assert_eq!(request_as(None, "/debug/spans").await, 403);
        assert_eq!(request_as(Some(&operator), "/metrics").await, if with_client_ca { 200 } else { 403 });
        if !with_client_ca {
            assert_eq!(request_as(Some(&untrusted), "/metrics").await, 403);
        }
        // Plain HTTP is not served.
        let plain = TcpStream::connect(address).await.unwrap();
        assert!(!is_http(plain).await);
        context.shutdown.cancel();
    }
}

async fn is_http(mut stream: TcpStream) -> bool {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response).await;
    response.starts_with(b"HTTP/1.1")
}
