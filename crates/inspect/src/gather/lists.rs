//! The lists that the rules for a kind always need.
//!
//! A list is read up to a page limit. A truncated one shows what exists, but not what is missing.

use futures::{StreamExt as _, stream};
use serde_json::Value;
use trireme_diagnosis::{Call, Facts, Object, Outcome, Purpose, is_custom_group};

use crate::access::{Api, Resource, Resources, escape};

/// The limits on objects per page, and on pages per list for one object and for a scan.
const PAGE_SIZE: usize = 500;
pub(super) const PAGES: usize = 4;
pub(super) const SCAN_PAGES: usize = 400;
/// The limit of the lists that are read at once.
const CONCURRENCY: usize = 20;
/// The limit of the custom kinds that are listed.
const MAX_CUSTOM_KINDS: usize = 200;
/// The maximum number of TLS Secrets to read for an Ingress.
const MAX_TLS_SECRETS: usize = 10;
/// Stands for all kinds that have rules. A custom resource may own any of them.
const ANY: &str = "*";
/// The kinds that are, select or configure Pods, which may use any others in their namespace.
const KINDS_WITH_NEIGHBORS: [&str; 11] = [
    "CronJob",
    "DaemonSet",
    "Deployment",
    "HorizontalPodAutoscaler",
    "Ingress",
    "Job",
    "Pod",
    "ReplicaSet",
    "ReplicationController",
    "Service",
    "StatefulSet",
];

/// A list of objects related to the subject.
pub(super) struct RelatedList {
    kind: String,
    path: String,
    /// Whether it holds all relevant objects of its kind.
    is_complete: bool,
}

impl RelatedList {
    fn complete(kind: &str, path: String) -> Self {
        Self { kind: kind.to_owned(), path, is_complete: true }
    }

    fn partial(kind: &str, path: String) -> Self {
        Self { is_complete: false, ..Self::complete(kind, path) }
    }
}

/// The kind under which the rules know a resource. A custom one has its group, since its name may be that of another.
pub(super) fn kind_of(resource: &Resource) -> String {
    if resource.is_ambiguous { format!("{}.{}", resource.kind, resource.group) } else { resource.kind.clone() }
}

pub(super) fn with_kind(mut object: Value, resource: &Resource) -> Object {
    if let Some(fields) = object.as_object_mut() {
        fields.insert("kind".to_owned(), kind_of(resource).into());
    }
    Object(object)
}

/// The path of a group's resources in a namespace, or in all if that is empty.
pub(super) fn scope(group: &str, namespace: &str) -> String {
    if namespace.is_empty() { format!("/{group}") } else { format!("/{group}/namespaces/{}", escape(namespace)) }
}

pub(super) fn for_object(resources: &Resources, resource: &Resource, facts: &Facts) -> Vec<RelatedList> {
    let (namespace, name) = (&facts.about.namespace, &facts.about.name);
    if is_custom_group(&resource.group) {
        return for_scan(resources, namespace);
    }
    let kind = if KINDS_WITH_NEIGHBORS.contains(&resource.kind.as_str()) { ANY } else { &resource.kind };
    let mut lists = related_lists(kind, namespace, name);
    // The Events of the whole namespace may be too many to read.
    if resource.kind == "Pod" {
        let path =
            format!("{}/events?fieldSelector=involvedObject.name%3D{}", scope("api/v1", namespace), escape(name));
        lists.push(RelatedList::partial("Event", path));
    }
    if resource.kind == "Ingress" {
        lists.extend(facts.subject().into_iter().flat_map(|ingress| tls_secrets(ingress, namespace)));
    }
    lists
}

pub(super) fn for_scan(resources: &Resources, namespace: &str) -> Vec<RelatedList> {
    let custom = resources.listable().filter(|r| is_custom_group(&r.group) && (r.namespaced || namespace.is_empty()));
    let custom = custom.take(MAX_CUSTOM_KINDS).map(|r| RelatedList::partial(&kind_of(r), r.path(namespace, "")));
    related_lists(ANY, namespace, "").into_iter().chain(custom).collect()
}

pub(super) async fn add_all(api: &Api, facts: &mut Facts, lists: &[RelatedList], pages: usize) {
    let reads = stream::iter(lists).map(|list| read(api, &list.path, pages));
    let results: Vec<_> = reads.buffered(CONCURRENCY).collect().await;
    // A kind that takes several requests is complete only if all of them succeed.
    let failed = lists.iter().zip(&results).filter(|(_, (_, end))| !matches!(end, ListEnd::Complete));
    let incomplete = Vec::from_iter(failed.map(|(list, _)| &list.kind));
    for (list, (mut objects, end)) in lists.iter().zip(results) {
        for fields in objects.iter_mut().filter_map(|object| object.0.as_object_mut()) {
            fields.insert("kind".to_owned(), list.kind.clone().into());
        }
        match end {
            ListEnd::Complete if list.is_complete && !incomplete.contains(&&list.kind) => {
                facts.add(&list.kind, objects)
            }
            ListEnd::Complete | ListEnd::Truncated => facts.add_some(&list.kind, objects),
            ListEnd::Failed(outcome) => {
                facts.calls.push(Call { request: format!("GET {}", list.path), purpose: Purpose::Related, outcome });
            }
        }
    }
}

/// How reading a list ended.
pub(super) enum ListEnd {
    Complete,
    Truncated,
    Failed(Outcome),
}

