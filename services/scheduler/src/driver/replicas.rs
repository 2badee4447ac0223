//! A Pod's sibling replicas: the Pods that its Services and its controller select.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use trireme_client::ObjectKey;
use trireme_machinery::labels::Selector;

use super::informers::Informers;
use crate::model::{PodInfo, selector};

/// The name of the index that [`selector_index`] computes.
pub(super) const BY_SELECTOR: &str = "selector";

/// Indexes a Service by the first label of its selector, which all its Pods have.
pub(super) fn selector_index(service: &Service) -> Vec<String> {
    let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
    selector_of(service).take(1).map(|label| index_value(namespace, label)).collect()
}

fn index_value(namespace: &str, (key, value): (&String, &String)) -> String {
    format!("{namespace}/{key}={value}")
}

fn selector_of(service: &Service) -> impl Iterator<Item = (&String, &String)> {
    service.spec.iter().flat_map(|spec| spec.selector.iter().flatten())
}

/// The selector of a Pod's sibling replicas; empty if it has none.
pub(super) fn selector_for(pod: &PodInfo, informers: &Informers) -> Selector {
    let mut labels: BTreeMap<String, String> = BTreeMap::new();
    let services = informers.services.store();
    for service in
        pod.labels().iter().flat_map(|label| services.by_index(BY_SELECTOR, &index_value(pod.namespace(), label)))
    {
        if selector_of(&service).all(|(key, value)| pod.labels().get(key) == Some(value)) {
            labels.extend(selector_of(&service).map(|(key, value)| (key.clone(), value.clone())));
        }
    }
    let references = pod.pod.metadata.owner_references.as_ref();
    let controller = references.into_iter().flatten().find(|owner| owner.controller == Some(true));
    match controller {
        Some(owner) => with_controller(pod, owner, labels, informers),
        None => Selector::from_map(&labels),
    }
}

fn with_controller(
    pod: &PodInfo,
    owner: &OwnerReference,
    mut labels: BTreeMap<String, String>,
    informers: &Informers,
) -> Selector {
    let key = ObjectKey::new(pod.namespace(), &owner.name);
    let controller_selector = match (owner.api_version.as_str(), owner.kind.as_str()) {
        ("v1", "ReplicationController") => {
            let controller = informers.replication_controllers.store().get(&key);
            labels.extend(controller.and_then(|c| c.spec.as_ref()?.selector.clone()).unwrap_or_default());
            None
        }
        ("apps/v1", "ReplicaSet") => {
            let set = informers.replica_sets.store().get(&key);
            set.map(|set| selector(Some(&set.spec.selector)))
        }
        ("apps/v1", "StatefulSet") => {
            let set = informers.stateful_sets.store().get(&key);
            set.map(|set| selector(Some(&set.spec.selector)))
        }
        _ => None,
    };
    let services = Selector::from_map(&labels);
    match controller_selector {
        Some(controller_selector) => services.and(controller_selector.requirements().to_vec()),
        None => services,
    }
}
