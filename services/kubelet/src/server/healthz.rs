//! The unauthenticated `/healthz` endpoint at `--healthz-bind-address` and `--healthz-port`, for a local supervisor.
//!
//! As upstream, it shows only that the process responds. Kubelets on one machine compete for the default port, so a
//! failure to bind is retried and is not fatal.

use crate::server::text_response;
use actix_web::{App, HttpServer, web};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The delay after a failure to bind.
const BIND_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Serves until it is dropped, or not at all for port 0. Must be called inside an actix system.
pub async fn serve(address: IpAddr, port: u16) {
    if port == 0 {
        return;
    }
    let address = SocketAddr::from((address, port));
    let mut logged = false;
    loop {
        let server = HttpServer::new(|| {
            let ok = || async { text_response(200, "ok") };
            App::new().route("/healthz", web::get().to(ok)).route("/healthz/ping", web::get().to(ok))
        });
        match server.workers(1).disable_signals().shutdown_timeout(1).bind(address) {
            Ok(server) => {
                tracing::debug!(%address, "serving healthz");
                if let Err(error) = server.run().await {
                    tracing::warn!(%address, %error, "healthz server stopped");
                }
            }
            Err(error) if !std::mem::replace(&mut logged, true) => {
                tracing::warn!(%address, %error, "failed to bind the healthz listener; see --healthz-port");
            }
            Err(_) => {}
        }
        tokio::time::sleep(BIND_RETRY_DELAY).await;
    }
}
