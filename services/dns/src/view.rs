//! Indexed lookups of the objects that records are computed from.

use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use imbl::OrdMap;
use k8s_openapi::api::core::v1::{Namespace, Pod, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
#[cfg(test)]
use trireme_client::informer::IndexFn;
use trireme_client::{Client, Informer, Store, Tasks, synced};

/// Label of an EndpointSlice that names its Service.
pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The index of slices by `namespace/name` of their Service.
const SERVICE_INDEX: &str = "service";
/// The index of Services, slices and Pods by address.
const ADDRESS_INDEX: &str = "address";

/// The ready endpoints of each Service that has any, by `namespace/name`.
pub(crate) type EndpointTable = OrdMap<String, Arc<[Target]>>;
/// The latest [`EndpointTable`].
pub(crate) type PublishedEndpoints = Arc<ArcSwap<EndpointTable>>;

/// The cluster's objects. Reads never block, and keep working while the API server is unavailable.
#[derive(Clone, Debug)]
pub(crate) struct ClusterState {
    services: Store<Service>,
    slices: Store<EndpointSlice>,
    namespaces: Store<Namespace>,
    /// Present only if Pods are watched.
    pods: Option<Store<Pod>>,
    /// Without a table, each lookup merges the Service's slices.
    endpoints: Option<PublishedEndpoints>,
}

/// What a Service's names resolve to: its cluster IP, or one address of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// The endpoint's label under the Service's name; `None` for the Service itself.
    pub(crate) label: Option<String>,
    /// Its address.
    pub(crate) address: IpAddr,
    /// Its ports.
    pub(crate) ports: Arc<[Port]>,
}

/// A port of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Port {
    /// The port's name; empty if it has none.
    pub(crate) name: String,
    /// `tcp`, `udp` or `sctp`.
    pub(crate) protocol: String,
    /// The port number.
    pub(crate) number: u16,
}

impl Port {
    fn new(name: Option<&String>, protocol: Option<&String>, number: i32) -> Option<Self> {
        Some(Self {
            name: name.cloned().unwrap_or_default(),
            protocol: protocol.map_or("tcp".to_owned(), |protocol| protocol.to_ascii_lowercase()),
            number: u16::try_from(number).ok()?,
        })
    }
}

/// The informers that maintain a [`ClusterState`].
#[derive(Clone, Debug)]
pub(crate) struct Informers {
    /// All Services.
    pub(crate) services: Informer<Service>,
    /// All EndpointSlices.
    pub(crate) slices: Informer<EndpointSlice>,
    /// All Namespaces.
    pub(crate) namespaces: Informer<Namespace>,
    /// All Pods, if they are watched.
    pub(crate) pods: Option<Informer<Pod>>,
}

impl Informers {
    /// Starts the informers.
    #[must_use]
    pub(crate) fn start(client: &Client, with_pods: bool, tasks: &Tasks) -> Self {
        let pods = || {
            let strip = |pod: &mut Pod| (pod.spec, pod.metadata.annotations) = (None, None);
            Informer::builder(client).transform(strip).index(ADDRESS_INDEX, pod_addresses).start(tasks)
        };
        Self {
            services: Informer::builder(client).index(ADDRESS_INDEX, cluster_addresses).start(tasks),
            slices: Informer::builder(client)
                .index(SERVICE_INDEX, service_of)
                .index(ADDRESS_INDEX, endpoint_addresses)
                .start(tasks),
            namespaces: Informer::builder(client).metadata_only().start(tasks),
            pods: with_pods.then(pods),
        }
    }

    /// A view of their stores.
    #[must_use]
    pub(crate) fn state(&self) -> ClusterState {
        ClusterState {
            services: self.services.store(),
            slices: self.slices.store(),
            namespaces: self.namespaces.store(),
            pods: self.pods.as_ref().map(Informer::store),
            endpoints: None,
        }
    }

    /// Waits until every informer has completed its initial list.
    pub(crate) async fn synced(&self) {
        tokio::join!(self.services.synced(), self.slices.synced(), self.namespaces.synced());
        if let Some(pods) = &self.pods {
            pods.synced().await;
        }
    }

    /// Waits until everything written before this call is in the stores, and returns that synced revision.
    pub(crate) async fn sync_to_latest(&self, client: &Client) -> i64 {
        let pods = async {
            match &self.pods {
                Some(pods) => synced::synced_revision(client, pods).await,
                None => i64::MAX,
            }
        };
        let (services, slices, namespaces, pods) = tokio::join!(
            synced::synced_revision(client, &self.services),
            synced::synced_revision(client, &self.slices),
            synced::synced_revision(client, &self.namespaces),
            pods
        );
        services.min(slices).min(namespaces).min(pods)
    }
}

