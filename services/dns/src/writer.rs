//! The supervised actor that maintains the zone's endpoint records.
//!
//! Other records are single lookups in an informer's store. Endpoints have to be merged from a Service's slices, which
//! is done here once per change and not for every query. Queries read an immutable [`EndpointTable`]. After a panic
//! they keep the last one until a new actor has rebuilt it from the store.

use std::collections::BTreeSet;

use actix::{Actor, Context, Handler, Message};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use tokio::sync::{mpsc, oneshot};
use trireme_client::{Change, Event, Informer, Store, Subscription, Tasks};
use trireme_service::actor::{self, ActorError, Address, Limits};

use crate::view::{self, EndpointTable, PublishedEndpoints};

/// A handle to the zone's writer.
#[derive(Clone)]
pub(crate) struct ZoneWriter {
    writer: Address<Writer>,
    slices: Informer<EndpointSlice>,
    flushes: mpsc::Sender<oneshot::Sender<()>>,
    published: PublishedEndpoints,
}

struct Writer {
    slices: Store<EndpointSlice>,
    table: EndpointTable,
    published: PublishedEndpoints,
}

/// Recomputes the endpoints of these Services, named `namespace/name`.
#[derive(Clone, Message)]
#[rtype(result = "()")]
struct Update(BTreeSet<String>);

/// Recomputes the endpoints of all Services.
#[derive(Clone, Message)]
#[rtype(result = "()")]
struct Rebuild;

// === impl ZoneWriter ===

impl ZoneWriter {
    /// Starts the actor, and the task that sends it the informer's changes.
    pub(crate) fn start(slices: &Informer<EndpointSlice>, tasks: &Tasks) -> Self {
        let (changes, published) = (slices.subscribe(), PublishedEndpoints::default());
        let (store, target) = (slices.store(), published.clone());
        let create =
            move || Writer { slices: store.clone(), table: EndpointTable::default(), published: target.clone() };
        let writer = actor::spawn("dns zone", create, Limits::default());
        let (flushes, requests) = mpsc::channel(1);
        tasks.spawn("zone changes", forward(changes, requests, writer.clone()));
        Self { writer, slices: slices.clone(), flushes, published }
    }

    /// The latest table.
    pub(crate) fn published(&self) -> PublishedEndpoints {
        self.published.clone()
    }

    /// Waits until the table includes the informer's first list.
    pub(crate) async fn synced(&self) {
        self.slices.synced().await;
        deliver(&self.writer, Rebuild).await;
    }

    /// Waits until the table includes every change that the informer has seen.
    pub(crate) async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        if self.flushes.send(done).await.is_err() || flushed.await.is_err() {
            // The server is shutting down, and must not report progress that it has not made.
            std::future::pending::<()>().await;
        }
    }
}

/// Sends the writer one message per batch of pending changes.
async fn forward(
    mut changes: Subscription<EndpointSlice>,
    mut flushes: mpsc::Receiver<oneshot::Sender<()>>,
    writer: Address<Writer>,
) {
    loop {
        let (first, flush) = tokio::select! {
            Some(event) = changes.recv() => (Some(event), None),
            Some(flush) = flushes.recv() => (None, Some(flush)),
            else => return,
        };
        let events = first.into_iter().chain(std::iter::from_fn(|| changes.try_recv().ok()));
        let services = events.flat_map(|event| affected_services(&event)).collect();
        deliver(&writer, Update(services)).await;
        if let Some(flush) = flush {
            // The requester may have stopped waiting.
            let _ = flush.send(());
        }
    }
}

/// Sends a message, and resends it if the writer panics before responding.
async fn deliver<M>(writer: &Address<Writer>, message: M)
where
    M: Message<Result = ()> + Clone + Send + 'static,
    Writer: Handler<M>,
{
    while writer.send(message.clone()).await == Err(ActorError::Restarted) {}
}

/// The Services whose endpoints an event changes: two, if a slice's label moved it.
fn affected_services(event: &Event<EndpointSlice>) -> Vec<String> {
    match &event.change {
        Change::Added(slice) | Change::Deleted(slice) => view::service_of(slice),
        Change::Updated { old, new } => [view::service_of(old), view::service_of(new)].concat(),
    }
}

// === impl Writer ===

