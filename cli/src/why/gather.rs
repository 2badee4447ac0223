//! Reads an object, and then all related objects concurrently.
//!
//! A list is read up to a page limit. A truncated one shows what exists, but not what is missing.

use futures::future::join_all;
use http::{HeaderMap, header};
use jiff::{Timestamp, fmt::rfc2822};
use trireme_diagnosis::{Call, Facts, Object, Outcome, Purpose, Subject, is_store_check};

use crate::access::{Api, Resource, escape};

/// The limits on objects per page and pages per list.
const PAGE_SIZE: usize = 500;
const MAX_PAGES: usize = 4;
/// The maximum number of TLS Secrets to read for an Ingress.
const MAX_TLS_SECRETS: usize = 10;

/// A list of objects related to the subject.
struct RelatedList {
    kind: &'static str,
    path: String,
    /// Whether it holds all relevant objects of its kind.
    is_complete: bool,
}

/// Gathers the facts about an object.
pub(super) async fn facts(api: &Api, resource: &Resource, namespace: &str, name: &str) -> Facts {
    let subject = Subject { kind: resource.kind.clone(), namespace: namespace.to_owned(), name: name.to_owned() };
    let mut facts = Facts::new(Timestamp::now(), subject);
    facts.expired = api.expired_credential.clone();
    let path = resource.path(namespace, name);
    let uncached = format!("{path}?timeout=4s");
    let (result, failing) = tokio::join!(api.get(&uncached), failing_checks(api));
    facts.failing = failing;
    // If the store is unavailable, the API server still has its cache.
    let is_down =
        matches!(&result, Err(Outcome::Silence(_))) || matches!(&result, Err(Outcome::Refused(s)) if s.code >= 500);
    let result = match result {
        Err(first_error) if is_down => api.get(&format!("{path}?resourceVersion=0")).await.map_err(|_| first_error),
        result => result,
    };
    match result {
        Ok(response) => {
            // Heartbeats are stamped by the cluster's clocks, not the caller's.
            facts.now = server_time(&response.headers).unwrap_or(facts.now);
            facts.add_some(&resource.kind, [Object(response.body)]);
        }
        Err(outcome) => {
            let request = format!("GET {path}");
            facts.calls.push(Call { request, purpose: Purpose::Subject, outcome });
            find_in_other_namespaces(api, resource, name, &mut facts).await;
            return facts;
        }
    }
    // Without its store, an API server responds slowly and with stale data.
    if is_down || facts.failing.iter().any(|check| is_store_check(check)) {
        return facts;
    }
    let mut lists = related_lists(&resource.kind, namespace, name);
    if resource.kind == "Ingress" {
        lists.extend(facts.subject().into_iter().flat_map(|ingress| tls_secrets(ingress, namespace)));
    }
    let results = join_all(lists.iter().map(|list| list_all(api, &list.path))).await;
    // A kind that takes several requests is complete only if all of them succeed.
    let incomplete: Vec<&str> = lists
        .iter()
        .zip(&results)
        .filter(|(_, (_, end))| !matches!(end, ListEnd::Complete))
        .map(|(list, _)| list.kind)
        .collect();
    for (list, (objects, end)) in lists.iter().zip(results) {
        match end {
            ListEnd::Complete if list.is_complete && !incomplete.contains(&list.kind) => facts.add(list.kind, objects),
            ListEnd::Complete | ListEnd::Truncated => facts.add_some(list.kind, objects),
            ListEnd::Failed(outcome) => {
                let request = format!("GET {}", list.path);
                facts.calls.push(Call { request, purpose: Purpose::Surroundings, outcome });
            }
        }
    }
    if trireme_diagnosis::needs_other_pods(&facts) {
        // Without permission for this, the diagnosis only lacks the other Pod's name.
        (facts.other_pods, _) = list_all(api, "/api/v1/pods").await;
    }
    facts
}

/// When the API server sent a response, by its own clock.
fn server_time(headers: &HeaderMap) -> Option<Timestamp> {
    rfc2822::DateTimeParser::new().parse_timestamp(headers.get(header::DATE)?).ok()
}

/// Looks for an object of that name in another namespace.
async fn find_in_other_namespaces(api: &Api, resource: &Resource, name: &str, facts: &mut Facts) {
    if !resource.namespaced {
        return;
    }
    let path = format!("{}?fieldSelector=metadata.name%3D{}&limit=10", resource.path("", ""), escape(name));
    if let Ok(response) = api.get(&path).await {
        facts.add_some(&resource.kind, items(&response.body));
    }
}

/// The health checks that the API server reports as failing.
pub(super) async fn failing_checks(api: &Api) -> Vec<String> {
    api.get_text("/readyz?verbose").await.map(|body| parse_failing_checks(&body)).unwrap_or_default()
}

/// Extracts the check names from lines like `[-]etcd failed: reason withheld`.
fn parse_failing_checks(body: &str) -> Vec<String> {
    let failed = body.lines().filter_map(|line| line.strip_prefix("[-]")?.split_whitespace().next());
    failed.map(str::to_owned).collect()
}

/// How reading a list ended.
enum ListEnd {
    Complete,
    Truncated,
    Failed(Outcome),
}

