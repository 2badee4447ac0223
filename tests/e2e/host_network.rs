//! Pods see the network that the host sees: its routes, its names and its servers. `rootless` checks this without root.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpListener,
    sync::mpsc::{Receiver, channel},
};

use anyhow::ensure;
use trireme_testkit::{Cluster, netns::Namespace, poll};

use crate::{
    host::{isolate, sh, status},
    support::{LONG_TIMEOUT, wait_for_ready_pods, without_add_ons},
};

/// Responds to every request with `hello`, and passes the request on.
pub(crate) fn serve(address: &str) -> anyhow::Result<Receiver<String>> {
    let (listener, (requests, received)) = (TcpListener::bind(address)?, channel());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let (mut request, mut byte) = (Vec::new(), [0]);
            while !request.ends_with(b"\r\n\r\n") && stream.read_exact(&mut byte).is_ok() {
                request.extend(byte);
            }
            let _closed = stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nhello");
            let _unread = requests.send(String::from_utf8_lossy(&request).into_owned());
        }
    });
    Ok(received)
}

#[test]
fn pods_reach_a_vpn_and_the_host_and_resolve_its_names() -> anyhow::Result<()> {
    isolate()?;
    let (directory, vpn) = (tempfile::tempdir()?, Namespace::new("vpn")?);
    let (files, namespace) = (directory.path().display(), vpn.name());
    // Like Tailscale, the VPN has a routing table of its own.
    sh(&format!(
        "cd {files}; echo nameserver 127.0.0.53 > resolv.conf; cp /etc/hosts hosts
         for file in resolv.conf hosts; do mount --bind $file /etc/$file; done
         ip link add tun0 up type veth peer name eth0 netns {namespace}; ip address add 192.0.2.1/24 dev tun0
         ip netns exec {namespace} sh -ec 'ip link set lo up; ip link set eth0 up; ip address add 192.0.2.2/24 dev eth0
           ip address add 10.244.0.50/32 dev lo; ip route add default via 192.0.2.1'
         ip route add 10.0.0.0/8 via 192.0.2.2 table 52; ip rule add table 52"
    ))?;
    let _servers = [serve("0.0.0.0:7001")?, serve("127.0.0.1:7002")?, serve("127.0.0.1:7003")?];

    let cluster = Cluster::new(without_add_ons("--no-console --loopback-ports 7002"))?;
    let users_file = cluster.state().join("resolv.conf");
    fs::create_dir(cluster.state())?;
    fs::write(&users_file, "mine")?;
    cluster.start()?;
    assert_eq!(fs::read_to_string(users_file)?, "mine");

    cluster.kubectl("run client --image trireme.local/echo:1")?.ok()?;
    let pod = wait_for_ready_pods(&cluster, "run=client", 1)?.remove(0);
    let exec = |tool: &str| cluster.kubectl(&format!("exec client -- /echo {tool}"));
    let [pod_ip, node_ip] = ["podIP", "hostIP"].map(|field| pod["status"][field].as_str().unwrap_or_default());
    assert!(pod_ip.starts_with("172.30.") && node_ip.starts_with("198.19."), "{pod_ip} {node_ip}");
    // Only the VPN's server can refuse the connection.
    assert!(exec("get 10.244.0.50:80")?.stdout.contains("refused"));

    for port in [7001, 7002] {
        let response = poll::until("the host responds", LONG_TIMEOUT, || {
            exec(&format!("get host.trireme.internal:{port}"))?.ok()
        })?;
        assert!(response.ends_with("hello"), "{response}");
    }
    assert!(exec("get host.trireme.internal:7003")?.stdout.contains("refused"));
    let from_lan = |port| sh(&format!("ip netns exec {namespace} curl --noproxy '*' -sm 20 http://{node_ip}:{port}"));
    assert_eq!((from_lan(7001)?.as_str(), from_lan(7002).is_ok()), ("hello", false));

    fs::write(directory.path().join("hosts"), "192.0.2.2 db.corp.test\n")?;
    fs::write(directory.path().join("resolv.conf"), "nameserver 127.0.0.53\nsearch corp.test\n")?;
    poll::until("the names follow the host's", LONG_TIMEOUT, || {
        ensure!(fs::read_to_string(cluster.state().join("pods-resolv.conf"))?.contains("corp.test"));
        ensure!(exec("resolve db.corp.test.")?.ok()? == "192.0.2.2\n");
        Ok(())
    })?;
    cluster.kubectl("run later --image trireme.local/echo:1")?.ok()?;
    wait_for_ready_pods(&cluster, "run=later", 1)?;
    assert_eq!(cluster.kubectl("exec later -- /echo resolve db")?.ok()?, "192.0.2.2\n");

    assert_eq!(status(&cluster.state())?.1["warnings"].to_string(), "[]");
    sh("ip route add 172.30.9.0/24 via 192.0.2.2")?;
    let warning = "172.30.0.0/16, overlaps the host's route to 172.30.9.0/24 on tun0";
    let (reported, started) = (status(&cluster.state())?.1["warnings"].to_string(), cluster.start()?);
    assert!(reported.contains(warning) && started.contains(warning), "{reported}\n{started}");
    Ok(())
}
