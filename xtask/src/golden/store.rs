//! Replays etcd's responses against the leader of a store.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    time::{Duration, Instant},
};

use anyhow::bail;

use super::{Options, address, directory, replay};
use crate::cluster::Cluster;

pub(super) fn replay(members: u8, options: &Options) -> anyhow::Result<()> {
    let cluster = Cluster::up(["--only=store", &format!("--store-members={members}")])?;
    let mut command = replay::command("store", options);
    command.arg(directory().join("store")).arg("--endpoint").arg(leader(&cluster, members)?);
    for (flag, file) in [("--ca", "store-ca.crt"), ("--cert", "operator.crt"), ("--key", "operator.key")] {
        command.arg(flag).arg(cluster.state_dir().join("pki").join(file));
    }
    options.check(&format!("store-{members}"), &replay::run_cases(&mut command)?)
}

/// The client address of the member whose metrics report it as the leader.
fn leader(cluster: &Cluster, members: u8) -> anyhow::Result<String> {
    let deadline = Instant::now() + Duration::from_secs(60);
    while Instant::now() < deadline {
        for n in 1..=members {
            if is_leader(&address(cluster, "store", n, "-health")?) {
                return address(cluster, "store", n, "");
            }
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    bail!("the store elected no leader")
}

fn is_leader(health_address: &str) -> bool {
    let metrics = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect(health_address)?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        Ok(text)
    };
    metrics().is_ok_and(|m| m.lines().any(|l| l.starts_with("etcd_server_is_leader") && l.ends_with(" 1")))
}
