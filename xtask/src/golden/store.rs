//! Replays etcd's responses against the leader of a store.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};

use super::{Options, directory, replay};
use crate::cluster::Cluster;

pub(super) fn replay(members: u8, options: &Options) -> anyhow::Result<()> {
    let cluster = Cluster::up(["--only=store", &format!("--store-members={members}")])?;
    let mut command = replay::command("store", options);
    command.arg(directory().join("store")).arg("--endpoint").arg(leader(&cluster.state_dir(), members)?);
    for (flag, file) in [("--ca", "store-ca.crt"), ("--cert", "operator.crt"), ("--key", "operator.key")] {
        command.arg(flag).arg(cluster.state_dir().join("pki").join(file));
    }
    options.check(&format!("store-{members}"), &replay::run_cases(&mut command)?)
}

/// The client address of the member whose metrics report it as the leader.
fn leader(state: &Path, members: u8) -> anyhow::Result<String> {
    let file = state.join("ports.json");
    let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let ports: serde_json::Value = serde_json::from_str(&text)?;
    let port = |name: &str| ports[name].as_u64().with_context(|| format!("ports.json has no entry for {name}"));
    let deadline = Instant::now() + Duration::from_secs(10);
    while Instant::now() < deadline {
        for n in 1..=members {
            let name = if n == 1 { "store".to_owned() } else { format!("store-{n}") };
            if is_leader(port(&format!("{name}-health"))?) {
                return Ok(format!("127.0.0.1:{}", port(&name)?));
            }
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    bail!("the store elected no leader")
}

fn is_leader(health_port: u64) -> bool {
    let metrics = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect(format!("127.0.0.1:{health_port}"))?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        Ok(text)
    };
    metrics().is_ok_and(|m| m.lines().any(|l| l.starts_with("etcd_server_is_leader") && l.ends_with(" 1")))
}
