//! A server accepts a connection and then says nothing, like a balancer whose backend is gone.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::client_of;

/// Keeps calling such a server over gRPC, and returns whether the client opens a second connection.
async fn reconnects(scheme: &str) -> bool {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let maps = client_of(address, Some(format!("{scheme}://{address}"))).namespaced::<ConfigMap>("default");
    tokio::spawn(async move {
        while maps.get("one").await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    });

    let _silent = listener.accept().await.unwrap();
    timeout(Duration::from_secs(60), listener.accept()).await.is_ok()
}

#[tokio::test]
async fn a_silent_connection_is_replaced() {
    let (plain, secure) = tokio::join!(reconnects("http"), reconnects("https"));
    assert!(plain, "an open connection");
    assert!(secure, "a TLS handshake");
}
