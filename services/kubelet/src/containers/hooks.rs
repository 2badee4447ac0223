//! Lifecycle hooks: postStart and preStop.
//!
//! As upstream, a hook has no timeout of its own. The caller limits a preStop hook to the grace period. A postStart
//! hook blocks the Pod's sync until it returns, its container exits or the Pod is deleted.

use crate::cri::Cri;
use crate::probe::{Check, http};
use k8s_openapi::api::core::v1::{Container, LifecycleHandler};
use std::time::Duration;

/// The response may take as long as an exec hook; only connecting is limited.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a hook to completion.
pub(crate) async fn run(
    cri: &Cri,
    container: &Container,
    container_id: &str,
    ip: &str,
    handler: &LifecycleHandler,
) -> Result<(), String> {
    if let Some(exec) = &handler.exec {
        let command = exec.command.clone().unwrap_or_default();
        return match cri.exec_sync(container_id, &command, Duration::ZERO).await {
            Ok(response) if response.exit_code == 0 => Ok(()),
            Ok(response) => Err(format!(
                "Exec lifecycle hook ({command:?}) for Container \"{}\" failed - error: command '{}' exited with {}: {}{}, message: \"{}\"",
                container.name,
                command.join(" "),
                response.exit_code,
                String::from_utf8_lossy(&response.stdout),
                String::from_utf8_lossy(&response.stderr),
                String::from_utf8_lossy(&response.stdout),
            )),
            Err(error) => Err(error.to_string()),
        };
    }
    if let Some(get) = &handler.http_get {
        let target = http::Target::from_action(get, container, ip).map_err(|error| error.to_string())?;
        return http::get(&target, CONNECT_TIMEOUT).await;
    }
    if let Some(sleep) = &handler.sleep {
        tokio::time::sleep(Duration::from_secs(sleep.seconds.max(0).unsigned_abs())).await;
        return Ok(());
    }
    if let Some(tcp) = &handler.tcp_socket {
        let host = tcp.host.clone().filter(|host| !host.is_empty()).unwrap_or_else(|| ip.to_owned());
        let port = crate::probe::resolve_port(&tcp.port, container).map_err(|error| error.to_string())?;
        let check = Check::Tcp(host, port);
        return check.run(cri, container_id, CONNECT_TIMEOUT).await.map(drop).map_err(|failure| format!("{failure:?}"));
    }
    Err(format!("invalid handler: {handler:?}"))
}
