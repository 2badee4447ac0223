//! Connections from the namespaces to the host's loopback interface, through a Unix socket that Pods do not see.
//!
//! The client sends a [`Request`] as one line of JSON. The server responds with one line, which is empty or an error.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpStream, UnixListener, UnixStream},
    time::{sleep, timeout},
};
use trireme_machine::{
    api::SocketAddress,
    process::probe,
    state::{self, StateDir},
};
use trireme_service::tasks;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The delay after a failed accept, such as when file descriptors run out.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// Connects the stream to the first of these addresses that accepts.
    Connect(Vec<SocketAddr>),
    /// Checks that the cluster's API server responds at this port of the host.
    CheckApiServer(u16),
}

pub(super) fn socket(state: &StateDir) -> PathBuf {
    state.rootless_processes().directory().join("tunnel.sock")
}

/// Makes a request, and returns the stream.
pub(super) async fn open(socket: &Path, request: &Request) -> anyhow::Result<BufReader<UnixStream>> {
    let exchange = async {
        let address = SocketAddress::open(socket)?;
        let mut stream = BufReader::new(UnixStream::connect(address.path()).await.context("cannot reach the host")?);
        stream.write_all(format!("{}\n", serde_json::to_string(request)?).as_bytes()).await?;

        let mut response = String::new();
        stream.read_line(&mut response).await?;
        match response.as_str() {
            "\n" => Ok(stream),
            "" => bail!("the host closed the connection"),
            error => bail!("{}", error.trim_end()),
        }
    };
    timeout(TIMEOUT, exchange).await.context("timed out").flatten()
}

/// Serves requests in the background. This process must be outside the namespaces.
pub(super) fn serve(state: &StateDir) -> anyhow::Result<()> {
    // An earlier launcher may have left its socket. Only this user may connect to the new one.
    let socket = socket(state);
    state::if_exists(&socket, fs::remove_file)?;
    let address = SocketAddress::open(&socket)?;
    let listener = UnixListener::bind(address.path()).with_context(|| socket.display().to_string())?;
    fs::set_permissions(&socket, fs::Permissions::from_mode(0o600))?;

    let ca = state.pki_dir().join("ca.crt");
    tasks::detach(async move {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                sleep(RETRY_DELAY).await;
                continue;
            };

            let ca = ca.clone();
            // On an error the connection closes, which the client reports.
            tasks::detach(async move { drop(handle(BufReader::new(stream), &ca).await) });
        }
    });
    Ok(())
}

/// Serves one connection from the namespaces.
async fn handle(mut client: BufReader<UnixStream>, ca: &Path) -> anyhow::Result<()> {
    let mut line = String::new();
    client.read_line(&mut line).await?;
    let request = serde_json::from_str(&line)?;

    // The response is one line: the error, or nothing for a success.
    let server = match execute(request, ca).await {
        Ok(server) => server,
        Err(error) => {
            client.write_all(format!("{error:#}\n").as_bytes()).await?;
            return Ok(());
        }
    };
    client.write_all(b"\n").await?;

    // After a `Connect`, the rest of the stream belongs to the host's server.
    if let Some(mut server) = server {
        server.set_nodelay(true)?;
        tokio::io::copy_bidirectional(&mut client, &mut server).await?;
    }
    Ok(())
}

/// Returns the connection that the client has requested, if any.
async fn execute(request: Request, ca: &Path) -> anyhow::Result<Option<TcpStream>> {
    match request {
        Request::Connect(addresses) => {
            ensure!(addresses.iter().all(|address| address.ip().is_loopback()), "not a loopback address");
            Ok(Some(TcpStream::connect(&*addresses).await?))
        }
        // A handshake that the cluster's CA verifies shows that the port leads to this cluster.
        Request::CheckApiServer(port) => {
            probe::connect_tls((Ipv4Addr::LOCALHOST, port).into(), ca).await?;
            Ok(None)
        }
    }
}
