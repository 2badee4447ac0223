//! The actor that holds this machine's share of the virtual addresses.
//!
//! An address is an ordinary one of the interface, so it stays while the agent restarts. The node's proxy sends a load
//! balancer's packets on to a Pod.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use k8s_openapi::api::{core::v1::Service, discovery::v1::EndpointSlice};
use tokio::sync::watch;
use trireme_client::Informer;
use trireme_cluster::failover::Failover;
use trireme_machine::host::arp::Mac;
use trireme_service::{
    actor::{self, Address, Limits},
    tasks::{self, Tasks},
};

use super::{
    gate::Gate,
    monitor::Peers,
    round::{ForeignHolders, Round, Wanted},
};
use crate::peers::View;

const INTERVAL: Duration = Duration::from_millis(500);
/// An announcement may be lost, or be overridden by a machine that returns from a partition.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3);

type Informers = (Informer<Service>, Informer<EndpointSlice>);

/// After a panic it starts from the addresses of the interfaces.
pub(super) struct Announcer {
    settings: Failover,
    peers: Peers,
    view: watch::Receiver<View>,
    informers: Option<Informers>,
    foreign_holders: ForeignHolders,
    conflicts: watch::Sender<Vec<String>>,
    gate: Gate,
    announced: Option<Instant>,
    last_error: String,
}

pub(super) fn start(
    settings: Failover,
    peers: Peers,
    view: watch::Receiver<View>,
    conflicts: watch::Sender<Vec<String>>,
    gate: Gate,
    tasks: &Tasks,
) -> Address<Announcer> {
    // A host without a node has no load balancers, and no credentials for reading them.
    let informers = settings.pool.and_then(|_| super::client(&settings).ok()).map(|client| {
        let tasks = trireme_client::Tasks::from(tasks.clone());
        (Informer::builder(&client).start(&tasks), Informer::builder(&client).start(&tasks))
    });
    let create = move || Announcer {
        settings: settings.clone(),
        peers: peers.clone(),
        informers: informers.clone(),
        view: view.clone(),
        foreign_holders: ForeignHolders::new(),
        conflicts: conflicts.clone(),
        gate: gate.clone(),
        announced: None,
        last_error: String::new(),
    };
    actor::spawn("announcer", create, Limits::default())
}

impl Announcer {
    /// Syncs the addresses, and again after the interval or as soon as a machine's health changes.
    fn sync(&mut self, context: &mut Context<Self>) {
        let synced = self.informers.as_ref().filter(|(services, slices)| services.has_synced() && slices.has_synced());
        let (settings, wanted) = (self.settings.clone(), synced.map(load_balancers));
        let has_changed = self.peers.has_changed().unwrap_or_default();
        let peers = self.peers.borrow_and_update().clone();
        let repeats = has_changed || self.announced.is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL);
        self.announced = if repeats { Some(Instant::now()) } else { self.announced };
        let view = self.view.borrow().clone();
        let mut foreign_holders = self.foreign_holders.clone();
        let gate = self.gate.clone();
        let work = tasks::blocking(move || {
            let round = Round { settings: &settings, peers: &peers, view: &view, repeats };
            (gate.run(|| round.apply(wanted, &mut foreign_holders)).unwrap_or(Ok(())), foreign_holders)
        });
        context.spawn(work.into_actor(self).map(|outcome, this, context| {
            let result = outcome.map_err(anyhow::Error::from).and_then(|(result, foreign_holders)| {
                this.report(foreign_holders);
                result
            });
            let error = result.err().map(|error| format!("{error:#}")).unwrap_or_default();
            if !error.is_empty() && error != this.last_error {
                tracing::warn!("failed to update the virtual addresses: {error}");
            }
            this.last_error = error;
            let mut peers = this.peers.clone();
            let is_due = async move {
                tokio::select! {
                    Ok(()) = peers.changed() => {}
                    () = tokio::time::sleep(INTERVAL) => {}
                }
            };
            context.spawn(is_due.into_actor(this).map(|(), this, context| this.sync(context)));
        }));
    }

    fn report(&mut self, foreign_holders: ForeignHolders) {
        if foreign_holders == self.foreign_holders {
            return;
        }
        let describe = |(address, mac): (&Ipv4Addr, &Mac)| {
            format!(
                "the virtual address {address} is in use by a machine outside the control plane, with the MAC address \
                 {mac}; stop that machine, or choose another address"
            )
        };
        let conflicts = Vec::from_iter(foreign_holders.iter().map(describe));
        conflicts.iter().for_each(|conflict| tracing::warn!("{conflict}"));
        self.conflicts.send_replace(conflicts);
        self.foreign_holders = foreign_holders;
    }
}

fn load_balancers((services, slices): &Informers) -> Wanted {
    let mut wanted = Wanted::new();
    for service in services.store().list() {
        let ingress =
            service.status.iter().flat_map(|status| &status.load_balancer).flat_map(|lb| lb.ingress.iter().flatten());
        for address in ingress.filter_map(|ingress| ingress.ip.as_ref()?.parse().ok()) {
            let nodes = wanted.entry(address).or_default();
            if service.spec.as_ref().is_some_and(|spec| spec.external_traffic_policy.as_deref() == Some("Local")) {
                let in_namespace =
                    slices.store().in_namespace(service.metadata.namespace.as_deref().unwrap_or_default());
                let own = in_namespace.iter().filter(|slice| service_name(slice) == service.metadata.name.as_ref());
                let endpoints = own.flat_map(|slice| slice.endpoints.iter().flatten());
                let ready =
                    endpoints.filter(|endpoint| endpoint.conditions.as_ref().and_then(|c| c.ready) != Some(false));
                nodes.extend(ready.filter_map(|endpoint| endpoint.node_name.clone()));
            }
        }
    }
    wanted
}

fn service_name(slice: &EndpointSlice) -> Option<&String> {
    slice.metadata.labels.as_ref()?.get("kubernetes.io/service-name")
}

impl Actor for Announcer {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.sync(context);
    }
}
