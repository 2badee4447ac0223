//! Starts the informers, the server and the registration.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use trireme_client::{Client, Clock, Config, SyncReporter, Tasks, synced};
use trireme_monitoring::{Component, Publisher};
use trireme_service::Context;
use trireme_service::health::Scope;
use trireme_service::tasks::OnPanic;

use crate::forward::Forwarder;
use crate::hosts::Hosts;
use crate::register::{Instance, ROLE, Registrar, slice_name};
use crate::server::DnsHandler;
use crate::view::Informers;
use crate::writer::ZoneWriter;
use crate::zone::{PodNames, Zone};
use crate::{Args, Error};

/// How long this instance keeps serving after leaving the endpoints, so that every node's proxy rules can catch up.
const DRAIN_DELAY: Duration = Duration::from_secs(1);
/// The timeout for deregistering, and for the last responses afterwards.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves until shutdown.
///
/// # Errors
/// A flag is invalid, or an address is in use.
pub(crate) async fn run(args: Args, context: Context) -> anyhow::Result<()> {
    let options = args.zone()?;
    let host = args.host()?;
    let client = Client::new(Config::from_args(&args.client, "kube-dns")?)?;
    let tasks = Tasks::from(context.tasks.clone());
    client.record_spans(&tasks);
    client.report_actors(&tasks);
    let informers = Informers::start(&client, args.pod_names == PodNames::Verified, &tasks);
    let writer = ZoneWriter::start(&informers.slices, &tasks);

    let address = SocketAddr::new(args.bind_address, args.port);
    let hosts = Hosts::new(args.hosts_file.clone(), args.host_address);
    let forwarder = Arc::new(Forwarder::new(args.upstreams(), own_addresses(&args, address)).with_hosts(hosts));
    let reloader = forwarder.clone();
    tasks.spawn("hosts file", async move { reloader.hosts().watch().await });
    let reloader = forwarder.clone();
    context.tasks.spawn_until_shutdown(
        "resolv.conf",
        OnPanic::Shutdown,
        async move { reloader.watch_resolv_conf().await },
    );

    let synced = context.health.add_manual_check("synced", Scope::Ready);
    let zone = Zone::new(options, informers.state().with_endpoints(writer.published()))?;
    let is_synced = synced.clone();
    let handler = DnsHandler::new(zone, forwarder, move || is_synced.get());
    let (mut server, local) = handler.listen(address).await?;
    tracing::info!(address = %local, "serving DNS");

    let mut registrar = instance(&args, &host, local)?.map(|instance| {
        Publisher::new(Component::DNS, instance.address).start(&context, &client);
        (
            Registrar::new(&client, instance, informers.state()),
            context.health.add_manual_check("registered", Scope::Ready),
        )
    });
    context.serve_endpoints("0.0.0.0:9153", None).await?;
    if args.probe_peers {
        tasks.spawn("peers", crate::peers::watch(client.clone(), informers.slices.store(), slice_name(&host)));
    }
    report_progress(&client, host, &informers, &writer, &tasks);

    let registration = async {
        informers.synced().await;
        writer.synced().await;
        synced.pass();
        tracing::info!("cluster records have synced");
        match &mut registrar {
            Some((registrar, registered)) => registrar.run(registered).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = context.shutdown.cancelled() => {}
        () = registration => {}
    }
    if let Some((registrar, _)) = &registrar {
        let has_other_endpoints = registrar.has_other_endpoints();
        match timeout(SHUTDOWN_TIMEOUT, registrar.deregister()).await {
            Ok(Ok(())) if has_other_endpoints => sleep(DRAIN_DELAY).await,
            // The queries have nowhere else to go.
            Ok(Ok(())) => {}
            // Without an API server the proxy rules would not be updated anyway.
            Ok(Err(error)) => tracing::debug!(%error, "failed to remove this instance's endpoint"),
            Err(_) => tracing::debug!("timed out removing this instance's endpoint"),
        }
    }
    let _ = timeout(SHUTDOWN_TIMEOUT, server.shutdown_gracefully()).await;
    Ok(())
}

/// The addresses at which an upstream resolver would be this server itself.
fn own_addresses(args: &Args, address: SocketAddr) -> Vec<SocketAddr> {
    let mut addresses = vec![SocketAddr::new(args.cluster_dns, 53), address];
    addresses.extend(args.advertise_address.map(|ip| SocketAddr::new(ip, args.port)));
    if address.ip().is_unspecified() {
        addresses.push(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), args.port));
    }
    addresses
}

/// Where Pods reach this instance; `None` if it should not register as an endpoint.
fn instance(args: &Args, host: &str, local: SocketAddr) -> Result<Option<Instance>, Error> {
    if !args.register {
        return Ok(None);
    }
    let address = trireme_service::reachable_address(args.advertise_address, args.bind_address).ok_or_else(|| {
        let reason = "this host has no address that Pods can reach: specify one, or pass --register=false";
        Error::Flag { flag: "advertise-address", value: String::new(), reason: reason.to_owned() }
    })?;
    let (host, port, cluster_ip) = (host.to_owned(), local.port(), args.cluster_dns);
    Ok(Some(Instance { host, address, port, cluster_ip }))
}

/// Reports in a Lease the revision up to which responses are current.
fn report_progress(client: &Client, host: String, informers: &Informers, writer: &ZoneWriter, tasks: &Tasks) {
    let settings = synced::Settings { role: ROLE, host, nodes: None, clock: Clock::system() };
    let sources = (client.clone(), informers.clone(), writer.clone());
    let lease = SyncReporter::start(client, settings, tasks, move || {
        let (client, informers, writer) = sources.clone();
        async move {
            let revision = informers.sync_to_latest(&client).await;
            writer.flush().await;
            revision
        }
    });
    let (mut services, mut slices) = (informers.services.subscribe(), informers.slices.subscribe());
    tasks.spawn("changes", async move {
        while tokio::select! { event = services.recv() => event.is_some(), event = slices.recv() => event.is_some() } {
            lease.changed();
        }
    });
}
