//! Announces an address to the neighbours, and finds out which of them have it (RFC 5227).

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    io::{ErrorKind, Read as _},
    net::Ipv4Addr,
    os::fd::AsRawFd as _,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use nix::{
    ifaddrs::getifaddrs,
    sys::socket::{LinkAddr, MsgFlags, sendto},
};
use socket2::{Domain, Protocol, Socket, Type};

/// The EtherType, and then Ethernet and IPv4 with their address lengths.
const HEADER: [u8; 8] = [0x08, 0x06, 0, 1, 0x08, 0x00, 6, 4];
const REQUEST: [u8; 2] = [0, 1];
/// A probe is repeated in case it is lost. The RFC waits for seconds, which a failover cannot afford.
const PROBES: usize = 2;
const PROBE_WAIT: Duration = Duration::from_millis(100);

/// A MAC address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mac([u8; 6]);

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

/// Makes the neighbours replace the previous holder's MAC address.
pub fn announce(interface: &str, address: Ipv4Addr) -> anyhow::Result<()> {
    send(&Socket::new(Domain::PACKET, Type::RAW, None)?, &link(interface)?, address, address)
}

/// The other machines that claim each of these addresses. It takes 0.2 s, and changes no neighbour's cache.
pub fn probe(interface: &str, addresses: &BTreeSet<Ipv4Addr>) -> anyhow::Result<BTreeMap<Ipv4Addr, BTreeSet<Mac>>> {
    // A tunnel has no ARP.
    let Ok(link) = link(interface) else { return Ok(BTreeMap::new()) };
    // Linux responds on every interface for the addresses of all of them.
    let own = BTreeSet::from_iter(getifaddrs()?.filter_map(|entry| entry.address?.as_link_addr()?.addr()));
    let arp = Protocol::from(i32::from(u16::from_ne_bytes([HEADER[0], HEADER[1]])));
    let mut socket = Socket::new(Domain::PACKET, Type::RAW, Some(arp))?;
    socket.set_read_timeout(Some(PROBE_WAIT / 4))?;
    let mut holders = BTreeMap::<_, BTreeSet<_>>::new();
    for _ in 0..PROBES {
        addresses.iter().try_for_each(|address| send(&socket, &link, Ipv4Addr::UNSPECIFIED, *address))?;
        let deadline = Instant::now() + PROBE_WAIT;
        loop {
            // On a busy machine, the responses may still be queued after the deadline.
            let is_late = Instant::now() > deadline + PROBE_WAIT * 10;
            let mut frame = [0; 64];
            match socket.read(&mut frame) {
                Ok(_) if is_late => break,
                Ok(length) => match sender(&frame[..length]) {
                    Some((mac, address)) if addresses.contains(&address) && !own.contains(&mac.0) => {
                        holders.entry(address).or_default().insert(mac);
                    }
                    _ => {}
                },
                Err(error) if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    return Err(error).context("failed to receive ARP responses");
                }
                Err(_) if Instant::now() >= deadline => break,
                Err(_) => {}
            }
        }
    }
    Ok(holders)
}

fn link(interface: &str) -> anyhow::Result<LinkAddr> {
    let mut entries = getifaddrs()?.filter(|entry| entry.interface_name == interface);
    entries.find_map(|entry| entry.address?.as_link_addr().copied()).context("the interface is gone")
}

/// Broadcasts a request. It is a probe if the sender is unspecified, and an announcement if the sender is the target.
fn send(socket: &Socket, link: &LinkAddr, sender: Ipv4Addr, target: Ipv4Addr) -> anyhow::Result<()> {
    let mac = link.addr().context("the interface has no MAC address")?;
    let frame = [&[0xff; 6][..], &mac, &HEADER, &REQUEST, &mac, &sender.octets(), &[0; 6], &target.octets()].concat();
    sendto(socket.as_raw_fd(), &frame, link, MsgFlags::MSG_DONTWAIT)?;
    Ok(())
}

/// The machine that sent an ARP packet, and the address that it claims.
fn sender(frame: &[u8]) -> Option<(Mac, Ipv4Addr)> {
    let packet = frame.get(12..)?.strip_prefix(&HEADER)?.get(REQUEST.len()..)?;
    let (mac, rest) = packet.split_first_chunk()?;
    Some((Mac(*mac), Ipv4Addr::from(*rest.first_chunk::<4>()?)))
}