pub(super) async fn read(api: &Api, path: &str, pages: usize) -> (Vec<Object>, ListEnd) {
    let mut objects = Vec::new();
    let mut token = String::new();
    let separator = if path.contains('?') { '&' } else { '?' };
    for _ in 0..pages {
        let continuation = if token.is_empty() { String::new() } else { format!("&continue={token}") };
        let response = match api.get(&format!("{path}{separator}limit={PAGE_SIZE}{continuation}")).await {
            Ok(response) => response,
            Err(outcome) => return (objects, ListEnd::Failed(outcome)),
        };
        token = response.body["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
        objects.extend(items(response.body));
        if token.is_empty() {
            return (objects, ListEnd::Complete);
        }
    }
    (objects, ListEnd::Truncated)
}

pub(super) fn items(mut list: Value) -> Vec<Object> {
    match list["items"].take() {
        Value::Array(items) => items.into_iter().map(Object).collect(),
        _ => Vec::new(),
    }
}

/// One request per Secret that an Ingress references, so that no other Secret is read.
fn tls_secrets(ingress: &Object, namespace: &str) -> Vec<RelatedList> {
    let entries = ingress.0["spec"]["tls"].as_array().map(Vec::as_slice).unwrap_or_default();
    let secret = |name: &str| RelatedList {
        kind: "Secret".to_owned(),
        path: format!(
            "/api/v1/namespaces/{}/secrets?fieldSelector=metadata.name%3D{}",
            escape(namespace),
            escape(name)
        ),
        is_complete: entries.len() <= MAX_TLS_SECRETS,
    };
    entries.iter().take(MAX_TLS_SECRETS).filter_map(|tls| tls["secretName"].as_str()).map(secret).collect()
}

/// The lists that are relevant to an object of this kind.
fn related_lists(kind: &str, namespace: &str, name: &str) -> Vec<RelatedList> {
    let namespaced =
        |kind, group: &str, plural: &str| RelatedList::complete(kind, format!("{}/{plural}", scope(group, namespace)));
    let (namespace, name) = (escape(namespace), escape(name));
    let cluster = |kind, path: &str| RelatedList::complete(kind, path.to_owned());
    let kube_system = |kind, query: &str| RelatedList::partial(kind, format!("/api/v1/namespaces/kube-system/{query}"));
    let leases = |namespace: &str| {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases");
        RelatedList::complete("Lease", path)
    };
    let pods = || namespaced("Pod", "api/v1", "pods");
    let events = || namespaced("Event", "api/v1", "events");
    let storage = || {
        vec![
            namespaced("PersistentVolumeClaim", "api/v1", "persistentvolumeclaims"),
            cluster("PersistentVolume", "/api/v1/persistentvolumes"),
            cluster("StorageClass", "/apis/storage.k8s.io/v1/storageclasses"),
        ]
    };
    let workloads = [
        namespaced("Deployment", "apis/apps/v1", "deployments"),
        namespaced("ReplicaSet", "apis/apps/v1", "replicasets"),
        namespaced("StatefulSet", "apis/apps/v1", "statefulsets"),
        namespaced("DaemonSet", "apis/apps/v1", "daemonsets"),
        namespaced("Job", "apis/batch/v1", "jobs"),
        namespaced("CronJob", "apis/batch/v1", "cronjobs"),
        namespaced("ReplicationController", "api/v1", "replicationcontrollers"),
    ];
    let nodes = || vec![cluster("Node", "/api/v1/nodes"), leases("kube-node-lease")];
    let mut lists = vec![leases("kube-system")];
    match kind {
        "Node" => {
            lists.push(leases("kube-node-lease"));
            // The Pods that a drain would evict, and what may block it.
            let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{name}");
            lists.push(RelatedList::partial("Pod", path));
            lists.push(cluster("PodDisruptionBudget", "/apis/policy/v1/poddisruptionbudgets"));
        }
        "PersistentVolume" => lists.push(cluster("Node", "/api/v1/nodes")),
        "PersistentVolumeClaim" | "PodDisruptionBudget" => {
            lists.extend([events(), pods()]);
            lists.extend(nodes());
            lists.extend(storage());
        }
        ANY => {
            lists.extend([events(), pods(), namespaced("Service", "api/v1", "services")]);
            lists.push(namespaced("EndpointSlice", "apis/discovery.k8s.io/v1", "endpointslices"));
            lists.extend(workloads);
            lists.extend(nodes());
            lists.extend(storage());
            lists.push(namespaced("NetworkPolicy", "apis/networking.k8s.io/v1", "networkpolicies"));
            lists.push(namespaced("Ingress", "apis/networking.k8s.io/v1", "ingresses"));
            lists.push(cluster("IngressClass", "/apis/networking.k8s.io/v1/ingressclasses"));
            lists.push(namespaced("HorizontalPodAutoscaler", "apis/autoscaling/v2", "horizontalpodautoscalers"));
            lists.push(cluster("APIService", "/apis/apiregistration.k8s.io/v1/apiservices"));
            let path = format!("/api/v1/namespaces?fieldSelector=metadata.name%3D{namespace}");
            lists.push(RelatedList::partial("Namespace", path));
            lists.push(kube_system("Service", "services?fieldSelector=metadata.name%3Dkube-dns"));
            lists.push(kube_system("Pod", "pods?labelSelector=k8s-app%3Dkube-dns"));
        }
        _ if !namespace.is_empty() => lists.push(events()),
        _ => {}
    }
    lists
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_few_and_never_repeated() {
        for kind in [ANY, "Node", "PersistentVolumeClaim", "Widget"] {
            let mut paths: Vec<String> =
                related_lists(kind, "default", "x").into_iter().map(|list| list.path).collect();
            let count = paths.len();
            paths.sort();
            paths.dedup();
            assert_eq!(paths.len(), count, "{kind}");
            assert!(count <= 25, "{kind}: {count}");
        }
    }
}
