//! The addresses at which the API server and a joining machine reach each other.

use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs as _, UdpSocket};

use anyhow::{Context as _, ensure};
use http::Uri;

const API_PORT: u16 = 6443;

/// Parses `HOST[:PORT]` or an https URL. Without a scheme, the port defaults to 6443.
pub fn parse_server(text: &str) -> Result<Uri, String> {
    let invalid = || "expected HOST, HOST:PORT or https://HOST[:PORT]".to_owned();
    let url: Uri = text.parse().map_err(|_| invalid())?;
    let is_bare = matches!(url.path(), "" | "/") && url.query().is_none() && !text.contains('@');
    let host = url.host().filter(|host| is_bare && !host.is_empty()).ok_or_else(invalid)?;
    let port = match url.scheme_str() {
        None => url.port_u16().unwrap_or(API_PORT),
        Some("https") => url.port_u16().unwrap_or(443),
        Some(_) => return Err(invalid()),
    };
    format!("https://{host}:{port}").parse().map_err(|_| invalid())
}

/// `HOST:PORT`.
pub fn authority(server: &Uri) -> &str {
    server.authority().map_or("", |authority| authority.as_str())
}

/// The server's IPv4 address.
pub fn resolve(server: &Uri) -> anyhow::Result<Ipv4Addr> {
    let name = authority(server);
    let mut addresses = name.to_socket_addrs().with_context(|| format!("failed to resolve {name}"))?;
    addresses.find_map(|address| ipv4(address.ip())).with_context(|| format!("{name} has no IPv4 address"))
}

/// This machine's node IP: the configured one, or else the source address of its route to the server.
pub fn node_ip(configured: Option<Ipv4Addr>, server: &Uri) -> anyhow::Result<Ipv4Addr> {
    let address = match configured {
        Some(address) => address,
        None => source_address_for(resolve(server)?).context("no route to the API server")?,
    };
    ensure!(UdpSocket::bind((address, 0)).is_ok(), "--node-ip {address} is not an address of this machine");
    ensure!(!address.is_loopback() && !address.is_unspecified(), "the cluster cannot reach {address}; use --node-ip");
    Ok(address)
}

/// The address that this machine sends from to reach `destination`. Nothing is sent.
fn source_address_for(destination: Ipv4Addr) -> Option<Ipv4Addr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((destination, API_PORT)).ok()?;
    ipv4(socket.local_addr().ok()?.ip())
}

fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_a_host_with_an_optional_port_and_scheme() {
        for (text, expected) in [
            ("192.0.2.1", "192.0.2.1:6443"),
            ("api.example:7443", "api.example:7443"),
            ("https://api.example/", "api.example:443"),
        ] {
            assert_eq!(authority(&parse_server(text).unwrap()), expected);
        }
        for text in ["", "http://a:1", "https://a/path", "https://user:password@a", "a b"] {
            assert!(parse_server(text).is_err(), "{text}");
        }
    }
}
