//! `trireme relay` (internal): makes services on the host's loopback interface reachable from nodes and Pods.
//!
//! It listens inside each node's network namespace on the address that the service has on the host, so that
//! `/etc/resolv.conf`, URLs and certificates are valid there unchanged. Pods have their own loopback interface, and
//! reach the resolver, and the ports that the user has named, at the bridge address instead.

use std::{
    fs::File,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, anyhow};
use nix::sched::{CloneFlags, setns};
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    sync::Semaphore,
};
use trireme_cluster::spec::Ranges;
use trireme_service::tasks;

const DNS_PORT: u16 = 53;
const DNS_TIMEOUT: Duration = Duration::from_secs(5);
/// Concurrent connections or queries per listener.
const MAX_CONCURRENCY: usize = 256;
/// The delay after a failed accept or receive, such as when file descriptors run out.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The command line, which `up` generates.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Network namespace to listen in. Repeatable.
    #[arg(long)]
    namespace: Vec<String>,
    /// Loopback address of a DNS resolver. Repeatable.
    #[arg(long)]
    resolver: Vec<IpAddr>,
    /// Loopback address of a TCP service. Repeatable.
    #[arg(long)]
    tcp: Vec<SocketAddr>,
    /// Address at which Pods reach the same port of the loopback interface. Repeatable.
    #[arg(long, requires = "clients")]
    expose: Vec<SocketAddr>,
    /// Networks that may connect to those addresses. Repeatable.
    #[arg(long)]
    clients: Vec<Ranges>,
    /// Address at which Pods reach the resolvers.
    #[arg(long)]
    bridge_address: Ipv4Addr,
    /// Loopback port that accepts connections once the relay is ready.
    #[arg(long)]
    health_port: u16,
}

/// Relays until the process is terminated.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let runtime = trireme_machine::runtime()?;
    let resolvers: Vec<SocketAddr> = options.resolver.iter().map(|ip| (*ip, DNS_PORT).into()).collect();
    for namespace in &options.namespace {
        // A socket stays in the namespace that it was created in; the tasks run on the main thread, in the host's.
        let bind = || {
            setns(File::open(Path::new("/run/netns").join(namespace))?, CloneFlags::CLONE_NEWNET)?;
            let _runtime = runtime.enter();
            for address in &resolvers {
                listen_dns(*address, &resolvers)?;
            }
            for address in &options.tcp {
                // `localhost` has two addresses, and the service may listen on only one.
                let others = options.tcp.iter().filter(|other| other.port() == address.port() && *other != address);
                let targets: Vec<_> = std::iter::once(address).chain(others).copied().collect();
                skip_if_unbindable(*address, listen_tcp(*address, targets.into(), None))?;
            }
            anyhow::Ok(())
        };
        let result = std::thread::scope(|scope| scope.spawn(bind).join());
        result.map_err(|_| anyhow!("thread panicked")).flatten().with_context(|| format!("namespace {namespace}"))?;
    }
    runtime.block_on(async {
        if !resolvers.is_empty() {
            listen_dns((options.bridge_address, DNS_PORT).into(), &resolvers)?;
        }
        for address in &options.expose {
            let targets = [(Ipv4Addr::LOCALHOST, address.port()).into(), (Ipv6Addr::LOCALHOST, address.port()).into()];
            // A neighbor on the LAN can send packets to the bridge's address too.
            skip_if_unbindable(*address, listen_tcp(*address, targets.into(), Some(options.clients.clone())))?;
        }
        let health = TcpListener::bind((Ipv4Addr::LOCALHOST, options.health_port)).await.context("health port")?;
        loop {
            if health.accept().await.is_err() {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    })
}

/// Skips an address that is already in use (for example by a resolver bound to all interfaces), or an IPv6 address when
/// IPv6 is disabled.
fn skip_if_unbindable(address: SocketAddr, result: io::Result<()>) -> anyhow::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse || address.is_ipv6() => {
            eprintln!("not relaying {address}: {error}");
            Ok(())
        }
        result => result.with_context(|| format!("failed to listen on {address}")),
    }
}

fn listen_dns(address: SocketAddr, resolvers: &[SocketAddr]) -> anyhow::Result<()> {
    skip_if_unbindable(address, listen_udp(address, resolvers.into()))?;
    skip_if_unbindable(address, listen_tcp(address, resolvers.into(), None))
}

/// With `clients`, it closes the connections from other networks.
fn listen_tcp(address: SocketAddr, targets: Arc<[SocketAddr]>, clients: Option<Vec<Ranges>>) -> io::Result<()> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    let (listener, permits) = (TcpListener::from_std(listener)?, Arc::new(Semaphore::new(MAX_CONCURRENCY)));
    tasks::detach(async move {
        while let Ok(permit) = permits.clone().acquire_owned().await {
            let Ok((mut client, peer)) = listener.accept().await else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };
            if clients.as_ref().is_some_and(|clients| !clients.iter().any(|ranges| ranges.overlaps(peer.ip().into()))) {
                continue;
            }

            let targets = targets.clone();
            // On an error the connection closes, which the client reports.
            let relay = async move {
                let _permit = permit;
                let mut server = TcpStream::connect(&*targets).await?;
                client.set_nodelay(true)?;
                server.set_nodelay(true)?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            };
            tasks::detach(async { drop(relay.await) });
        }
    });
    Ok(())
}

fn listen_udp(address: SocketAddr, resolvers: Arc<[SocketAddr]>) -> io::Result<()> {
    let socket = std::net::UdpSocket::bind(address)?;
    socket.set_nonblocking(true)?;
    let (socket, permits) = (Arc::new(UdpSocket::from_std(socket)?), Arc::new(Semaphore::new(MAX_CONCURRENCY)));
    tasks::detach(async move {
        let mut buffer = vec![0; u16::MAX.into()];
        while let Ok(permit) = permits.clone().acquire_owned().await {
            let Ok((length, client)) = socket.recv_from(&mut buffer).await else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };
            let (query, socket, resolvers) = (buffer[..length].to_vec(), socket.clone(), resolvers.clone());
            tasks::detach(async move {
                let _permit = permit;
                for resolver in resolvers.iter() {
                    if let Ok(response) = exchange(&query, *resolver).await {
                        // DNS clients retry.
                        let _ignored = socket.send_to(&response, client).await;
                        return;
                    }
                }
            });
        }
    });
    Ok(())
}

async fn exchange(query: &[u8], resolver: SocketAddr) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind(if resolver.is_ipv4() { "127.0.0.1:0" } else { "[::1]:0" }).await?;
    socket.connect(resolver).await?;
    socket.send(query).await?;
    let mut response = vec![0; u16::MAX.into()];
    let length = tokio::time::timeout(DNS_TIMEOUT, socket.recv(&mut response)).await??;
    response.truncate(length);
    Ok(response)
}
