//! Serves and advertises an instance's metrics while a Service selects its component.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use trireme_client::{Api, Client, DeleteParams, Informer, PostParams, Store, Tasks, context};
use trireme_service::access::Guard;
use trireme_service::endpoints::{self, EndpointResponse, Router};
use trireme_service::tasks::OnPanic;
use trireme_service::tls::{self, ClientAuth, Identity};
use trireme_service::{Context, ServingArgs, connect};

use crate::{Component, NAMESPACE, Target};

/// How often the Lease is read, to restore it if it was changed.
const RESYNC_PERIOD: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The timeout for deleting the Lease, which delays a shutdown.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(1);
/// The distance between the ports of instances that share an address. It skips the other components' ports.
const PORT_STEP: usize = 100;

/// Publishes one instance's metrics.
#[derive(Debug)]
pub struct Publisher {
    component: Component,
    location: Location,
    /// The plain HTTP listener of another process whose metrics are published.
    backend: Option<SocketAddr>,
}

#[derive(Debug)]
enum Location {
    Address(IpAddr),
    Node(Store<Node>, String),
}

impl Publisher {
    /// Publishes at an address of this host. An unspecified one stands for the source address of the default route.
    #[must_use]
    pub fn new(component: Component, address: IpAddr) -> Self {
        Self { component, location: Location::Address(address), backend: None }
    }

    /// Publishes at a Node's InternalIP. The target remains until the Node is deleted, so a stopped instance is
    /// reported as down.
    #[must_use]
    pub fn on_node(component: Component, nodes: Store<Node>, name: String) -> Self {
        Self { component, location: Location::Node(nodes, name), backend: None }
    }

    /// Publishes the metrics of the process that listens on `backend`, in place of this one's.
    #[must_use]
    pub fn forward_to(self, backend: SocketAddr) -> Self {
        Self { backend: Some(backend), ..self }
    }

    /// Runs in the background until shutdown.
    pub fn start(self, context: &Context, client: &Client) {
        let tasks = Tasks::from(context.tasks.clone());
        let services = Informer::<Service>::builder(client).namespace(NAMESPACE).start(&tasks);
        let run = self.run(context.clone(), client.clone(), services);
        context.tasks.spawn("metrics publisher", OnPanic::Log, context::untraced(run));
    }

    async fn run(self, context: Context, client: Client, services: Informer<Service>) {
        let component = self.component;
        let until_selected = async |expected: bool| {
            let mut changes = services.subscribe();
            while services.store().list().iter().any(|service| component.port_in(service).is_some()) != expected {
                if changes.recv().await.is_none() {
                    std::future::pending::<()>().await;
                }
            }
        };
        while context.shutdown.run_until_cancelled(until_selected(true)).await.is_some() {
            let stop = context.shutdown.run_until_cancelled(until_selected(false));
            if let Err(error) = self.publish(&context, &client, stop).await {
                tracing::warn!(component = component.name, "failed to publish metrics: {error:#}");
                context.shutdown.run_until_cancelled(sleep(RETRY_DELAY)).await;
            }
        }
    }

    /// Serves and advertises until `stop`, or until the Node is replaced or its address changes.
    async fn publish(&self, context: &Context, client: &Client, stop: impl Future) -> anyhow::Result<()> {
        let location = self.locate()?;
        let (listener, owner) = (bind(location.0, self.component.port).await?, location.1.clone());
        let node = owner.as_ref().map(|owner| owner.name.clone());
        let target = Target { component: self.component, address: listener.local_addr()?, node };
        let tls = self.component.uses_tls.then(|| {
            tls::server_config(&Identity::self_signed(&[&location.0.to_string()])?, &ClientAuth::None, &["http/1.1"])
        });
        let reviews = Arc::new(client.clone());
        let guard = Guard::new(&ServingArgs::default(), Some(reviews.clone()), Some(reviews))?;
        // It outlives the Lease, so that no other instance takes the port, and with it the Lease's name, before then.
        let mut server = endpoints::serve_guarded(listener, tls.transpose()?, guard, self.router(context));
        tracing::info!(component = self.component.name, address = %target.address, "publishing metrics");

        let (leases, lease) = (client.namespaced::<Lease>(NAMESPACE), target.lease(owner));
        let advertise = async {
            while self.locate().is_ok_and(|current| current == location) {
                let result = ensure(&leases, &target.lease_name(), &lease).await;
                let result = result.inspect_err(|error| tracing::warn!(%error, "failed to advertise metrics"));
                sleep(if result.is_ok() { RESYNC_PERIOD } else { RETRY_DELAY }).await;
            }
        };
        tokio::select! {
            () = &mut server => {}
            () = advertise => {}
            _ = stop => {}
        }
        if target.node.is_none() {
            let deleted =
                timeout(WITHDRAW_TIMEOUT, leases.delete(&target.lease_name(), &DeleteParams::default())).await;
            if !matches!(deleted, Ok(Ok(_))) {
                tracing::info!(lease = target.lease_name(), "failed to delete the Lease of a metrics target");
            }
        }
        Ok(())
    }

