//! The files that describe the host's network to the namespaces, and follow it as networks and VPNs come and go.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use trireme_machine::{
    host::{resolver, routes},
    state::{self, StateDir},
};

/// The name under which Pods reach the host.
const HOST_NAME: &str = "host.trireme.internal";
/// Inside, the files of these names in `/etc` are links to those here.
pub(super) const ETC_FILES: [&str; 2] = ["resolv.conf", "hosts"];
/// It has an address of the host, unless the host is offline.
const ADDRESS_FILE: &str = "address";

/// The first address of the /24 between the host and the namespaces. slirp4netns fixes the others.
#[derive(Clone, Copy)]
pub(super) struct Uplink(pub(super) Ipv4Addr);

impl Uplink {
    /// The address of [`HOST_NAME`]. slirp4netns refuses connections to it, so only those that are translated succeed.
    pub(super) fn gateway(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.0.to_bits() | 2)
    }

    /// It leads to the host's first IPv4 resolver, even on the loopback interface.
    fn resolver(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.0.to_bits() | 3)
    }

    /// The address of the namespaces.
    pub(super) fn guest(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.0.to_bits() | 100)
    }
}

pub(super) fn directory(state: &StateDir) -> PathBuf {
    state.rootless_processes().root().join("host")
}

/// Writes the files that have changed. This process must be outside the namespaces.
pub(super) fn update(directory: &Path, uplink: Uplink) -> anyhow::Result<()> {
    // The host's entries, followed by its own name and the name under which Pods reach it.
    let host_entries = state::if_exists("/etc/hosts".as_ref(), fs::read)?.unwrap_or_default();
    let host_entries = String::from_utf8_lossy(&host_entries);
    let name = nix::unistd::gethostname().context("cannot read the host's name")?;
    let hosts = format!("{host_entries}\n127.0.0.1 {}\n{} {HOST_NAME}\n", name.display(), uplink.gateway());

    let files = [
        ("hosts", hosts),
        ("resolv.conf", resolv_conf(&resolver::host_resolv_conf(), uplink)),
        (routes::FILE, routes::list().iter().map(|route| format!("{route}\n")).collect()),
        (ADDRESS_FILE, routes::own_address().map(|address| address.to_string()).unwrap_or_default()),
    ];
    for (name, text) in files {
        let file = directory.join(name);
        let is_current = fs::read(&file).is_ok_and(|current| current == text.as_bytes());
        if !is_current {
            state::write_atomically(&file, text.as_bytes())?;
        }
    }
    Ok(())
}

/// The address at which the host's servers are reached, other than those on its loopback interface.
pub(super) fn host_address(directory: &Path) -> Option<Ipv4Addr> {
    fs::read_to_string(directory.join(ADDRESS_FILE)).ok()?.parse().ok()
}

/// Derives the `resolv.conf` of the namespaces from the host's. It keeps the search domains and the options, and those
/// servers that the namespaces can reach.
fn resolv_conf(host_conf: &str, uplink: Uplink) -> String {
    // slirp4netns forwards this address to the host's first IPv4 server, even if that is on the loopback interface.
    let mut text = format!("nameserver {}\n", uplink.resolver());

    let mut is_first_server = true;
    for line in host_conf.lines() {
        let is_kept = match Vec::from_iter(line.split_whitespace())[..] {
            ["search" | "domain" | "options", ..] => true,
            // The uplink has only IPv4.
            ["nameserver", address, ..] if address.parse::<Ipv4Addr>().is_err() => false,
            // The line above stands for this server.
            ["nameserver", _, ..] if is_first_server => {
                is_first_server = false;
                false
            }
            // The others are contacted directly, so one on the host's loopback interface is out of reach.
            ["nameserver", address, ..] => resolver::parse_loopback(address).is_none(),
            _ => false,
        };

        if is_kept {
            text += line;
            text += "\n";
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_domains_and_the_reachable_servers_are_kept() {
        for (host, inside) in [
            ("", ""),
            (
                "# a comment\nnameserver 127.0.0.53\noptions edns0\nsearch corp.test",
                "options edns0\nsearch corp.test\n",
            ),
            (
                "nameserver fd00::1\nnameserver 192.0.2.1\nnameserver 127.0.0.1\nnameserver 192.0.2.2",
                "nameserver 192.0.2.2\n",
            ),
        ] {
            assert_eq!(resolv_conf(host, Uplink([10, 0, 2, 0].into())), format!("nameserver 10.0.2.3\n{inside}"));
        }
    }
}