impl ClusterState {
    /// A static state with these objects, for tests.
    #[cfg(test)]
    pub(crate) fn of(
        services: Vec<Service>,
        slices: Vec<EndpointSlice>,
        namespaces: Vec<Namespace>,
        pods: Vec<Pod>,
    ) -> Self {
        Self {
            services: Store::of(vec![(ADDRESS_INDEX, index(cluster_addresses))], services),
            slices: Store::of(
                vec![(SERVICE_INDEX, index(service_of)), (ADDRESS_INDEX, index(endpoint_addresses))],
                slices,
            ),
            namespaces: Store::of(Vec::new(), namespaces),
            pods: Some(Store::of(vec![(ADDRESS_INDEX, index(pod_addresses))], pods)),
            endpoints: None,
        }
    }

    /// Reads endpoints from this table.
    pub(crate) fn with_endpoints(self, endpoints: PublishedEndpoints) -> Self {
        Self { endpoints: Some(endpoints), ..self }
    }

    /// Whether there is a namespace of this name.
    #[must_use]
    pub(crate) fn has_namespace(&self, name: &str) -> bool {
        self.namespaces.find("", name).is_some()
    }

    /// Whether a Pod of the namespace has the address.
    #[must_use]
    pub(crate) fn has_pod(&self, namespace: &str, address: IpAddr) -> bool {
        let pods =
            self.pods.as_ref().map(|pods| pods.by_index(ADDRESS_INDEX, &address.to_string())).unwrap_or_default();
        pods.iter().any(|pod| pod.metadata.namespace.as_deref() == Some(namespace))
    }

    /// A Service.
    #[must_use]
    pub(crate) fn service(&self, namespace: &str, name: &str) -> Option<Arc<Service>> {
        self.services.find(namespace, name)
    }

    /// A slice.
    #[must_use]
    pub(crate) fn slice(&self, namespace: &str, name: &str) -> Option<Arc<EndpointSlice>> {
        self.slices.find(namespace, name)
    }

    /// The ready endpoints of a Service, one target per address.
    pub(crate) fn endpoints(&self, namespace: &str, service: &str) -> Arc<[Target]> {
        let service = format!("{namespace}/{service}");
        match &self.endpoints {
            Some(table) => table.load().get(&service).cloned().unwrap_or_default(),
            None => merge_endpoints(&self.slices, &service),
        }
    }

    /// The Service with this cluster IP: its namespace and name.
    #[must_use]
    pub(crate) fn service_at(&self, address: IpAddr) -> Option<(String, String)> {
        let service = self.services.by_index(ADDRESS_INDEX, &address.to_string()).into_iter().next()?;
        Some((service.metadata.namespace.clone()?, service.metadata.name.clone()?))
    }

    /// The ready endpoints with this address: namespace, Service and label of each, those with a hostname first.
    #[must_use]
    pub(crate) fn endpoints_at(&self, address: IpAddr) -> Vec<(String, String, String)> {
        let mut found = Vec::new();
        for slice in self.slices.by_index(ADDRESS_INDEX, &address.to_string()) {
            let (Some(namespace), Some(service)) = (&slice.metadata.namespace, service_name(&slice)) else { continue };
            for (endpoint, _) in ready_endpoints(&slice).filter(|(_, candidate)| *candidate == address) {
                found.push((namespace.clone(), service.to_owned(), label(endpoint, address)));
            }
        }
        let default_label = address_label(address);
        found.sort_by(|a, b| (a.2 == default_label, a).cmp(&(b.2 == default_label, b)));
        found.dedup();
        found
    }
}

/// The ready endpoints in all slices of a Service, which is named `namespace/name`.
pub(crate) fn merge_endpoints(slices: &Store<EndpointSlice>, service: &str) -> Arc<[Target]> {
    let mut targets: Vec<Target> = Vec::new();
    for slice in slices.by_index(SERVICE_INDEX, service) {
        let ports = slice.ports.iter().flatten();
        let ports: Arc<[Port]> =
            ports.filter_map(|port| Port::new(port.name.as_ref(), port.protocol.as_ref(), port.port?)).collect();
        for (endpoint, address) in ready_endpoints(&slice) {
            targets.push(Target { label: Some(label(endpoint, address)), address, ports: ports.clone() });
        }
    }
    targets.into()
}

