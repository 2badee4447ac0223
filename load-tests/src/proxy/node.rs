//! The network namespace that the proxies program. All endpoints are local addresses in it.

use std::{
    net::{IpAddr, Ipv4Addr},
    os::fd::AsRawFd as _,
    time::Duration,
};

use nix::sys::socket::{AddressFamily, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, socket};
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    time::timeout,
};
use trireme_testkit::{netns::Namespace, poll};

pub(super) const NAME: &str = "node";
pub(super) const ADDRESS: &str = "192.0.2.10";
pub(super) const ENDPOINT_PORT: u16 = 8080;
pub(super) const POD_CIDR: &str = "10.128.0.0/9";
/// The bit of the netlink group `NFNLGRP_NFTABLES`.
const NFTABLES_GROUP: u32 = 1 << 6;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// Creates a network namespace without external connectivity.
pub(super) fn create() -> anyhow::Result<Namespace> {
    let namespace = Namespace::new("proxy")?;
    for command in [
        "link add eth0 type veth peer name unplugged",
        &format!("address add {ADDRESS}/24 dev eth0"),
        "link set unplugged up",
        "link set eth0 up",
        "route add default dev eth0",
        &format!("route add local {POD_CIDR} dev lo"),
    ] {
        namespace.ip(&command.split(' ').collect::<Vec<_>>())?;
    }
    Ok(namespace)
}

/// Accepts the connections of all endpoints.
pub(super) struct Endpoints(TcpListener);

impl Endpoints {
    pub(super) async fn listen() -> anyhow::Result<Self> {
        Ok(Self(TcpListener::bind((Ipv4Addr::UNSPECIFIED, ENDPOINT_PORT)).await?))
    }

    /// The endpoint that a new connection to this address reaches, if any.
    pub(super) async fn reached_by(&self, address: (Ipv4Addr, u16)) -> Option<IpAddr> {
        let both = async { tokio::try_join!(TcpStream::connect(address), self.0.accept()) };
        let (_client, (server, _)) = timeout(CONNECT_TIMEOUT, both).await.ok()?.ok()?;
        Some(server.local_addr().ok()?.ip())
    }
}

/// A subscription to the kernel's notifications of nftables transactions.
pub(super) struct NftMonitor(UdpSocket);

impl NftMonitor {
    pub(super) fn subscribe() -> anyhow::Result<Self> {
        let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
        let socket = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkNetFilter)?;
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, NFTABLES_GROUP))?;
        // `recv` works the same on every datagram socket.
        Ok(Self(UdpSocket::from_std(socket.into())?))
    }

    /// Waits until the kernel has committed a transaction.
    pub(super) async fn wait_for_commit(self) -> anyhow::Result<()> {
        timeout(poll::TIMEOUT, self.0.recv(&mut [0])).await??;
        Ok(())
    }
}
