//! Watches the objects that policies depend on, and stores only their parsed form.

use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde::Deserialize;
use serde_json::Value;
use trireme_client::{
    ApiResource, Cacheable, Change, Client, Informer, Store, Subscription, Tasks, Triggers, TypedResource,
    parse_revision,
};
use trireme_machinery::shard::Identity;
use trireme_machinery::tree;
use trireme_netpol::{Labels, Pod, Policy};

use super::plan::Snapshot;

/// Selects the DNS Service.
const DNS_SERVICE: &str = "metadata.namespace=kube-system,metadata.name=kube-dns";

pub(super) struct Cache {
    client: Client,
    tasks: Tasks,
    policies: Watch<Arc<Policy>>,
    /// Watched only while there are policies, because every agent receives every Pod of the cluster.
    peers: Option<Peers>,
}

struct Peers {
    pods: Watch<Option<Arc<Pod>>>,
    namespaces: Watch<Labels>,
    dns: Watch<Vec<IpAddr>>,
}

impl Cache {
    pub(super) fn start(client: &Client, tasks: &Tasks) -> Self {
        Self { client: client.clone(), tasks: tasks.clone(), policies: Watch::start(client, tasks, ""), peers: None }
    }

    /// The cluster as it is now. Waits for each kind's first list, since rules from a partial view would block known
    /// Pods.
    pub(super) async fn snapshot(&mut self) -> Snapshot {
        let policies: Vec<_> = self.policies.store().await.list().iter().map(|entry| entry.parsed.clone()).collect();
        if policies.is_empty() {
            self.peers = None;
            return Snapshot::default();
        }
        let (client, tasks) = (&self.client, &self.tasks);
        let peers = self.peers.get_or_insert_with(|| Peers {
            pods: Watch::start(client, tasks, ""),
            namespaces: Watch::start(client, tasks, ""),
            dns: Watch::start(client, tasks, DNS_SERVICE),
        });
        let (pods, namespaces, dns) = tokio::join!(peers.pods.store(), peers.namespaces.store(), peers.dns.store());
        Snapshot {
            policies,
            pods: by_address(pods.list()).collect(),
            namespaces: namespaces.list().iter().map(|entry| (entry.name.clone(), entry.parsed.clone())).collect(),
            dns_service_ips: dns.list().first().map(|entry| entry.parsed.clone()).unwrap_or_default(),
        }
    }

    /// Waits for a change and returns its cause. Cancel-safe.
    pub(super) async fn changed(&mut self) -> Triggers {
        let Some(peers) = &mut self.peers else { return self.policies.changed().await };
        tokio::select! {
            triggers = self.policies.changed() => triggers,
            triggers = peers.pods.changed() => triggers,
            triggers = peers.namespaces.changed() => triggers,
            triggers = peers.dns.changed() => triggers,
        }
    }

    /// Consumes the changes that have already arrived, and adds their causes to `triggers`.
    pub(super) fn drain(&mut self, triggers: &mut Triggers) {
        if let Some(peers) = &mut self.peers {
            peers.pods.drain(triggers);
            peers.namespaces.drain(triggers);
            peers.dns.drain(triggers);
        }
        self.policies.drain(triggers);
    }
}

/// The Pods with an address. A terminating Pod still reports the address that it has released, so among Pods with the
/// same one, the newest that is not terminating comes last and wins.
fn by_address(mut pods: Vec<Arc<Entry<Option<Arc<Pod>>>>>) -> impl Iterator<Item = (IpAddr, Arc<Pod>)> {
    pods.sort_by(|a, b| (!a.is_deleting, &a.created).cmp(&(!b.is_deleting, &b.created)));
    let pods = pods.into_iter().filter_map(|entry| entry.parsed.clone());
    pods.flat_map(|pod| pod.addresses.clone().into_iter().map(move |address| (address, pod.clone())))
}

struct Watch<T> {
    informer: Informer<Entry<T>>,
    events: Subscription<Entry<T>>,
}

impl<T: Parsed> Watch<T> {
    fn start(client: &Client, tasks: &Tasks, fields: &str) -> Self {
        let informer = Informer::dynamic(client, &ApiResource::of::<T::Kind>()).fields(fields).start(tasks);
        Self { events: informer.subscribe(), informer }
    }

