//! Registers this instance in an `EndpointSlice` of the Service kube-system/kube-dns.
//!
//! Each instance maintains its own slice and deletes it at shutdown. The others delete the slice of an instance whose
//! Lease ([`trireme_client::synced`]) has expired.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use tokio::time::Instant;
use trireme_client::{Api, Client, DeleteParams, ListParams, Object, PostParams, Preconditions, context, synced};
use trireme_service::health::Flag;

use crate::Error;
use crate::view::{ClusterState, SERVICE_NAME};

/// The Service's namespace.
pub(crate) const NAMESPACE: &str = "kube-system";
/// The Service's conventional name.
const NAME: &str = "kube-dns";
/// The role in an instance's Lease.
pub(crate) const ROLE: &str = "dns";
/// The label that marks a slice as managed by this server.
pub(crate) const MANAGED_BY: (&str, &str) = ("endpointslice.kubernetes.io/managed-by", "dns.trireme.dev");
/// The resync period.
const RESYNC_PERIOD: Duration = Duration::from_secs(10);
/// The retry delay until the first success. A cluster that is starting has no RBAC roles yet.
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(500);

/// An instance's serving address.
#[derive(Clone, Debug)]
pub(crate) struct Instance {
    /// Its name.
    pub(crate) host: String,
    /// Its address, as Pods reach it.
    pub(crate) address: IpAddr,
    /// Its port.
    pub(crate) port: u16,
    /// The Service's cluster IP.
    pub(crate) cluster_ip: IpAddr,
}

/// Maintains the Service and this instance's slice.
pub(crate) struct Registrar {
    instance: Instance,
    cluster: ClusterState,
    services: Api<Service>,
    slices: Api<EndpointSlice>,
    leases: Api<Lease>,
    tracker: LeaseTracker,
}

impl Registrar {
    /// Creates a registrar, without writing anything.
    #[must_use]
    pub(crate) fn new(client: &Client, instance: Instance, cluster: ClusterState) -> Self {
        Self {
            instance,
            cluster,
            services: client.namespaced(NAMESPACE),
            slices: client.namespaced(NAMESPACE),
            leases: client.namespaced(NAMESPACE),
            tracker: LeaseTracker::default(),
        }
    }

    /// Reconciles forever. `registered` passes after the first success.
    pub(crate) async fn run(&mut self, registered: &Flag) {
        let mut last_error = String::new();
        loop {
            match self.reconcile().await {
                Ok(()) => {
                    registered.pass();
                    last_error.clear();
                }
                // The earlier registration remains valid, unless Pods query another address.
                Err(error) if registered.get() && !matches!(error, Error::ClusterIpMismatch { .. }) => {
                    tracing::debug!(%error, "failed to reconcile the DNS endpoints")
                }
                Err(error) => {
                    let error = error.to_string();
                    if error != last_error {
                        tracing::warn!(error, "failed to register this instance as an endpoint");
                    }
                    registered.fail(error.clone());
                    last_error = error;
                }
            }
            tokio::time::sleep(if registered.get() { RESYNC_PERIOD } else { INITIAL_RETRY_DELAY }).await;
        }
    }

    /// Reconciles once.
    ///
    /// # Errors
    /// The API server rejected a request or is unavailable, or the Service's address is not the one that Pods query.
    pub(crate) async fn reconcile(&mut self) -> Result<(), Error> {
        context::untraced(async {
            let service = self.cluster.service(NAMESPACE, NAME);
            service.as_ref().map_or(Ok(()), |service| check_cluster_ip(service, self.instance.cluster_ip))?;
            match service {
                // Its selector determines its endpoints, which either include this instance or deliberately do not.
                Some(service) if has_selector(&service) => {
                    self.remove_slice().await?;
                    return self.remove_stale_slices().await;
                }
                Some(_) => {}
                None => ignore_already_exists(
                    self.services.create(&PostParams::default(), &desired_service(&self.instance)).await,
                )?,
            }
            self.ensure_slice().await?;
            self.remove_stale_slices().await
        })
        .await
    }

    async fn ensure_slice(&self) -> Result<(), Error> {
        let mut desired = desired_slice(&self.instance);
        let name = slice_name(&self.instance.host);
        match self.cluster.slice(NAMESPACE, &name) {
            None => ignore_already_exists(self.slices.create(&PostParams::default(), &desired).await),
            Some(existing) if is_up_to_date(&existing, &desired) => Ok(()),
            Some(existing) => {
                desired.metadata.resource_version.clone_from(&existing.metadata.resource_version);
                Ok(self.slices.update(&PostParams::default(), &desired).await.map(drop)?)
            }
        }
    }

