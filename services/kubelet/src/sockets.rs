//! The sockets in a Pod's network namespace: those on which it listens, and the connections that it opens.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::read_to_string;
use std::net::{IpAddr, SocketAddr};

use serde::Serialize;

use crate::cgroup::Reader;
use crate::cri::Cri;
use trireme_service::tasks;

/// The states of `/proc/net/tcp` and `udp`.
const TCP_ESTABLISHED: u8 = 0x01;
const TCP_SYN_SENT: u8 = 0x02;
const TCP_LISTEN: u8 = 0x0A;
const UDP_UNCONNECTED: u8 = 0x07;
/// The limit of the destinations that are reported for one Pod.
const MAX_CONNECTIONS: usize = 200;

/// A socket that accepts any peer.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Listener {
    protocol: &'static str,
    port: u16,
    address: IpAddr,
}

/// The TCP connections to one destination that are in one state.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Connection {
    address: IpAddr,
    port: u16,
    /// `connecting`, `established` or `closed`. The kernel remembers a closed connection for about a minute.
    state: &'static str,
}

/// The kernel's tables of one network namespace.
pub(crate) struct Tables {
    tcp: Vec<Row>,
    udp: Vec<Row>,
}

struct Row {
    local: SocketAddr,
    remote: SocketAddr,
    state: u8,
}

impl Tables {
    /// Reads the network namespace of one of these containers. `None` if none has a process on this node.
    pub(crate) async fn read(cri: &Cri, cgroups: Reader, pod_uid: String, containers: Vec<String>) -> Option<Self> {
        let pid = any_pid(cri, cgroups, pod_uid, containers).await?;
        let read = move || {
            let table = |file: &str| {
                // A kernel may lack IPv6.
                let text = read_to_string(format!("/proc/{pid}/net/{file}")).ok()?
                    + &read_to_string(format!("/proc/{pid}/net/{file}6")).unwrap_or_default();
                Some(text.lines().filter_map(parse_row).collect())
            };
            Some(Self { tcp: table("tcp")?, udp: table("udp")? })
        };
        tasks::blocking(read).await.ok()?
    }

    pub(crate) fn listeners(&self) -> BTreeSet<Listener> {
        let tcp = self.tcp.iter().filter(|row| row.state == TCP_LISTEN).map(|row| ("TCP", row.local));
        let udp = self.udp.iter().filter(|row| row.state == UDP_UNCONNECTED).map(|row| ("UDP", row.local));
        let listener =
            |(protocol, local): (_, SocketAddr)| Listener { protocol, port: local.port(), address: local.ip() };
        tcp.chain(udp).map(listener).collect()
    }

    /// The connections that the Pod opened, which are those whose local port has no listener.
    pub(crate) fn outgoing(&self) -> Vec<Connection> {
        let listening = self.tcp.iter().filter(|row| row.state == TCP_LISTEN).map(|row| row.local.port());
        let listening = BTreeSet::from_iter(listening);
        let connection = |row: &Row| {
            let state = match row.state {
                TCP_SYN_SENT => "connecting",
                TCP_ESTABLISHED => "established",
                _ => "closed",
            };
            Connection { address: row.remote.ip().to_canonical(), port: row.remote.port(), state }
        };
        let outgoing = self.tcp.iter().filter(|row| !listening.contains(&row.local.port())).map(connection);
        let outgoing = BTreeSet::from_iter(outgoing.filter(|connection| !connection.address.is_loopback()));
        outgoing.into_iter().take(MAX_CONNECTIONS).collect()
    }
}

impl fmt::Display for Listener {
    /// As in `0.0.0.0:80/TCP`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", SocketAddr::new(self.address, self.port), self.protocol)
    }
}

/// A process of one of these containers.
async fn any_pid(cri: &Cri, cgroups: Reader, pod_uid: String, containers: Vec<String>) -> Option<u32> {
    let reader = cgroups.clone();
    if let Some(pod) = tasks::blocking(move || reader.find_pod(&pod_uid)).await.ok()? {
        let find = move || containers.iter().find_map(|id| cgroups.any_pid(&cgroups.find_container(&pod, id)?));
        return tasks::blocking(find).await.ok()?;
    }

    // A node without cgroups shares its namespaces with the runtime, so the runtime's pids are valid here.
    for id in &containers {
        if let Ok(Some(pid)) = cri.container_pid(id).await {
            return Some(pid);
        }
    }
    None
}

fn parse_row(line: &str) -> Option<Row> {
    let mut columns = line.split_whitespace().skip(1);
    let local = parse_address(columns.next()?)?;
    let remote = parse_address(columns.next()?)?;
    Some(Row { local, remote, state: u8::from_str_radix(columns.next()?, 16).ok()? })
}

fn parse_address(column: &str) -> Option<SocketAddr> {
    let (address, port) = column.split_once(':')?;
    // The address is printed as 32-bit words in the machine's byte order.
    let word = |at| Some(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..address.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let address = <[u8; 4]>::try_from(&bytes[..])
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from));
    Some(SocketAddr::new(address.ok()?, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(all(test, target_endian = "little"))]
mod tests {
    use super::*;

    /// In the format of Linux 6.1 on x86-64.
    fn tables() -> Tables {
        let lines = [
            "  sl  local_address rem_address   st tx_queue",
            "   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000",
            "   0: 00000000000000000000000001000000:0050 00000000000000000000000000000000:0000 0A 00000000:00000000",
            "   1: 0200F40A:1F90 0300F40A:D2F0 01 00000000:00000000",
            "   2: 0200F40A:D2F0 0500600A:1538 02 00000000:00000000",
            "   3: 0200F40A:D2F1 0600600A:0050 06 00000000:00000000",
            "   4: 0200F40A:D2F2 0600600A:0050 06 00000000:00000000",
            "   5: 0100007F:D2F3 0100007F:1F90 01 00000000:00000000",
        ];
        Tables { tcp: lines.into_iter().filter_map(parse_row).collect(), udp: Vec::new() }
    }

    #[test]
    fn only_listening_sockets_are_listeners() {
        let listeners = Vec::from_iter(tables().listeners().iter().map(Listener::to_string));
        assert_eq!(listeners, ["[::1]:80/TCP", "127.0.0.1:8080/TCP"]);
    }

    #[test]
    fn accepted_and_local_connections_are_not_outgoing() {
        let describe = |it: &Connection| format!("{}:{} {}", it.address, it.port, it.state);
        let outgoing = Vec::from_iter(tables().outgoing().iter().map(describe));
        assert_eq!(outgoing, ["10.96.0.5:5432 connecting", "10.96.0.6:80 closed"]);
    }
}
