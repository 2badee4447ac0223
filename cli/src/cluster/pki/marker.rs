//! Writes the store's `--started-marker` for members that share no volume but a Secret.

use std::{fs, path::Path, time::Duration};

use anyhow::Context as _;
use tokio::{net::TcpStream, time::timeout};
use trireme_machine::process::probe;

pub(super) const FILE: &str = "store-started";
const INTERVAL: Duration = Duration::from_secs(2);

/// Waits until this cluster's API server is reachable at `service`, which it is only once it has used the store.
pub(super) async fn write_once_serving(service: &str, dir: &Path) -> anyhow::Result<()> {
    let marker = dir.join(FILE);
    let connect = async || {
        probe::handshake(TcpStream::connect(service).await?, "localhost".try_into()?, &dir.join("ca.crt")).await
    };
    while !marker.exists()
        && let Err(error) = timeout(INTERVAL, connect()).await.context("no response").flatten()
    {
        eprintln!("waiting for {service}: {error:#}");
        tokio::time::sleep(INTERVAL).await;
    }
    fs::write(&marker, "true").with_context(|| marker.display().to_string())
}