    async fn store(&self) -> Store<Entry<T>> {
        self.informer.synced().await;
        self.informer.store()
    }

    /// Never returns once the informer has stopped, which it does only at shutdown.
    async fn changed(&mut self) -> Triggers {
        while let Some(event) = self.events.recv().await {
            if is_relevant(&event.change) {
                return Triggers::from(event.cause);
            }
        }
        std::future::pending().await
    }

    fn drain(&mut self, triggers: &mut Triggers) {
        while let Ok(event) = self.events.try_recv() {
            if is_relevant(&event.change) {
                triggers.merge(Triggers::from(event.cause));
            }
        }
    }
}

/// Most updates of a Pod change nothing that policies refer to.
fn is_relevant<T: Parsed>(change: &Change<Entry<T>>) -> bool {
    match change {
        Change::Updated { old, new } => old.parsed != new.parsed || old.is_deleting != new.is_deleting,
        Change::Added(_) | Change::Deleted(_) => true,
    }
}

/// The cached form of an object.
#[derive(Clone, Deserialize)]
#[serde(from = "Value", bound = "T: Parsed")]
struct Entry<T> {
    namespace: String,
    name: String,
    uid: String,
    revision: i64,
    /// RFC 3339 in UTC, which sorts as text.
    created: String,
    is_deleting: bool,
    parsed: T,
}

impl<T: Parsed> From<Value> for Entry<T> {
    fn from(object: Value) -> Self {
        let field = |name: &str| tree::text(&object, &["metadata", name]).to_owned();
        Self {
            namespace: field("namespace"),
            name: field("name"),
            uid: field("uid"),
            revision: parse_revision(object["metadata"]["resourceVersion"].as_str()),
            created: field("creationTimestamp"),
            is_deleting: !field("deletionTimestamp").is_empty(),
            parsed: T::parse(&object),
        }
    }
}

impl<T: Parsed> Cacheable for Entry<T> {
    fn identity(&self) -> Identity<'_> {
        Identity { namespace: &self.namespace, name: &self.name, uid: &self.uid }
    }

    fn revision(&self) -> i64 {
        self.revision
    }

    fn is_deleting(&self) -> bool {
        self.is_deleting
    }
}

/// The part of a kind's objects that the planner reads.
trait Parsed: Clone + PartialEq + Send + Sync + 'static {
    type Kind: TypedResource;

    fn parse(object: &Value) -> Self;
}

impl Parsed for Arc<Policy> {
    type Kind = NetworkPolicy;

    fn parse(policy: &Value) -> Self {
        Self::new(Policy::parse(policy))
    }
}

impl Parsed for Option<Arc<Pod>> {
    type Kind = core::Pod;

    fn parse(pod: &Value) -> Self {
        Pod::parse(pod).map(Arc::new)
    }
}

impl Parsed for Labels {
    type Kind = core::Namespace;

    fn parse(namespace: &Value) -> Self {
        trireme_netpol::labels(namespace)
    }
}

/// The cluster IPs of a Service that does not select Pods.
impl Parsed for Vec<IpAddr> {
    type Kind = core::Service;

    fn parse(service: &Value) -> Self {
        let selects_pods = tree::map(service, &["spec", "selector"]).is_some_and(|selector| !selector.is_empty());
        let addresses = tree::list(service, &["spec", "clusterIPs"]).iter().chain([&service["spec"]["clusterIP"]]);
        addresses.filter_map(|address| address.as_str()?.parse().ok()).filter(|_| !selects_pods).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    #[test]
    fn a_reused_address_belongs_to_the_newest_pod_that_is_not_terminating() {
        let pod = |name: &str, day: u8, deleted: Option<&str>| {
            let created = format!("2026-01-0{day}T00:00:00Z");
            let metadata = json!({"name": name, "creationTimestamp": created, "deletionTimestamp": deleted});
            Arc::new(Entry::from(json!({"metadata": metadata, "status": {"podIP": "10.244.0.2"}})))
        };
        let pods = vec![pod("new", 2, None), pod("old", 1, None), pod("terminating", 3, Some("2026-01-04T00:00:00Z"))];
        let owners: BTreeMap<_, _> = by_address(pods).collect();
        assert_eq!(owners.values().map(|pod| pod.name.as_str()).collect::<Vec<_>>(), ["new"]);
    }
}
