//! Mirrors the manually managed Endpoints of a Service without a selector into EndpointSlices, which the proxy and DNS
//! read.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{EndpointAddress, Endpoints, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use trireme_client::{
    Action, Client, Controller, DeleteParams, Object, ObjectKey, PostParams, ReconcileError, Reconciler, Store,
};

use super::plan::{MANAGED_BY, SERVICE_NAME, TRIGGER_TIME};
use crate::cluster::{Cluster, SLICES_BY_SERVICE};
use crate::common::effects::ignore_not_found;
use crate::common::{names, owner};

const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
/// The API's limit for one slice.
const MAX_ENDPOINTS: usize = 1000;

struct Mirror {
    client: Client,
    services: Store<Service>,
    endpoints: Store<Endpoints>,
    slices: Store<EndpointSlice>,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (services, endpoints, slices) = (cluster.services(), cluster.endpoints(), cluster.slices());
    let key_if_selectorless = |service: &Service| is_selectorless(service).then(|| service.key());
    let service_store = services.store();
    let controller = cluster
        .controller("endpointslice-mirroring")
        .watch(&services, move |service| key_if_selectorless(service).into_iter().collect())
        .watch(&endpoints, move |endpoints| {
            service_store.get(&endpoints.key()).as_deref().and_then(key_if_selectorless).into_iter().collect()
        })
        .watch(&slices, |slice| source_of(slice).into_iter().collect());
    (
        controller,
        Arc::new(Mirror {
            client: cluster.client.clone(),
            services: services.store(),
            endpoints: endpoints.store(),
            slices: slices.store(),
        }),
    )
}

fn is_selectorless(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.selector.as_ref()).is_none_or(BTreeMap::is_empty)
}

/// The Endpoints that a slice mirrors.
fn source_of(slice: &EndpointSlice) -> Option<ObjectKey> {
    let labels = slice.metadata.labels.as_ref()?;
    let key = ObjectKey::new(slice.key().namespace, labels.get(SERVICE_NAME)?);
    (labels.get(MANAGED_BY)? == MANAGER).then_some(key)
}

#[async_trait::async_trait]
impl Reconciler for Mirror {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let source = self.services.get(key).filter(|service| is_selectorless(service)).and(self.endpoints.get(key));
        let mut unused = self.slices.by_index(SLICES_BY_SERVICE, &key.to_string());
        unused.retain(|slice| source_of(slice).is_some() && !slice.is_deleting());
        let api = self.client.namespaced::<EndpointSlice>(&key.namespace);
        for slice in source.as_deref().map(mirror_slices).unwrap_or_default() {
            let ports = |slice: &EndpointSlice| slice.ports.clone().unwrap_or_default();
            let same_ports =
                unused.iter().position(|old| old.address_type == slice.address_type && ports(old) == ports(&slice));
            let Some(old) = same_ports.map(|at| unused.remove(at)) else {
                api.create_with_retry(&slice).await?;
                continue;
            };
            let ObjectMeta { labels, annotations, owner_references, .. } = slice.metadata;
            let metadata = ObjectMeta { labels, annotations, owner_references, ..old.metadata.clone() };
            if metadata != old.metadata || slice.endpoints != old.endpoints {
                api.update(&PostParams::default(), &EndpointSlice { metadata, ..slice }).await?;
            }
        }
        for slice in unused {
            ignore_not_found(api.delete(&slice.key().name, &DeleteParams::uid(slice.uid())).await)?;
        }
        Ok(Action::Done)
    }
}