impl Writer {
    fn update(&mut self, services: BTreeSet<String>) {
        for service in services {
            let targets = view::merge_endpoints(&self.slices, &service);
            if targets.is_empty() {
                self.table.remove(&service);
            } else {
                self.table.insert(service, targets);
            }
        }
        self.published.store(self.table.clone().into());
    }

    fn rebuild(&mut self) {
        self.table = EndpointTable::default();
        self.update(self.slices.list().iter().flat_map(|slice| view::service_of(slice)).collect());
    }
}

impl Actor for Writer {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Context<Self>) {
        self.rebuild();
    }
}

impl Handler<Update> for Writer {
    type Result = ();

    fn handle(&mut self, Update(services): Update, _: &mut Context<Self>) {
        self.update(services);
    }
}

impl Handler<Rebuild> for Writer {
    type Result = ();

    fn handle(&mut self, _: Rebuild, _: &mut Context<Self>) {
        self.rebuild();
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::{Name, RecordType};
    use serde_json::json;
    use tokio::time::timeout;
    use trireme_client::{Client, Config};
    use trireme_testkit::MockApi;
    use trireme_testkit::poll::TIMEOUT;

    use super::*;
    use crate::view::{Informers, SERVICE_NAME};
    use crate::zone::{Options, PodNames, Zone};

    /// Writes a slice of a headless Service, and returns its revision.
    fn put_slice(api: &MockApi, name: &str, service: &str, address: &str) -> i64 {
        let metadata = json!({"namespace": "default", "name": name, "labels": {SERVICE_NAME: service}});
        let slice = json!({"metadata": metadata, "addressType": "IPv4", "endpoints": [{"addresses": [address]}]});
        api.put("endpointslices", slice)["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
    }

    fn resolve(zone: &Zone, service: &str) -> Vec<String> {
        let name = Name::from_ascii(format!("{service}.default.svc.cluster.local.")).unwrap();
        zone.answer(&name, RecordType::A).unwrap().records.iter().map(|record| record.data.to_string()).collect()
    }

    #[tokio::test]
    async fn records_converge_after_a_panic() {
        let api = MockApi::start().await.unwrap();
        for name in ["db", "web"] {
            api.put(
                "services",
                json!({"metadata": {"namespace": "default", "name": name}, "spec": {"clusterIP": "None"}}),
            );
        }
        put_slice(&api, "a", "db", "10.0.0.1");
        put_slice(&api, "b", "web", "10.0.0.2");
        let client = Client::new(Config::from_kubeconfig(api.kubeconfig(), None).unwrap()).unwrap();
        let tasks = Tasks::new(trireme_service::CancellationToken::new());
        let informers = Informers::start(&client, false, &tasks);
        let writer = ZoneWriter::start(&informers.slices, &tasks);
        let domain = Name::from_ascii("cluster.local.").unwrap();
        let options = Options { domain, ttl: 5, server: [10, 96, 0, 10].into(), pod_names: PodNames::Disabled };
        let zone = Zone::new(options, informers.state().with_endpoints(writer.published())).unwrap();
        let caught_up = async |revision: i64| {
            trireme_testkit::poll::until_true("the informer", || informers.slices.revision() >= revision)
                .await
                .unwrap();
            timeout(TIMEOUT, writer.flush()).await.unwrap();
        };
        timeout(TIMEOUT, async { tokio::join!(informers.synced(), writer.synced()) }).await.unwrap();
        assert_eq!([resolve(&zone, "db"), resolve(&zone, "web")], [["10.0.0.1"], ["10.0.0.2"]]);

        let revision = put_slice(&api, "b", "web", "10.0.0.3");
        writer.writer.inject_panic().await;
        assert_eq!(resolve(&zone, "db"), ["10.0.0.1"], "queries are answered throughout");
        caught_up(revision).await;
        assert_eq!([resolve(&zone, "db"), resolve(&zone, "web")], [["10.0.0.1"], ["10.0.0.3"]]);

        // The new actor follows changes, here a slice that moves to another Service.
        caught_up(put_slice(&api, "b", "db", "10.0.0.3")).await;
        assert_eq!(resolve(&zone, "db"), ["10.0.0.1", "10.0.0.3"]);
        assert!(resolve(&zone, "web").is_empty());
    }
}
