//! The machine that a service runs on.

use std::net::{IpAddr, UdpSocket};
use std::path::Path;

use crate::Error;

/// The kernel's hostname file.
const HOSTNAME_FILE: &str = "/proc/sys/kernel/hostname";

/// The hostname, unmodified. It is never empty, because Leases and traces use it to identify instances.
///
/// # Errors
/// The hostname cannot be read or is not set.
pub fn hostname() -> Result<String, Error> {
    read_hostname(Path::new(HOSTNAME_FILE))
}

/// The node name: `--hostname-override` if given, or else the hostname. It is lowercased, as in every Kubernetes
/// component, so that all refer to the same Node.
///
/// # Errors
/// Those of [`hostname`], if no name is given.
pub fn node_name(name_override: Option<&str>) -> Result<String, Error> {
    let name = match name_override.map(str::trim).filter(|name| !name.is_empty()) {
        Some(name) => name.to_owned(),
        None => hostname()?,
    };
    Ok(name.to_lowercase())
}

fn read_hostname(path: &Path) -> Result<String, Error> {
    let name = std::fs::read_to_string(path).map_err(|source| Error::Read { path: path.to_path_buf(), source })?;
    match name.trim() {
        // The kernel's default when no hostname is set.
        "" | "(none)" => Err(Error::Content { path: path.to_path_buf(), reason: "the hostname is not set".to_owned() }),
        name => Ok(name.to_owned()),
    }
}

/// The address to advertise: the one from a flag, or else the bound address, or else the default route's source
/// address.
#[must_use]
pub fn reachable_address(advertised: Option<IpAddr>, bound: IpAddr) -> Option<IpAddr> {
    let advertised = advertised.filter(|address| !address.is_unspecified());
    let bound_address = || (!bound.is_unspecified() && !bound.is_loopback()).then_some(bound);
    advertised.or_else(bound_address).or_else(|| default_source_address(bound))
}

/// The source address for remote destinations of the same family. Connecting only selects a route and sends nothing.
fn default_source_address(family: IpAddr) -> Option<IpAddr> {
    let (local, remote) = if family.is_ipv4() { ("0.0.0.0:0", "192.0.2.1:9") } else { ("[::]:0", "[2001:db8::1]:9") };
    let socket = UdpSocket::bind(local).ok()?;
    socket.connect(remote).ok()?;
    let address = socket.local_addr().ok()?.ip();
    (!address.is_unspecified() && !address.is_loopback()).then_some(address)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::*;

    #[test]
    fn a_missing_hostname_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("hostname");
        assert!(matches!(read_hostname(&file), Err(Error::Read { .. })));
        for (text, name) in [("node-1\n", Some("node-1")), ("\n", None), ("(none)\n", None)] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(read_hostname(&file).ok().as_deref(), name);
        }
        assert!(!hostname().unwrap().is_empty());
    }

    #[test]
    fn the_node_name_is_lowercased() {
        assert_eq!(node_name(Some(" Node-1\n")).unwrap(), "node-1");
        assert_eq!(node_name(None).unwrap(), hostname().unwrap().to_lowercase());
        assert_eq!(node_name(Some("")).unwrap(), node_name(None).unwrap());
    }
}
