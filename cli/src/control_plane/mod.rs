//! The commands that give a control plane several machines, and take them away again.
//!
//! A machine that joins gets the state directory of a `trireme up` host, so every command works on any of them.

pub(crate) mod enable;
pub(crate) mod enrollment;
pub(crate) mod join;
pub(crate) mod recover;
pub(crate) mod remove;

/// The URL at which the other store members reach a machine's.
fn peer_url(address: std::net::Ipv4Addr, port: u16) -> String {
    format!("https://{address}:{port}")
}
