//! Notifications to the service manager (`sd_notify`).

use std::os::{
    linux::net::SocketAddrExt as _,
    unix::net::{SocketAddr, UnixDatagram},
};

/// Sends a message such as `READY=1`. Does nothing outside a systemd service.
pub fn notify(message: &str) {
    let Ok(path) = std::env::var("NOTIFY_SOCKET") else { return };
    let send = || {
        let address =
            path.strip_prefix('@').map_or_else(|| SocketAddr::from_pathname(&path), SocketAddr::from_abstract_name);
        UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address?)
    };
    if let Err(error) = send() {
        tracing::warn!(%error, "failed to notify systemd");
    }
}
