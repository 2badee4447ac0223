//! Takes an instance that has stopped responding out of the endpoints, long before its Lease expires.
//!
//! Only an instance that this one has reached before is removed, so a firewall between instances does no harm. One that
//! was removed by mistake registers again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use tokio::net::TcpStream;
use tokio::time::timeout;
use trireme_client::{Client, DeleteParams, Store, context};

use crate::register::{MANAGED_BY, NAMESPACE};

/// The interval and the timeout of probes.
const INTERVAL: Duration = Duration::from_secs(1);
const FAILURE_THRESHOLD: u32 = 3;

/// The consecutive failures of each instance that has responded, by the name of its slice.
#[derive(Default)]
struct Failures(BTreeMap<String, u32>);

impl Failures {
    /// Records a round of probes, and returns the instances to remove.
    fn record(&mut self, results: Vec<(String, bool)>) -> Vec<String> {
        let count = |(name, responded): (String, bool)| {
            let failures = if responded { 0 } else { self.0.get(&name)? + 1 };
            Some((name, failures))
        };
        self.0 = results.into_iter().filter_map(count).collect();
        self.0.iter().filter(|(_, failures)| **failures >= FAILURE_THRESHOLD).map(|(name, _)| name.clone()).collect()
    }
}

/// Probes every registered instance except the one with `own_slice`. Never returns.
pub(crate) async fn watch(client: Client, slices: Store<EndpointSlice>, own_slice: String) {
    let (api, mut failures) = (client.namespaced::<EndpointSlice>(NAMESPACE), Failures::default());
    loop {
        let peers =
            slices.in_namespace(NAMESPACE).into_iter().filter_map(|s| Some((s.metadata.name.clone()?, address(&s)?)));
        let probes =
            peers.filter(|(name, _)| *name != own_slice).map(|(name, address)| (name, tokio::spawn(responds(address))));
        let probes: Vec<_> = probes.collect();
        tokio::time::sleep(INTERVAL).await;
        let mut results = Vec::new();
        for (name, probe) in probes {
            results.push((name, probe.await.unwrap_or(true)));
        }
        for name in failures.record(results) {
            // An instance that is itself cut off cannot write, and must not do so later.
            let deleted = timeout(INTERVAL, context::untraced(api.delete(&name, &DeleteParams::default()))).await;
            if matches!(deleted, Ok(Ok(_))) {
                tracing::info!(slice = name, "removed the endpoint of an instance that stopped responding");
            }
        }
    }
}

async fn responds(address: SocketAddr) -> bool {
    matches!(timeout(INTERVAL, TcpStream::connect(address)).await, Ok(Ok(_)))
}

/// The address of the instance that registered this slice.
fn address(slice: &EndpointSlice) -> Option<SocketAddr> {
    slice.metadata.labels.as_ref()?.get(MANAGED_BY.0).filter(|manager| *manager == MANAGED_BY.1)?;
    let ip = slice.endpoints.as_ref()?.first()?.addresses.first()?.parse().ok()?;
    Some(SocketAddr::new(ip, slice.ports.as_ref()?.first()?.port?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_instance_that_has_responded_is_removed() {
        let mut failures = Failures::default();
        let removed = [true, false, false, true, false, false, false].map(|responds| {
            failures.record(vec![("lost".to_owned(), responds), ("filtered".to_owned(), false)]).join(",")
        });
        assert_eq!(removed, ["", "", "", "", "", "", "lost"]);
    }
}
