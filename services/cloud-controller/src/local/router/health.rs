//! Health checks of the nodes behind load balancers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::StreamExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(2);
const CONCURRENCY: usize = 128;
/// Changing a route moves established connections, so one failed check is not enough.
const UNHEALTHY_THRESHOLD: u8 = 2;

/// A node behind a load balancer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::local) struct Backend {
    pub(in crate::local) next_hop: IpAddr,
    /// Where it reports its health, which may be in another family.
    pub(in crate::local) check: SocketAddr,
}

/// The number of consecutive failures of each backend.
#[derive(Default)]
pub(super) struct Health(BTreeMap<Backend, u8>);

impl Health {
    /// A backend is unhealthy until it passes its first check.
    pub(super) fn record(&mut self, results: Vec<(Backend, bool)>) {
        for (backend, passed) in results {
            let failures = self.0.entry(backend).or_insert(UNHEALTHY_THRESHOLD);
            *failures = if passed { 0 } else { failures.saturating_add(1) };
        }
    }

    pub(super) fn contains(&self, backend: &Backend) -> bool {
        self.0.contains_key(backend)
    }

    pub(super) fn retain(&mut self, backends: &BTreeSet<Backend>) {
        self.0.retain(|backend, _| backends.contains(backend));
    }

    /// The healthy nodes, or all if none is: their rules outlive a failed proxy, and may still reach terminating Pods.
    pub(super) fn select(&self, backends: &[Backend]) -> BTreeSet<IpAddr> {
        let is_healthy = |backend: &Backend| self.0.get(backend).is_some_and(|count| *count < UNHEALTHY_THRESHOLD);
        let fail_open = !backends.iter().any(is_healthy);
        backends.iter().filter(|backend| fail_open || is_healthy(backend)).map(|backend| backend.next_hop).collect()
    }
}

/// Whether each backend passed.
pub(super) async fn check_all(backends: BTreeSet<Backend>) -> Vec<(Backend, bool)> {
    let check = async |backend: Backend| {
        let result = tokio::time::timeout(TIMEOUT, responds_ok(backend.check)).await;
        (backend, matches!(result, Ok(Ok(true))))
    };
    futures::stream::iter(backends).map(check).buffer_unordered(CONCURRENCY).collect().await
}

async fn responds_ok(address: SocketAddr) -> io::Result<bool> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET /healthz HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    stream.take(4096).read_to_end(&mut response).await?;
    Ok(response.starts_with(b"HTTP/1.1 200"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_unhealthy_after_two_failures_and_healthy_after_one_success() {
        let [a, b] = [1, 2]
            .map(|last| IpAddr::from([10, 0, 0, last]))
            .map(|next_hop| Backend { next_hop, check: (next_hop, 10256).into() });
        let mut health = Health::default();
        let mut round = |results: [bool; 2]| {
            health.record(vec![(a, results[0]), (b, results[1])]);
            health.select(&[a, b]).iter().map(|address| if *address == a.next_hop { 1 } else { 2 }).collect::<Vec<_>>()
        };
        assert_eq!(round([true, false]), [1], "a new node must pass first");
        assert_eq!(round([true, true]), [1, 2]);
        assert_eq!(round([true, false]), [1, 2]);
        assert_eq!(round([false, false]), [1]);
        assert_eq!(round([false, false]), [1, 2], "without a healthy node, all are used");
        assert_eq!(round([false, true]), [2]);
    }
}
