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
    let hosts =
        String::from_utf8_lossy(&state::if_exists("/etc/hosts".as_ref(), fs::read)?.unwrap_or_default()).into_owned();
    let name = nix::unistd::gethostname().context("cannot read the host's name")?;
    let hosts = format!("{hosts}\n127.0.0.1 {}\n{} {HOST_NAME}\n", name.display(), uplink.gateway());

    for (name, text) in [
        ("hosts", hosts),
        ("resolv.conf", resolv_conf(&resolver::host_resolv_conf(), uplink)),
        (routes::FILE, routes::list().iter().map(|route| format!("{route}\n")).collect()),
        (ADDRESS_FILE, routes::own_address().map(|address| address.to_string()).unwrap_or_default()),
    ] {
        let file = directory.join(name);
        if !fs::read(&file).is_ok_and(|current| current == text.as_bytes()) {
            state::write_atomically(&file, text.as_bytes())?;
        }
    }
    Ok(())
}

/// The address at which the host's servers are reached, other than those on its loopback interface.
pub(super) fn host_address(directory: &Path) -> Option<Ipv4Addr> {
    fs::read_to_string(directory.join(ADDRESS_FILE)).ok()?.parse().ok()
}

/// The host's configuration with its search domains and options, and with the servers that the namespaces reach.
fn resolv_conf(host_conf: &str, uplink: Uplink) -> String {
    let mut text = format!("nameserver {}\n", uplink.resolver());
    let mut is_first_server = true;
    for line in host_conf.lines() {
        let is_kept = match Vec::from_iter(line.split_whitespace())[..] {
            ["search" | "domain" | "options", ..] => true,
            ["nameserver", address, ..] => match address.parse::<Ipv4Addr>() {
                Ok(_) if is_first_server => {
                    is_first_server = false;
                    false
                }
                Ok(_) => resolver::parse_loopback(address).is_none(),
                Err(_) => false,
            },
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