/// A Service's cluster IPs; a headless Service has none.
#[must_use]
pub(crate) fn cluster_ips(service: &Service) -> Vec<IpAddr> {
    let Some(spec) = &service.spec else { return Vec::new() };
    // An API server from before dual stack sets only the single address.
    let cluster_ips = spec.cluster_ips.as_ref().filter(|cluster_ips| !cluster_ips.is_empty());
    let ips = cluster_ips
        .map_or_else(|| spec.cluster_ip.iter().collect::<Vec<_>>(), |cluster_ips| cluster_ips.iter().collect());
    ips.into_iter().filter_map(|ip| ip.parse().ok()).collect()
}

/// The cluster IPs of a Service with its ports.
#[must_use]
pub(crate) fn cluster_targets(service: &Service) -> Vec<Target> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let ports: Arc<[Port]> =
        ports.filter_map(|port| Port::new(port.name.as_ref(), port.protocol.as_ref(), port.port)).collect();
    cluster_ips(service).into_iter().map(|address| Target { label: None, address, ports: ports.clone() }).collect()
}

/// The ready endpoints, each with all its addresses. If a Service publishes not-ready addresses, its slices mark them
/// as ready.
fn ready_endpoints(slice: &EndpointSlice) -> impl Iterator<Item = (&Endpoint, IpAddr)> {
    let is_ready = |endpoint: &&Endpoint| endpoint.conditions.as_ref().and_then(|c| c.ready).unwrap_or(true);
    slice
        .endpoints
        .iter()
        .flatten()
        .filter(is_ready)
        .flat_map(|endpoint| endpoint.addresses.iter().filter_map(move |ip| Some((endpoint, ip.parse().ok()?))))
}

/// The name of an endpoint below its Service's: its hostname, else its address as a label.
fn label(endpoint: &Endpoint, address: IpAddr) -> String {
    match endpoint.hostname.as_deref() {
        Some(hostname) if !hostname.is_empty() => hostname.to_ascii_lowercase(),
        _ => address_label(address),
    }
}

/// Formats an address as a DNS label, such as `10-244-0-7`. A label must not end with a dash, so `0` is appended if
/// needed.
fn address_label(address: IpAddr) -> String {
    let mut label = address.to_string().replace(['.', ':'], "-");
    if label.ends_with('-') {
        label.push('0');
    }
    label
}

/// Parses an address from a label.
#[must_use]
pub(crate) fn parse_address_label(label: &str) -> Option<IpAddr> {
    let v4 = label.replace('-', ".").parse().map(IpAddr::V4).ok();
    v4.or_else(|| label.replace('-', ":").parse().map(IpAddr::V6).ok())
}

// --- indexes

#[cfg(test)]
fn index<K>(values: fn(&K) -> Vec<String>) -> IndexFn<K>
where
    K: 'static,
{
    Arc::new(values)
}

fn cluster_addresses(service: &Service) -> Vec<String> {
    cluster_ips(service).iter().map(ToString::to_string).collect()
}

fn endpoint_addresses(slice: &EndpointSlice) -> Vec<String> {
    let mut addresses: Vec<String> = ready_endpoints(slice).map(|(_, address)| address.to_string()).collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

fn service_name(slice: &EndpointSlice) -> Option<&str> {
    slice.metadata.labels.as_ref()?.get(SERVICE_NAME).map(String::as_str)
}

/// The `namespace/name` of a slice's Service, if it has one.
pub(crate) fn service_of(slice: &EndpointSlice) -> Vec<String> {
    let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
    service_name(slice).map(|service| format!("{namespace}/{service}")).into_iter().collect()
}

fn pod_addresses(pod: &Pod) -> Vec<String> {
    let status = pod.status.iter();
    let pod_ips = status.flat_map(|status| status.pod_ips.iter().flatten());
    pod_ips.filter_map(|ip| ip.ip.parse::<IpAddr>().ok()).map(|ip| ip.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_labels_round_trip() {
        for (address, text) in
            [("10.244.0.7", "10-244-0-7"), ("5678:abcd::2", "5678-abcd--2"), ("fd00::", "fd00--0"), ("::1", "--1")]
        {
            let address: IpAddr = address.parse().unwrap();
            assert_eq!(address_label(address), text);
            assert_eq!(parse_address_label(text), Some(address), "{text}");
        }
        for text in ["web", "1-2-3", "1-2-3-4-5", "1-2-3-256", ""] {
            assert_eq!(parse_address_label(text), None, "{text}");
        }
    }
}
