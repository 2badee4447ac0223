//! A loopback TCP relay that simulates network latency. It delays all bytes by half the round trip in each direction,
//! without limiting a connection's throughput.

use std::{
    net::{Ipv4Addr, SocketAddr},
    process::{Command, Stdio},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

/// The maximum number of chunks in flight per direction.
const MAX_IN_FLIGHT: usize = 4096;

/// A relay that stops when dropped.
pub(super) struct DelayRelay {
    /// The port that it listens on.
    pub(super) port: u16,
    open: watch::Sender<bool>,
    _stop: oneshot::Sender<()>,
}

impl DelayRelay {
    /// Relays to the loopback `port`, adding `round_trip` to each request and its response.
    pub(super) fn start(port: u16, round_trip: Duration) -> anyhow::Result<Self> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let listen_port = listener.local_addr()?.port();
        let (open, open_rx) = watch::channel(true);
        let (stop, stopped) = oneshot::channel();
        let to = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::Builder::new().name("delay".to_owned()).spawn(move || {
            raise_priority();
            runtime.block_on(async {
                tokio::select! {
                    result = serve(listener, to, round_trip / 2, open_rx) => {
                        result.unwrap_or_else(|error| eprintln!("the relay failed: {error}"));
                    }
                    _ = stopped => {}
                }
            });
        })?;
        Ok(Self { port: listen_port, open, _stop: stop })
    }

    /// Blocks all traffic until [`Self::resume`].
    pub(super) fn pause(&self) {
        self.open.send_replace(false);
    }

    /// Releases the held traffic.
    pub(super) fn resume(&self) {
        self.open.send_replace(true);
    }
}

/// Raises this thread's priority if permitted, since network latency does not grow with CPU load.
fn raise_priority() {
    let thread = nix::unistd::gettid().to_string();
    let result = Command::new("renice").args(["-n", "-20", "-p", &thread]).stdout(Stdio::null()).status();
    if !result.is_ok_and(|status| status.success()) {
        eprintln!("failed to raise the relay's priority: under CPU load the delay will exceed --delay");
    }
}

async fn serve(
    listener: std::net::TcpListener,
    to: SocketAddr,
    delay: Duration,
    open: watch::Receiver<bool>,
) -> std::io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        let (client, _) = listener.accept().await?;
        tokio::spawn(relay(client, to, delay, open.clone()));
    }
}

async fn relay(client: TcpStream, to: SocketAddr, delay: Duration, open: watch::Receiver<bool>) {
    let Ok(server) = TcpStream::connect(to).await else { return };
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    let upstream = forward_delayed(from_client, to_server, delay, open.clone());
    tokio::join!(upstream, forward_delayed(from_server, to_client, delay, open));
}

/// Forwards each chunk `delay` after it arrived, until the sender closes.
async fn forward_delayed(
    mut from: impl AsyncRead + Unpin + Send + 'static,
    mut to: impl AsyncWrite + Unpin,
    delay: Duration,
    mut open: watch::Receiver<bool>,
) {
    let (sender, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(MAX_IN_FLIGHT);
    let reader = tokio::spawn(async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            if sender.send((Instant::now() + delay, buffer[..count].to_vec())).await.is_err() {
                return;
            }
        }
    });
    while let Some((due, chunk)) = chunks.recv().await {
        tokio::time::sleep_until(due).await;
        if open.wait_for(|open| *open).await.is_err() {
            break;
        }
        if to.write_all(&chunk).await.is_err() {
            break;
        }
    }
    let _ = to.shutdown().await;
    reader.abort();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn delays_and_holds_traffic_without_loss() -> anyhow::Result<()> {
        let echo = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let delay = DelayRelay::start(echo.local_addr()?.port(), Duration::from_millis(20))?;
        tokio::spawn(async move {
            if let Ok((mut stream, _)) = echo.accept().await {
                let (mut read, mut write) = stream.split();
                let _ = tokio::io::copy(&mut read, &mut write).await;
            }
        });
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, delay.port)).await?;
        let request: Vec<u8> = (0..200_000_u32).map(|n| n.to_le_bytes()[0]).collect();
        let sent = Instant::now();
        let (mut read, mut write) = stream.split();
        let mut response = vec![0; request.len()];
        tokio::try_join!(write.write_all(&request), async { read.read_exact(&mut response).await.map(|_| ()) })?;
        assert!(sent.elapsed() >= Duration::from_millis(20));
        assert!(response == request);
        delay.pause();
        write.write_all(b"x").await?;
        let blocked = tokio::time::timeout(Duration::from_millis(100), read.read_exact(&mut response[..1])).await;
        assert!(blocked.is_err());
        delay.resume();
        read.read_exact(&mut response[..1]).await?;
        assert_eq!(response[0], b'x');
        Ok(())
    }
}
