//! Forwards a joined node's connections to a healthy API server. TLS passes through unchanged.

use std::{
    hash::{BuildHasher as _, RandomState},
    net::Ipv4Addr,
    time::Duration,
};

use anyhow::Context as _;
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};
use trireme_cluster::failover::Balancer;
use trireme_service::tasks::{self, OnPanic, Tasks};

use super::monitor::{Health, Peer, Peers};

/// The connection timeout while another server is left to try, and for the last.
const CONNECT_TIMEOUTS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];
/// The pause after a failure to accept, such as for lack of file descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// Listens on the balancer's ports.
pub(super) async fn start(settings: &Balancer, peers: &Peers, tasks: &Tasks) -> anyhow::Result<()> {
    // Spreads the nodes over the servers.
    let order = RandomState::new();
    for (protocol, port) in settings.ports.into_iter().enumerate() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
        let listener = listener.with_context(|| format!("failed to listen on port {port} for the API servers"))?;
        tasks.spawn_until_shutdown("balancer", OnPanic::Log, accept(listener, protocol, peers.clone(), order.clone()));
    }
    Ok(())
}

async fn accept(listener: TcpListener, protocol: usize, peers: Peers, order: RandomState) {
    loop {
        match listener.accept().await {
            Ok((client, _)) => drop(tasks::detach(forward(client, protocol, peers.clone(), order.clone()))),
            Err(_) => tokio::time::sleep(ACCEPT_DELAY).await,
        }
    }
}

/// Closes the connection when its server fails, because a lost machine closes nothing.
async fn forward(mut client: TcpStream, protocol: usize, mut peers: Peers, order: RandomState) {
    let Ok(mut candidates) = peers.wait_for(|peers| !peers.is_empty()).await.map(|peers| peers.clone()) else { return };
    candidates.sort_by_key(|peer| (rank(peer), order.hash_one(&peer.endpoints[0])));
    while let Some(peer) = candidates.pop() {
        let Some(endpoint) = &peer.endpoints[protocol] else { continue };
        let limit = CONNECT_TIMEOUTS[usize::from(candidates.is_empty())];
        let Ok(Ok(mut server)) = timeout(limit, TcpStream::connect(endpoint)).await else { continue };
        let _only_slower = client.set_nodelay(true).and(server.set_nodelay(true));
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
            _ = peers.wait_for(|peers| should_leave(&peer, peers)) => {
                metrics::counter!("trireme_agent_failovers_total").increment(1);
            }
        }
        return;
    }
}

/// An unregistered server may have left the cluster.
fn rank(peer: &Peer) -> (Health, bool) {
    (peer.health, peer.machine.is_some())
}

/// Whether a server is worse than one that is ready.
fn should_leave(connected: &Peer, peers: &[Peer]) -> bool {
    let current = peers.iter().find(|peer| peer.endpoints[0] == connected.endpoints[0]);
    current.is_none_or(|current| current.health != Health::Unknown)
        && peers.iter().any(|other| other.health == Health::Ready && Some(rank(other)) > current.map(rank))
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        sync::watch,
    };

    use super::*;

    fn peer(endpoint: &str, health: Health) -> Peer {
        Peer {
            machine: Some((String::new(), Ipv4Addr::LOCALHOST)),
            endpoints: [Some(endpoint.to_owned()), None],
            health,
        }
    }

    #[test]
    fn a_connection_is_closed_only_for_a_better_server() {
        let leaves = |own, other| should_leave(&peer("a", Health::Ready), &[peer("a", own), peer("b", other)]);
        assert!(leaves(Health::Down, Health::Ready) && leaves(Health::Unready, Health::Ready));
        assert!(!leaves(Health::Ready, Health::Ready) && !leaves(Health::Unknown, Health::Ready));
        assert!(!leaves(Health::Unready, Health::Unready), "without a quorum, cached reads still work");
        assert!(should_leave(&peer("removed", Health::Ready), &[peer("b", Health::Ready)]));
    }

    #[tokio::test]
    async fn connections_follow_the_healthy_server() {
        let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (a, b, front) = (bind().await, bind().await, bind().await);
        let [a_address, b_address, address] =
            [&a, &b, &front].map(|listener| listener.local_addr().unwrap().to_string());
        let view = |a, b| vec![peer(&a_address, a), peer(&b_address, b)];
        let (health, peers) = watch::channel(view(Health::Ready, Health::Down));
        tokio::spawn(accept(front, 0, peers, RandomState::new()));
        let connect = async |server: &TcpListener| {
            let mut client = TcpStream::connect(&address).await.unwrap();
            let (mut accepted, _) = server.accept().await.unwrap();
            accepted.write_u8(7).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), 7);
            (client, accepted)
        };
        let test = async {
            let (mut client, _silent) = connect(&a).await;
            health.send_replace(view(Health::Down, Health::Ready));
            client.read_u8().await.unwrap_err();
            connect(&b).await;
        };
        timeout(Duration::from_secs(60), test).await.unwrap();
    }
}