async fn list_all(api: &Api, path: &str) -> (Vec<Object>, ListEnd) {
    let mut objects = Vec::new();
    let mut token = String::new();
    let separator = if path.contains('?') { '&' } else { '?' };
    for _ in 0..MAX_PAGES {
        let continuation = if token.is_empty() { String::new() } else { format!("&continue={token}") };
        let response = match api.get(&format!("{path}{separator}limit={PAGE_SIZE}{continuation}")).await {
            Ok(response) => response,
            Err(outcome) => return (objects, ListEnd::Failed(outcome)),
        };
        objects.extend(items(&response.body));
        token = response.body["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
        if token.is_empty() {
            return (objects, ListEnd::Complete);
        }
    }
    (objects, ListEnd::Truncated)
}

fn items(list: &serde_json::Value) -> Vec<Object> {
    list["items"].as_array().into_iter().flatten().cloned().map(Object).collect()
}

/// One request per Secret that an Ingress references, so that no other Secret is read.
fn tls_secrets(ingress: &Object, namespace: &str) -> Vec<RelatedList> {
    let entries = ingress.0["spec"]["tls"].as_array().map(Vec::as_slice).unwrap_or_default();
    let secret = |name: &str| RelatedList {
        kind: "Secret",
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
    let (namespace, name) = (escape(namespace), escape(name));
    let namespaced = |kind, group: &str, plural: &str| RelatedList {
        kind,
        path: format!("/{group}/namespaces/{namespace}/{plural}"),
        is_complete: true,
    };
    let cluster = |kind, path: &str| RelatedList { kind, path: path.to_owned(), is_complete: true };
    let kube_system = |kind, query: &str| RelatedList {
        kind,
        path: format!("/api/v1/namespaces/kube-system/{query}"),
        is_complete: false,
    };
    let leases = |namespace: &str| {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases");
        RelatedList { kind: "Lease", path, is_complete: true }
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
    let workloads = || {
        vec![
            namespaced("Deployment", "apis/apps/v1", "deployments"),
            namespaced("ReplicaSet", "apis/apps/v1", "replicasets"),
            namespaced("StatefulSet", "apis/apps/v1", "statefulsets"),
            namespaced("DaemonSet", "apis/apps/v1", "daemonsets"),
            namespaced("Job", "apis/batch/v1", "jobs"),
        ]
    };
    let nodes = || vec![cluster("Node", "/api/v1/nodes"), leases("kube-node-lease")];
    let mut lists = vec![leases("kube-system")];
    match kind {
        "Node" => {
            lists.push(leases("kube-node-lease"));
            // The Pods that a drain would evict, and what may block it.
            let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{name}");
            lists.push(RelatedList { kind: "Pod", path, is_complete: false });
            lists.push(cluster("PodDisruptionBudget", "/apis/policy/v1/poddisruptionbudgets"));
        }
        "Pod" => {
            let mut events = events();
            events.path = format!("{}?fieldSelector=involvedObject.name%3D{name}", events.path);
            lists.push(events);
            lists.extend(nodes());
            lists.extend(storage());
        }
        "PersistentVolume" => lists.push(cluster("Node", "/api/v1/nodes")),
        "PersistentVolumeClaim" | "PodDisruptionBudget" => {
            lists.extend([events(), pods()]);
            lists.extend(nodes());
            lists.extend(storage());
        }
        "Service" => {
            lists.extend([events(), pods(), namespaced("EndpointSlice", "apis/discovery.k8s.io/v1", "endpointslices")]);
            lists.extend(workloads());
            lists.extend(nodes());
            lists.extend(storage());
            lists.push(namespaced("NetworkPolicy", "apis/networking.k8s.io/v1", "networkpolicies"));
            let path = format!("/api/v1/namespaces?fieldSelector=metadata.name%3D{namespace}");
            lists.push(RelatedList { kind: "Namespace", path, is_complete: false });
            lists.push(kube_system("Service", "services?fieldSelector=metadata.name%3Dkube-dns"));
            lists.push(kube_system("Pod", "pods?labelSelector=k8s-app%3Dkube-dns"));
        }
        "Ingress" => {
            lists.extend([events(), pods(), namespaced("Service", "api/v1", "services")]);
            lists.push(namespaced("EndpointSlice", "apis/discovery.k8s.io/v1", "endpointslices"));
            lists.push(cluster("IngressClass", "/apis/networking.k8s.io/v1/ingressclasses"));
            lists.extend(workloads());
            lists.extend(nodes());
            lists.extend(storage());
        }
        "Deployment"
        | "ReplicaSet"
        | "StatefulSet"
        | "DaemonSet"
        | "ReplicationController"
        | "Job"
        | "CronJob"
        | "HorizontalPodAutoscaler" => {
            lists.extend([events(), pods()]);
            lists.extend(workloads());
            lists.extend(nodes());
            lists.extend(storage());
        }
        _ if !namespace.is_empty() => lists.push(events()),
        _ => {}
    }
    if kind == "HorizontalPodAutoscaler" {
        lists.push(cluster("APIService", "/apis/apiregistration.k8s.io/v1/apiservices"));
    }
    lists
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_time_comes_from_the_date_header() {
        let mut headers = HeaderMap::new();
        assert_eq!(server_time(&headers), None);
        headers.insert(header::DATE, http::HeaderValue::from_static("Thu, 01 Jan 2026 01:00:00 GMT"));
        assert_eq!(server_time(&headers), Some("2026-01-01T01:00:00Z".parse().unwrap()));
    }

    #[test]
    fn parses_failing_check_names() {
        let body = "[+]ping ok\n[-]etcd failed: reason withheld\n[+]informer-sync ok\nreadyz check failed\n";
        assert_eq!(parse_failing_checks(body), ["etcd"]);
    }

    #[test]
    fn requests_are_few_and_never_repeated() {
        for kind in ["Pod", "Deployment", "Service", "Node", "PersistentVolumeClaim", "Job", "Ingress", "Widget"] {
            let mut paths: Vec<String> =
                related_lists(kind, "default", "x").into_iter().map(|list| list.path).collect();
            let count = paths.len();
            paths.sort();
            paths.dedup();
            assert_eq!(paths.len(), count, "{kind}");
            assert!(count <= 20, "{kind}: {count}");
        }
    }
}
