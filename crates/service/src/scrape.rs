//! A port on which Compose's Prometheus scrapes a service from another container.
//!
//! A service's own endpoints are on loopback, or need credentials. This port is open to the whole network, so it exists
//! only if [`VARIABLE`] is set, and it serves nothing but `/metrics`.

use std::sync::Arc;

use anyhow::Context as _;
use tokio::net::TcpListener;

use crate::tasks::OnPanic;
use crate::{Context, endpoints};

const VARIABLE: &str = "TRIREME_METRICS_PORT";
/// These services share a node's container with the kubelet, so they use the ports that follow its own.
const BESIDE_THE_KUBELET: [&str; 4] = ["proxy", "network", "local-path", "agent"];

/// Serves the metrics in the background, if the variable is set. A service can work without them, so a failure is
/// only logged.
pub(crate) async fn serve_if_requested(context: &Context) {
    let Ok(value) = std::env::var(VARIABLE) else { return };
    if value.is_empty() {
        return;
    }

    match listen(context.name, &value).await {
        Ok(listener) => serve(context, listener),
        Err(error) => tracing::warn!("failed to serve metrics for {VARIABLE}: {error:#}"),
    }
}

async fn listen(service: &str, value: &str) -> anyhow::Result<TcpListener> {
    let port = port_of(service, value).with_context(|| format!("{value:?} is not a usable port"))?;
    TcpListener::bind(("0.0.0.0", port)).await.with_context(|| format!("port {port}"))
}

fn port_of(service: &str, value: &str) -> Option<u16> {
    let first: u16 = value.parse().ok()?;
    match BESIDE_THE_KUBELET.iter().position(|name| *name == service) {
        Some(index) => first.checked_add(u16::try_from(index + 1).ok()?),
        None => Some(first),
    }
}

fn serve(context: &Context, listener: TcpListener) {
    let router: endpoints::Router = Arc::new(|path, _query| {
        Box::pin(async move { if path == "/metrics" { Some(endpoints::metrics()) } else { None } })
    });

    let shutdown = context.shutdown.clone();
    context.tasks.spawn("metrics port", OnPanic::Log, async move {
        shutdown.run_until_cancelled(endpoints::serve_public(listener, router)).await;
    });
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;
    use crate::CommonArgs;

    #[test]
    fn the_services_of_a_node_have_different_ports() {
        let ports = ["kubelet", "proxy", "network", "local-path", "agent"].map(|service| port_of(service, "10280"));
        assert_eq!(ports, [10280, 10281, 10282, 10283, 10284].map(Some));
        assert_eq!(port_of("proxy", "65535"), None);
        assert_eq!(port_of("store", "metrics"), None);
    }

    #[tokio::test]
    async fn only_metrics_are_served() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let context = Context::new("test", CommonArgs::default());
        serve(&context, listener);

        for (path, status) in [("/metrics", "200"), ("/debug/spans", "404"), ("/readyz", "404")] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes()).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {response}");
        }
    }
}