    async fn remove_slice(&self) -> Result<(), Error> {
        let name = slice_name(&self.instance.host);
        if self.cluster.slice(NAMESPACE, &name).is_none() {
            return Ok(());
        }
        tracing::info!("the Service {NAME} has a selector; removing this instance's endpoint");
        ignore_not_found(self.slices.delete(&name, &DeleteParams::default()).await)
    }

    /// Removes the slices of instances whose Lease has expired.
    async fn remove_stale_slices(&mut self) -> Result<(), Error> {
        let list_params = ListParams::default().labels(format!("{}={ROLE}", synced::ROLE));
        let leases = self.leases.list(&list_params).await?.items;
        for (host, lease) in self.tracker.observe(&leases, Instant::now()) {
            if host == self.instance.host {
                continue;
            }
            tracing::info!(host, "removing the endpoint of an instance whose lease expired");
            ignore_not_found(self.slices.delete(&slice_name(&host), &DeleteParams::default()).await)?;
            // Delete the Lease last, so that the slice is found again after an interruption, and only if it has not
            // been renewed since.
            let preconditions = Preconditions {
                uid: lease.metadata.uid.clone(),
                resource_version: lease.metadata.resource_version.clone(),
            };
            let params = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
            ignore_not_found(self.leases.delete(&lease.key().name, &params).await)?;
        }
        Ok(())
    }

    /// Whether the Service has an endpoint other than the one in this instance's slice.
    pub(crate) fn has_other_endpoints(&self) -> bool {
        let own = self.cluster.slice(NAMESPACE, &slice_name(&self.instance.host));
        self.cluster.endpoints(NAMESPACE, NAME).len() > usize::from(own.is_some())
    }

    /// Removes this instance from the Service's endpoints.
    ///
    /// # Errors
    /// The API server rejected the request or is unavailable.
    pub(crate) async fn deregister(&self) -> Result<(), Error> {
        context::untraced(async {
            ignore_not_found(self.slices.delete(&slice_name(&self.instance.host), &DeleteParams::default()).await)?;
            let lease = format!("trireme-{ROLE}-{}", self.instance.host);
            ignore_not_found(self.leases.delete(&lease, &DeleteParams::default()).await)
        })
        .await
    }
}

fn ignore_already_exists<T>(result: Result<T, trireme_client::Error>) -> Result<(), Error> {
    match result {
        Err(error) if !error.is_already_exists() => Err(error.into()),
        _ => Ok(()),
    }
}

fn ignore_not_found<T>(result: Result<T, trireme_client::Error>) -> Result<(), Error> {
    match result {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    }
}

fn has_selector(service: &Service) -> bool {
    service.spec.iter().flat_map(|spec| spec.selector.iter()).any(|selector| !selector.is_empty())
}

pub(crate) fn slice_name(host: &str) -> String {
    format!("{NAME}-{host}")
}

