//! Each test needs root. It changes a network namespace of its own, and compares with what `ip` shows.

use std::{net::IpAddr, process::Command};

use ipnet::IpNet;
use nix::sched::{CloneFlags, unshare};

use super::*;

const MAC: Mac = [2, 0, 0, 0, 0, 1];
/// For each family: the host's address, two gateways, and a remote network.
const FAMILIES: [[&str; 4]; 2] = [
    ["192.0.2.1/24", "192.0.2.2", "192.0.2.3", "198.51.100.0/24"],
    ["2001:db8::1/64", "2001:db8::2", "2001:db8::3", "2001:db8:1::/64"],
];

fn isolated() -> Netlink {
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    Netlink::open().unwrap()
}

fn shown(command: &str) -> String {
    let output = Command::new("sh").args(["-c", &format!("PATH=$PATH:/usr/sbin; {command}")]).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn addresses_and_routes_of_both_families() {
    let mut netlink = isolated();
    netlink.add_bridge("br0", MAC, 1400).unwrap();
    netlink.set_up("br0", true).unwrap();
    let link = netlink.link("br0").unwrap();
    assert_eq!((link.mtu, link.mac, link.is_up), (1400, Some(MAC), true));
    for [address, first, second, remote] in FAMILIES {
        let (address, remote): (IpNet, IpNet) = (address.parse().unwrap(), remote.parse().unwrap());
        let gateways: [IpAddr; 2] = [first, second].map(|gateway| gateway.parse().unwrap());
        netlink.add_address(link.index, address).unwrap();
        netlink.add_address(link.index, address).unwrap();
        assert!(netlink.addresses().unwrap().iter().any(|found| found.network == address));
        assert_eq!(netlink.route_to(gateways[0]).unwrap().link, Some(link.index));

        netlink.add_route(&Route::new(remote, [gateways[0]]).with_protocol(118)).unwrap();
        let multipath = Route::new(remote, gateways).with_protocol(118);
        assert!(netlink.add_route(&multipath).unwrap_err().to_string().contains(&remote.to_string()));
        netlink.replace_route(&multipath).unwrap();
        assert!(shown("ip -4 route; ip -6 route").contains(&format!("nexthop via {second}")));
        let listed = |netlink: &mut Netlink| netlink.routes().unwrap().into_iter().find(|route| route.protocol == 118);
        assert_eq!(listed(&mut netlink).unwrap().gateways, gateways);
        netlink.delete_route(&Route::new(remote, []).with_protocol(119)).unwrap();
        assert!(listed(&mut netlink).is_some(), "another creator's route was deleted");
        netlink.delete_route(&Route::new(remote, []).with_protocol(118)).unwrap();
        assert_eq!(listed(&mut netlink), None);

        let mut rule = Rule::new(117, remote, 118);
        rule.ip_protocol = Some(6);
        netlink.add_rule(&rule).unwrap();
        netlink.add_rule(&rule).unwrap();
        assert_eq!(shown("ip -4 rule; ip -6 rule").matches(&format!("to {remote} ipproto")).count(), 1);
        netlink.add_proxy(link.index, gateways[0]).unwrap();
        assert!(shown("ip neighbor show proxy").contains(first));
        netlink.delete_proxy(link.index, gateways[0]).unwrap();
        netlink.delete_proxy(link.index, gateways[0]).unwrap();
        netlink.delete_address(link.index, address).unwrap();
        assert!(!shown("ip address; ip neighbor show proxy").contains(&address.addr().to_string()));
    }
    netlink.disable_proxy_arp_delay(link.index).unwrap();
    assert!(shown("ip -4 ntable show dev br0").contains("proxy_delay 0 "));
    netlink.delete_link("br0").unwrap();
    netlink.delete_link("br0").unwrap();
    assert_eq!(netlink.find_link("br0").unwrap(), None);
}

#[test]
fn vxlan_entries_of_both_families() {
    let mut netlink = isolated();
    for [local, peer, ..] in FAMILIES {
        let (local, neighbor) = (local.parse::<IpNet>().unwrap().addr(), (peer.parse().unwrap(), [2, 0, 0, 0, 0, 2]));
        netlink.add_vxlan("vx0", MAC, 1400, Vxlan { id: 7, port: 4789, local }).unwrap();
        netlink.set_up("vx0", true).unwrap();
        let details = shown("ip -details link show vx0");
        assert!(details.contains(&format!("id 7 local {local} ")) && details.contains("dstport 4789"), "{details}");
        let link = netlink.link("vx0").unwrap().index;
        for (table, command) in [(NeighborTable::Neighbors, "ip neighbor"), (NeighborTable::Forwarding, "bridge fdb")] {
            netlink.add_neighbor(table, link, neighbor).unwrap();
            assert!(shown(command).contains(peer));
            assert_eq!(netlink.neighbors(table, link).unwrap(), [neighbor]);
            netlink.delete_neighbor(table, link, neighbor).unwrap();
            assert_eq!(netlink.neighbors(table, link).unwrap(), []);
        }
        netlink.delete_link("vx0").unwrap();
    }
}

#[test]
fn a_point_to_point_address_is_the_local_one() {
    let mut netlink = isolated();
    netlink.add_bridge("br0", MAC, 1400).unwrap();
    let link = netlink.link("br0").unwrap().index;
    for [_, local, peer, _] in FAMILIES {
        assert!(shown(&format!("ip address add {local} peer {peer} dev br0 && ip address")).contains(peer));
    }
    let addresses = netlink.addresses().unwrap().into_iter().filter(|address| address.link == link);
    let addresses = Vec::from_iter(addresses.map(|address| address.network.addr().to_string()));
    assert_eq!(addresses, FAMILIES.map(|[_, local, ..]| local));
}
