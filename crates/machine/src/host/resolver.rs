//! The host's name servers, which Pods cannot reach if they are on its loopback interface.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
};

use crate::state::{self, StateDir};

/// The kubelets' file in the state directory. A user's own file may have the plain name.
pub const POD_RESOLV_CONF: &str = "pods-resolv.conf";

/// The file with the upstream name servers, on a host whose /etc/resolv.conf points to systemd-resolved.
pub fn upstream_conf() -> Option<PathBuf> {
    let file = PathBuf::from("/run/systemd/resolve/resolv.conf");
    (!loopback_resolvers(&host_resolv_conf()).is_empty() && file.exists()).then_some(file)
}

/// The host's resolver configuration.
pub fn host_resolv_conf() -> String {
    String::from_utf8_lossy(&fs::read("/etc/resolv.conf").unwrap_or_default()).into_owned()
}

fn nameserver(line: &str) -> Option<&str> {
    line.trim_start().strip_prefix("nameserver")?.split_whitespace().next()
}

/// The loopback address that a connection to `text` goes to.
pub fn parse_loopback(text: &str) -> Option<IpAddr> {
    let address: IpAddr = text.parse().ok()?;
    if address.is_unspecified() { Some(Ipv4Addr::LOCALHOST.into()) } else { address.is_loopback().then_some(address) }
}

/// The loopback name servers of a resolv.conf. A file that lists no server means 127.0.0.1.
pub fn loopback_resolvers(resolv_conf: &str) -> Vec<IpAddr> {
    let nameservers: Vec<&str> = resolv_conf.lines().filter_map(nameserver).collect();
    if nameservers.is_empty() {
        vec![Ipv4Addr::LOCALHOST.into()]
    } else {
        nameservers.into_iter().filter_map(parse_loopback).collect()
    }
}

/// The host's configuration with the bridge's address in place of its loopback servers, or `None` if it has none.
pub fn pod_resolv_conf(host_conf: &str, bridge: Ipv4Addr) -> Option<String> {
    if loopback_resolvers(host_conf).is_empty() {
        return None;
    }
    let is_loopback = |line: &&str| nameserver(line).and_then(parse_loopback).is_some();
    let relay = format!("nameserver {bridge}");
    let mut lines: Vec<&str> = host_conf.lines().filter(|line| !is_loopback(line)).collect();
    lines.insert(host_conf.lines().position(|line| is_loopback(&line)).unwrap_or_default(), &relay);
    Some(lines.join("\n") + "\n")
}

/// Updates the kubelets' copy of the host's configuration, if they have one. A VPN adds its search domains at any time.
pub fn refresh_pod_resolv_conf(state: &StateDir) -> anyhow::Result<()> {
    let file = state.root().join(POD_RESOLV_CONF);
    let (Ok(current), Some(cluster)) = (fs::read(&file), state.cluster()?) else { return Ok(()) };
    let host_conf = host_resolv_conf();
    let wanted = pod_resolv_conf(&host_conf, cluster.host_address()).unwrap_or(host_conf);
    if current == wanted.as_bytes() {
        return Ok(());
    }
    state::write_atomically(&file, wanted.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_get_the_bridge_address_in_place_of_loopback_resolvers() {
        for (host, pod) in [
            ("nameserver 192.0.2.1\n# nameserver 127.0.0.1\n", None),
            ("nameserver 127.0.0.53\nsearch lan", Some("nameserver 10.200.7.1\nsearch lan\n")),
            ("nameserver ::1\nnameserver\t127.0.0.1\n", Some("nameserver 10.200.7.1\n")),
            ("nameserver 192.0.2.1\nnameserver ::1\n", Some("nameserver 192.0.2.1\nnameserver 10.200.7.1\n")),
            ("", Some("nameserver 10.200.7.1\n")),
        ] {
            assert_eq!(pod_resolv_conf(host, Ipv4Addr::new(10, 200, 7, 1)).as_deref(), pod, "{host}");
        }
    }
}