fn labels(pairs: &[(&str, &str)]) -> Option<BTreeMap<String, String>> {
    Some(pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
}

/// Checks that the Service has the address that Pods query.
fn check_cluster_ip(service: &Service, expected: IpAddr) -> Result<(), Error> {
    let spec = service.spec.as_ref();
    let mut existing: Vec<&str> = spec
        .into_iter()
        .flat_map(|s| s.cluster_ips.iter().flatten().chain(&s.cluster_ip))
        .map(String::as_str)
        .collect();
    existing.dedup();
    if existing.iter().any(|address| address.parse::<IpAddr>() == Ok(expected)) {
        return Ok(());
    }
    Err(Error::ClusterIpMismatch { actual: existing.join(", "), wanted: expected })
}

/// The desired DNS Service.
fn desired_service(instance: &Instance) -> Service {
    let port = |name: &str, protocol: &str| ServicePort {
        name: Some(name.to_owned()),
        protocol: Some(protocol.to_owned()),
        port: 53,
        ..ServicePort::default()
    };
    Service {
        metadata: ObjectMeta {
            name: Some(NAME.to_owned()),
            namespace: Some(NAMESPACE.to_owned()),
            labels: labels(&[
                ("k8s-app", NAME),
                ("kubernetes.io/cluster-service", "true"),
                ("kubernetes.io/name", "KubeDNS"),
            ]),
            ..ObjectMeta::default()
        },
        spec: Some(ServiceSpec {
            cluster_ip: Some(instance.cluster_ip.to_string()),
            ports: Some(vec![port("dns", "UDP"), port("dns-tcp", "TCP")]),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

/// The slice of an instance.
fn desired_slice(instance: &Instance) -> EndpointSlice {
    let port = |name: &str, protocol: &str| EndpointPort {
        name: Some(name.to_owned()),
        protocol: Some(protocol.to_owned()),
        port: Some(i32::from(instance.port)),
        ..EndpointPort::default()
    };
    let conditions = EndpointConditions { ready: Some(true), serving: Some(true), terminating: Some(false) };
    EndpointSlice {
        metadata: ObjectMeta {
            name: Some(slice_name(&instance.host)),
            namespace: Some(NAMESPACE.to_owned()),
            labels: labels(&[(SERVICE_NAME, NAME), MANAGED_BY]),
            ..ObjectMeta::default()
        },
        address_type: if instance.address.is_ipv4() { "IPv4" } else { "IPv6" }.to_owned(),
        endpoints: Some(vec![Endpoint {
            addresses: vec![instance.address.to_string()],
            conditions: Some(conditions),
            ..Endpoint::default()
        }]),
        ports: Some(vec![port("dns", "UDP"), port("dns-tcp", "TCP")]),
    }
}

fn is_up_to_date(existing: &EndpointSlice, desired: &EndpointSlice) -> bool {
    existing.metadata.labels == desired.metadata.labels
        && existing.address_type == desired.address_type
        && existing.endpoints == desired.endpoints
        && existing.ports == desired.ports
}

/// Tracks which instances have stopped renewing their Leases, by this host's clock.
#[derive(Debug, Default)]
struct LeaseTracker(HashMap<String, Observation>);

#[derive(Debug)]
struct Observation {
    revision: i64,
    since: Instant,
    last_observed: Instant,
}

impl LeaseTracker {
    /// Records the Leases that were read, and returns the holders that have not renewed for a Lease's duration, with
    /// their Leases. Only time between consecutive successful reads counts, since renewals also fail during an outage.
    fn observe<'a>(&mut self, leases: &'a [Lease], now: Instant) -> Vec<(String, &'a Lease)> {
        let mut expired = Vec::new();
        let mut seen = HashMap::new();
        for lease in leases {
            let Some(host) = lease.spec.as_ref().and_then(|spec| spec.holder_identity.clone()) else { continue };
            let is_unchanged = |previous: &Observation| {
                previous.revision == lease.revision() && now - previous.last_observed <= 2 * RESYNC_PERIOD
            };
            let since =
                self.0.get(&host).filter(|previous| is_unchanged(previous)).map_or(now, |previous| previous.since);
            if now - since >= synced::DURATION {
                expired.push((host.clone(), lease));
            }
            seen.insert(host, Observation { revision: lease.revision(), since, last_observed: now });
        }
        self.0 = seen;
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(host: &str, revision: i64) -> Lease {
        let mut lease = Lease::default();
        lease.metadata.resource_version = Some(revision.to_string());
        lease.spec.get_or_insert_default().holder_identity = Some(host.to_owned());
        lease
    }

    /// Pods query the address that their kubelet is configured with, regardless of the Service's.
    #[test]
    fn a_service_with_another_cluster_ip_is_rejected() {
        let instance = |address: &str| Instance {
            host: "a".to_owned(),
            address: address.parse().unwrap(),
            port: 53,
            cluster_ip: address.parse().unwrap(),
        };
        let mut existing = desired_service(&instance("10.96.0.10"));
        check_cluster_ip(&existing, instance("10.96.0.10").cluster_ip).unwrap();
        let message = check_cluster_ip(&existing, instance("10.96.0.53").cluster_ip).unwrap_err().to_string();
        assert!(message.contains("10.96.0.10") && message.contains("10.96.0.53"), "{message}");
        existing.spec.as_mut().unwrap().cluster_ips = Some(vec!["10.96.0.10".to_owned(), "2001:db8:0::10".to_owned()]);
        check_cluster_ip(&existing, instance("2001:db8::10").cluster_ip).unwrap();
    }

    #[test]
    fn a_lease_that_is_not_renewed_expires() {
        let mut tracker = LeaseTracker::default();
        let start = Instant::now();
        let mut expired_after = None;
        for step in 0_u32..6 {
            let leases = [lease("a", i64::from(step)), lease("b", 1)];
            let expired = tracker.observe(&leases, start + step * RESYNC_PERIOD);
            if let Some((host, _)) = expired.first() {
                assert_eq!((host.as_str(), expired.len()), ("b", 1));
                expired_after.get_or_insert(step * RESYNC_PERIOD);
            }
        }
        assert_eq!(expired_after, Some(synced::DURATION));
    }

    /// No instance can renew while the API server is unavailable.
    #[test]
    fn time_without_reads_does_not_count() {
        let mut tracker = LeaseTracker::default();
        let start = Instant::now();
        assert!(tracker.observe(&[lease("b", 1)], start).is_empty());
        let after_outage = start + 60 * RESYNC_PERIOD;
        assert!(tracker.observe(&[lease("b", 1)], after_outage).is_empty());
        assert!(tracker.observe(&[lease("b", 1)], after_outage + RESYNC_PERIOD).is_empty());
    }
}
