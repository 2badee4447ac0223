//! The actor that holds this machine's share of the virtual addresses.
//!
//! An address is an ordinary one of the interface, so it stays while the agent restarts. The node's proxy sends a load
//! balancer's packets on to a Pod.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use k8s_openapi::api::{core::v1::Service, discovery::v1::EndpointSlice};
use trireme_client::Informer;
use trireme_cluster::failover::Failover;
use trireme_machine::host::virtual_addresses;
use trireme_service::{
    actor::{self, Address, Limits},
    tasks::{self, Tasks},
};

use super::{
    monitor::{Peer, Peers},
    ownership,
};

const INTERVAL: Duration = Duration::from_millis(500);
/// An announcement may be lost, or be overridden by a machine that returns from a partition.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3);

/// The virtual addresses in use, each with the nodes that can serve it if not all can.
type Wanted = BTreeMap<Ipv4Addr, BTreeSet<String>>;
type Informers = (Informer<Service>, Informer<EndpointSlice>);

/// After a panic it starts from the addresses of the interfaces.
pub(super) struct Announcer {
    settings: Failover,
    peers: Peers,
    informers: Option<Informers>,
    announced: Option<Instant>,
    last_error: String,
}

pub(super) fn start(settings: Failover, peers: Peers, tasks: &Tasks) -> Address<Announcer> {
    // A host without a node has no load balancers, and no credentials for reading them.
    let informers = settings.pool.and_then(|_| super::client(&settings).ok()).map(|client| {
        let tasks = trireme_client::Tasks::from(tasks.clone());
        (Informer::builder(&client).start(&tasks), Informer::builder(&client).start(&tasks))
    });
    let create = move || Announcer {
        settings: settings.clone(),
        peers: peers.clone(),
        informers: informers.clone(),
        announced: None,
        last_error: String::new(),
    };
    actor::spawn("announcer", create, Limits::default())
}

impl Announcer {
    /// Syncs the addresses, and again after the interval.
    fn sync(&mut self, context: &mut Context<Self>) {
        let synced = self.informers.as_ref().filter(|(services, slices)| services.has_synced() && slices.has_synced());
        let (settings, wanted) = (self.settings.clone(), synced.map(load_balancers));
        let has_changed = self.peers.has_changed().unwrap_or_default();
        let peers = self.peers.borrow_and_update().clone();
        let repeats = has_changed || self.announced.is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL);
        self.announced = if repeats { Some(Instant::now()) } else { self.announced };
        let work = tasks::blocking(move || apply(&settings, wanted, &peers, repeats)).into_actor(self);
        context.spawn(work.map(|result, this, context| {
            let error =
                result.map_err(Into::into).flatten().err().map(|error| format!("{error:#}")).unwrap_or_default();
            if !error.is_empty() && error != this.last_error {
                tracing::warn!("failed to update the virtual addresses: {error}");
            }
            this.last_error = error;
            context.run_later(INTERVAL, Self::sync);
        }));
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

/// Adds and removes addresses. While the load balancers are unknown, those that it holds count as wanted.
fn apply(settings: &Failover, load_balancers: Option<Wanted>, peers: &[Peer], repeats: bool) -> anyhow::Result<()> {
    let assignments = virtual_addresses::list()?;
    let held = Vec::from_iter(virtual_addresses::held(&assignments, settings));
    let mut wanted =
        load_balancers.unwrap_or_else(|| held.iter().map(|held| (held.address, BTreeSet::new())).collect());
    wanted.retain(|address, _| settings.is_virtual(*address));
    wanted.extend(settings.api_address.map(|address| (address, BTreeSet::new())));
    let is_registered =
        peers.iter().any(|peer| peer.machine.as_ref().map(|(_, address)| *address) == settings.own_address);

    let mut result = held
        .iter()
        .filter(|held| !wanted.contains_key(&held.address))
        .try_for_each(|held| virtual_addresses::remove(held));
    for (address, preferred) in wanted {
        // Another machine may be in that subnet.
        let Some(link) = assignments.iter().find(|assignment| assignment.is_on_link(address)) else { continue };
        let is_held = held.iter().any(|held| held.address == address);
        let owner = ownership::owner(address, &preferred, peers, |machine| link.is_on_link(machine));
        let should_hold = match (settings.own_address, owner) {
            (None, _) => true,
            (Some(own), Some(owner)) if is_registered => own == owner,
            (Some(_), _) => is_held,
        };
        if should_hold != is_held {
            tracing::info!(%address, ?owner, "{} virtual address", if should_hold { "taking" } else { "releasing" });
        }
        let assignment = link.with_virtual(address);
        result = result.and(match (should_hold, is_held) {
            (true, false) => {
                virtual_addresses::add(&assignment).and_then(|()| virtual_addresses::announce(&assignment))
            }
            (true, true) if repeats => virtual_addresses::announce(&assignment),
            (false, true) => virtual_addresses::remove(&assignment),
            _ => Ok(()),
        });
    }
    result
}

impl Actor for Announcer {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.sync(context);
    }
}
