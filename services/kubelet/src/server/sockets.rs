//! `/sockets/NAMESPACE/POD`: the sockets on which a Pod listens, for `trireme why`.

use std::fs::read_to_string;
use std::net::IpAddr;

use serde::Serialize;

use crate::cgroup::Reader;

/// The states of `/proc/net/tcp` and `udp` in which a socket accepts any peer.
const TCP_LISTEN: &str = "0A";
const UDP_UNCONNECTED: &str = "07";

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Socket {
    protocol: &'static str,
    port: u16,
    address: IpAddr,
}

/// Reads the network namespace of one of these containers. `None` if none is running.
pub(super) fn list(cgroups: &Reader, uid: &str, containers: &[String]) -> Option<Vec<Socket>> {
    let pod = cgroups.find_pod(uid)?;
    let pid = containers.iter().find_map(|id| cgroups.any_pid(&cgroups.find_container(&pod, id)?))?;
    let mut sockets = Vec::new();
    for (file, protocol, state) in [("tcp", "TCP", TCP_LISTEN), ("udp", "UDP", UDP_UNCONNECTED)] {
        // A kernel may lack IPv6.
        let tables = read_to_string(format!("/proc/{pid}/net/{file}")).ok()?
            + &read_to_string(format!("/proc/{pid}/net/{file}6")).unwrap_or_default();
        sockets.extend(tables.lines().filter_map(|line| parse(line, protocol, state)));
    }
    sockets.sort();
    sockets.dedup();
    Some(sockets)
}

fn parse(line: &str, protocol: &'static str, state: &str) -> Option<Socket> {
    let mut columns = line.split_whitespace().skip(1);
    let (address, port) = columns.next()?.split_once(':')?;
    columns.nth(1).filter(|found| *found == state)?;
    // The address is printed as 32-bit words in the machine's byte order.
    let word = |at| Some(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..address.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let address = <[u8; 4]>::try_from(&bytes[..])
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from));
    Some(Socket { protocol, port: u16::from_str_radix(port, 16).ok()?, address: address.ok()? })
}

#[cfg(all(test, target_endian = "little"))]
mod tests {
    use super::*;

    /// Lines of Linux 6.1 on x86-64.
    #[test]
    fn only_listening_sockets_are_reported() {
        let listed = |line| parse(line, "TCP", TCP_LISTEN).map(|socket| format!("{} {}", socket.address, socket.port));
        assert_eq!(listed("   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000").as_deref(), Some("127.0.0.1 8080"));
        let six =
            "   0: 00000000000000000000000001000000:0050 00000000000000000000000000000000:0000 0A 00000000:00000000";
        assert_eq!(listed(six).as_deref(), Some("::1 80"));
        assert_eq!(listed("   1: 0100007F:1F90 0100007F:D2F0 01 00000000:00000000"), None);
        assert_eq!(listed("  sl  local_address rem_address   st tx_queue"), None);
    }
}