/// The slices for these Endpoints: one per set of ports and address family.
fn mirror_slices(source: &Endpoints) -> Vec<EndpointSlice> {
    let Some(metadata) = metadata(source) else { return Vec::new() };
    let mut groups = BTreeMap::<_, BTreeMap<IpAddr, Endpoint>>::new();
    for subset in source.subsets.iter().flatten() {
        let mut ports: Vec<_> = subset
            .ports
            .iter()
            .flatten()
            .map(|port| (&port.name, port.port, &port.protocol, &port.app_protocol))
            .collect();
        ports.sort();
        for (addresses, ready) in [(&subset.addresses, true), (&subset.not_ready_addresses, false)] {
            for (ip, endpoint) in addresses.iter().flatten().filter_map(|address| endpoint(address, ready)) {
                groups
                    .entry((ports.clone(), if ip.is_ipv4() { "IPv4" } else { "IPv6" }))
                    .or_default()
                    .insert(ip, endpoint);
            }
        }
    }
    let mut slices = Vec::new();
    for ((ports, family), endpoints) in groups {
        let ports = ports.into_iter().map(|(name, port, protocol, app_protocol)| EndpointPort {
            name: Some(name.clone().unwrap_or_default()),
            port: Some(port),
            protocol: protocol.clone(),
            app_protocol: app_protocol.clone(),
        });
        slices.extend(Vec::from_iter(endpoints.into_values()).chunks(MAX_ENDPOINTS).map(|endpoints| EndpointSlice {
            metadata: ObjectMeta { name: metadata.generate_name.as_deref().map(names::generate), ..metadata.clone() },
            address_type: family.to_owned(),
            endpoints: Some(endpoints.to_vec()),
            ports: Some(ports.clone().collect()),
        }));
    }
    slices
}

/// The slices' metadata, or `None` if the Endpoints are not to be mirrored.
fn metadata(source: &Endpoints) -> Option<ObjectMeta> {
    let (mut labels, mut annotations) =
        (source.metadata.labels.clone().unwrap_or_default(), source.metadata.annotations.clone().unwrap_or_default());
    let should_skip = source.is_deleting()
        || labels.get("endpointslice.kubernetes.io/skip-mirror").is_some_and(|skip| skip == "true")
        || annotations.contains_key("control-plane.alpha.kubernetes.io/leader");
    labels.extend([(SERVICE_NAME.to_owned(), source.key().name), (MANAGED_BY.to_owned(), MANAGER.to_owned())]);
    annotations.retain(|name, _| name != TRIGGER_TIME && name != "kubectl.kubernetes.io/last-applied-configuration");
    (!should_skip).then(|| ObjectMeta {
        generate_name: Some(names::prefix(&source.key().name)),
        labels: Some(labels),
        annotations: Some(annotations).filter(|entries| !entries.is_empty()),
        owner_references: Some(vec![owner::reference_to(source)]),
        ..ObjectMeta::default()
    })
}

fn endpoint(address: &EndpointAddress, ready: bool) -> Option<(IpAddr, Endpoint)> {
    let EndpointAddress { hostname, ip, node_name, target_ref } = address.clone();
    let ip = ip.parse::<IpAddr>().ok()?.to_canonical();
    let conditions = Some(EndpointConditions { ready: Some(ready), ..EndpointConditions::default() });
    Some((
        ip,
        Endpoint {
            addresses: vec![ip.to_string()],
            conditions,
            hostname,
            node_name,
            target_ref,
            ..Endpoint::default()
        },
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn addresses_are_grouped_by_ports_and_family() {
        let mut source = json!({"metadata": {"name": "db"}, "subsets": [
            {"ports": [{"port": 1}], "addresses": [{"ip": "192.0.2.1"}, {"ip": "2001:db8::1"}]},
            {"ports": [{"port": 1}], "notReadyAddresses": [{"ip": "192.0.2.2"}]},
            {"ports": [{"port": 2}], "addresses": [{"ip": "192.0.2.1"}]},
        ]});
        let summary = mirror_slices(&from_value(source.clone()).unwrap()).into_iter().map(|slice| {
            let ready: Vec<_> = slice.endpoints.unwrap().into_iter().map(|e| e.conditions.unwrap().ready).collect();
            json!([slice.ports.unwrap()[0].port, slice.address_type, ready])
        });
        assert_eq!(
            json!(summary.collect::<Vec<_>>()),
            json!([[1, "IPv4", [true, false]], [1, "IPv6", [true]], [2, "IPv4", [true]]])
        );
        source["metadata"]["labels"] = json!({"endpointslice.kubernetes.io/skip-mirror": "true"});
        assert_eq!(mirror_slices(&from_value(source).unwrap()), []);
    }
}