    /// The address to listen on, and the Lease's owner.
    fn locate(&self) -> anyhow::Result<(IpAddr, Option<OwnerReference>)> {
        match &self.location {
            Location::Address(address) => {
                let address = trireme_service::reachable_address(Some(*address), *address);
                Ok((address.context("this host has no address that Pods can reach")?, None))
            }
            Location::Node(nodes, name) => {
                let node = nodes.find("", name).with_context(|| format!("node {name:?} not found"))?;
                let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
                let address = addresses.find(|address| address.type_ == "InternalIP");
                let address = address.with_context(|| format!("node {name:?} has no InternalIP"))?.address.parse()?;
                let (api_version, kind) = ("v1".to_owned(), "Node".to_owned());
                let (name, uid) = (name.clone(), node.metadata.uid.clone().unwrap_or_default());
                Ok((address, Some(OwnerReference { api_version, kind, name, uid, ..OwnerReference::default() })))
            }
        }
    }

    /// Serves only metrics: spans and the other debug endpoints name objects.
    fn router(&self, context: &Context) -> Router {
        let (health, backend) = (context.health.clone(), self.backend);
        Arc::new(move |path, query| {
            let health = health.clone();
            Box::pin(async move {
                if !matches!(path, "/metrics" | "/metrics/slis") {
                    return None;
                }
                let Some(backend) = backend else { return endpoints::handle(&health, path, query).await };
                let failed = |error| EndpointResponse::text(502, format!("failed to scrape {backend}: {error:#}\n"));
                Some(fetch(backend, path).await.map_or_else(failed, EndpointResponse::metrics))
            })
        })
    }
}

/// Listens on the first free port of a fixed sequence, so that a restarted instance remains the same target.
async fn bind(address: IpAddr, first_port: u16) -> anyhow::Result<TcpListener> {
    for port in (first_port..=u16::MAX).step_by(PORT_STEP) {
        match TcpListener::bind((address, port)).await {
            Err(error) if error.kind() == ErrorKind::AddrInUse => {}
            result => return result.with_context(|| format!("failed to listen on {address}")),
        }
    }
    anyhow::bail!("no port is free on {address}")
}

/// Writes the Lease unless it is up to date.
async fn ensure(leases: &Api<Lease>, name: &str, desired: &Lease) -> Result<(), trireme_client::Error> {
    let Some(existing) = leases.get_opt(name).await? else {
        return leases.create(&PostParams::default(), desired).await.map(drop);
    };
    let mut next = Lease { spec: desired.spec.clone(), ..existing.clone() };
    next.metadata.labels.get_or_insert_default().extend(desired.metadata.labels.clone().unwrap_or_default());
    next.metadata.owner_references.clone_from(&desired.metadata.owner_references);
    if next != existing {
        leases.update(&PostParams::default(), &next).await?;
    }
    Ok(())
}

async fn fetch(backend: SocketAddr, path: &str) -> anyhow::Result<String> {
    let request =
        http::Request::get(path).header("host", backend.to_string()).body(connect::full_body(Bytes::new()))?;
    let response = connect::send(Box::new(TcpStream::connect(backend).await?), request).await?;
    anyhow::ensure!(response.status().is_success(), "{}", response.status());
    Ok(String::from_utf8(response.into_body().collect().await?.to_bytes().into())?)
}
