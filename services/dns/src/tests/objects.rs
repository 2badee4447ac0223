//! The test fixtures: the examples of Kubernetes' DNS specification, and other cases that it describes.

use crate::view::ClusterState;
use crate::zone::{Options, PodNames, Zone};
use hickory_proto::rr::Name;
use k8s_openapi::api::core::v1::{Namespace, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use serde::Deserialize;

#[derive(Deserialize)]
struct Objects {
    namespaces: Vec<Namespace>,
    services: Vec<Service>,
    slices: Vec<EndpointSlice>,
    pods: Vec<Pod>,
}

pub(crate) fn zone(pod_names: PodNames) -> Zone {
    let objects: Objects = serde_saphyr::from_str(include_str!("objects.yaml")).unwrap();
    let cluster = ClusterState::of(objects.services, objects.slices, objects.namespaces, objects.pods);
    let domain = Name::from_ascii("cluster.local.").unwrap();
    Zone::new(Options { domain, ttl: 5, server: "10.3.0.10".parse().unwrap(), pod_names }, cluster).unwrap()
}
