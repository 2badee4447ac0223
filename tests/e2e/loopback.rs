//! A host port does not open the node's 127.0.0.1 (CVE-2020-8558). This is a step of a test in `host`.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::{Context as _, ensure};
use trireme_testkit::netns::Namespace;

use crate::{host::sh, support::http_get};

/// The node must be in this thread's network, and have a Pod at `host_port`.
pub(crate) fn stays_closed_to_pods(host_port: u16) -> anyhow::Result<()> {
    ensure!(http_get("127.0.0.1", host_port, "/local")?.contains("GET /local"), "the host port serves localhost");

    let addresses = sh("ip -4 -brief address | grep '^trireme-'")?;
    let [bridge, _, address] = Vec::from_iter(addresses.split_whitespace())[..] else { anyhow::bail!("{addresses}") };
    ensure!(sh(&format!("cat /proc/sys/net/ipv4/conf/{bridge}/route_localnet"))? == "1\n");
    let gateway: Ipv4Addr = address.split('/').next().context("address")?.parse()?;
    let address = Ipv4Addr::from_bits(gateway.to_bits() + 200);
    // Like a Pod that routes 127.0.0.1 to its node.
    let pod = Namespace::new("pod")?;
    let name = pod.name();
    sh(&format!(
        "ip link add loopback-test master {bridge} up type veth peer name eth0 netns {name}
         ip netns exec {name} sh -ec 'ip address add {address}/24 dev eth0; ip link set eth0 up
           echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet; ip address delete 127.0.0.1/8 dev lo
           ip route add default via {gateway}'"
    ))?;
    let server = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    let port = server.local_addr()?.port();
    std::thread::spawn(move || server.incoming().for_each(drop));
    for closed in [port, host_port] {
        ensure!(
            pod.is_blackholed(Ipv4Addr::LOCALHOST.into(), closed, (gateway.into(), port))?,
            "a Pod reaches 127.0.0.1:{closed}"
        );
    }
    sh("ip link delete loopback-test").map(drop)
}
