//! The sysctls that make a host an IPv6 router.

use std::{fs, io, path::Path};

use crate::socket::context;

const SETTINGS: &str = "/proc/sys/net/ipv6/conf";
/// The protocol number of routes from router advertisements.
const RTPROT_RA: u8 = 9;

/// Enables IPv6 forwarding in this thread's network namespace, and returns whether it was off.
///
/// A router ignores router advertisements by default, so the host would lose its addresses and its default route.
/// Interfaces that have an advertised route therefore keep accepting them.
///
/// # Errors
/// IPv6 is unavailable, or a sysctl cannot be written.
pub fn enable_ipv6_forwarding() -> io::Result<bool> {
    let setting = |interface: &str, name: &str| Path::new(SETTINGS).join(interface).join(name);
    let is_one = |path: &Path| fs::read_to_string(path).is_ok_and(|value| value.trim() == "1");
    if is_one(&setting("all", "forwarding")) {
        return Ok(false);
    }
    let mut netlink = crate::Netlink::open()?;
    let mut routes = netlink.routes()?;
    routes.retain(|route| route.protocol == RTPROT_RA);
    for link in netlink.links()? {
        let accept = setting(&link.name, "accept_ra");
        if is_one(&accept) && routes.iter().any(|route| route.link == Some(link.index)) {
            fs::write(accept, "2").map_err(context(format_args!("keep router advertisements on {}", link.name)))?;
        }
    }
    fs::write(setting("all", "forwarding"), "1").map_err(context("enable IPv6 forwarding"))?;
    Ok(true)
}
