//! Starts the informers, the actors and the health endpoints.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use tokio::sync::{SetOnce, oneshot, watch};
use trireme_client::{Client, Clock, Config, Informer, SyncReporter, Tasks, synced};
use trireme_monitoring::{Component, Publisher};
use trireme_service::Context;
use trireme_service::actor::Address;
use trireme_service::health::Scope;

use crate::family::Family;
use crate::localhost;
use crate::plan::RuleOptions;
use crate::schedule::{Barrier, Dependencies, Scheduler};
use crate::sync::{Progress, Stores, Syncer};
use crate::{Args, Mode, health_check, nft};

/// Selects the Services and EndpointSlices that this proxy handles.
const SELECTOR: &str = "!service.kubernetes.io/service-proxy-name,!service.kubernetes.io/headless";

/// Runs the proxy until shutdown.
///
/// # Errors
/// A flag is invalid, the proxy mode does not work on this host, or the health endpoint's address is in use.
pub(crate) async fn run(args: Args, context: Context) -> anyhow::Result<()> {
    let (mode, options) = (args.mode()?, args.all_options()?);
    if !args.unsupported_fields.is_empty() {
        tracing::warn!(fields = args.unsupported_fields.join(", "), "ignoring unsupported configuration fields");
    }
    args.gate_warnings.iter().for_each(|warning| tracing::warn!("--config: {warning}"));
    let table = options[0].table.clone();
    // Without `--cluster-cidr`, the families are unknown until the Node has been read.
    let is_configured = |options: &&RuleOptions| !options.cluster_cidrs.is_empty();
    let first = options.iter().find(is_configured).unwrap_or(&options[0]);
    mode.check_supported(first).await?;
    if args.cleanup {
        // All are attempted, even if one fails.
        let mut outcome = Ok(());
        for options in &options {
            outcome =
                outcome.and(mode.remove_rules(options).await).and(mode.other().remove_rules(options).await).map(drop);
        }
        outcome?;
        tracing::info!(table, "rules removed");
        return Ok(());
    }
    if mode == Mode::Nftables {
        nft::probe_expressions(first.family).await?;
    }
    // As in kube-proxy, a second family that the host cannot serve must not affect the first.
    let (primary, follows_node) = (first.family, first.cluster_cidrs.is_empty());
    let mut usable = Vec::new();
    for options in &options {
        let probe = async {
            mode.check_supported(options).await?;
            if mode == Mode::Nftables { nft::probe_expressions(options.family).await } else { Ok(()) }
        };
        let needs_probe = options.family != primary && (follows_node || !options.cluster_cidrs.is_empty());
        match if needs_probe { probe.await } else { Ok(()) } {
            Ok(()) => usable.push(options.clone()),
            Err(error) => tracing::warn!(family = ?options.family, %error, "not serving this IP family"),
        }
    }
    let options = usable;
    let client = Client::new(Config::from_args(&args.client, "kube-proxy")?)?;
    let tasks = Tasks::from(context.tasks.clone());
    client.record_spans(&tasks);
    client.report_actors(&tasks);
    let node_name = args.node_name()?;

    let services = Informer::<Service>::builder(&client).labels(SELECTOR).start(&tasks);
    let slices = Informer::<EndpointSlice>::builder(&client).labels(SELECTOR).start(&tasks);
    let nodes = Informer::<Node>::builder(&client).fields(format!("metadata.name={node_name}")).start(&tasks);
    let stores = Stores { services: services.store(), slices: slices.store(), nodes: nodes.store(), node_name };
    let progress = Progress::default();
    let max_lag = 2 * args.nftables_sync_period;
    add_health_checks(&context, &progress, &stores, max_lag);
    context.serve_endpoints(&args.healthz_bind_address, None).await?;
    for (name, value) in args.conntrack_sysctls() {
        trireme_service::tasks::detach(crate::conntrack::set_sysctl(name, value));
    }
    let is_free = |port: &u16| args.metrics_bind_address.is_none_or(|address| address.port() != *port);
    let ports = localhost::PORTS.into_iter().filter(|port| args.localhost_endpoints && is_free(port));
    for address in ports.map(|port| (Ipv4Addr::LOCALHOST, port).into()).chain(args.metrics_bind_address) {
        let endpoints = localhost::Endpoints { mode, progress: progress.clone(), max_lag };
        trireme_service::tasks::detach(endpoints.serve(address));
    }
    Publisher::on_node(Component::PROXY, nodes.store(), stores.node_name.clone()).start(&context, &client);

    let (health_checks, checks) = watch::channel(health_check::HealthChecks::new());
    let ranges = options.iter().flat_map(|options| options.node_ports.ranges()).copied().collect();
    let server = health_check::Server { checks, ranges, progress: progress.clone(), max_lag };
    let _listeners = health_check::Listeners::spawn(server);

    tracing::info!(%mode, table, "waiting for Services and EndpointSlices");
    // The Lease's task and the scheduler each need the other.
    let scheduler_address = Arc::new(SetOnce::new());
    let dependencies = Dependencies {
        lease: publish_revision(&client, &stores, &services, &slices, &tasks, scheduler_address.clone()),
        services,
        slices,
        nodes,
        table: (mode == Mode::Nftables).then_some(table),
        progress: progress.clone(),
        min_sync_period: args.nftables_min_sync_period,
        sync_period: args.nftables_sync_period,
    };
    let scheduler = Scheduler::spawn(dependencies, move || {
        let syncer = Syncer::new(mode, options.clone(), stores.clone(), args.trace_window, progress.clone());
        syncer.with_health_checks(health_checks.clone())
    });
    scheduler_address.set(scheduler.clone())?;
    context.shutdown.cancelled().await;
    // Its `nft monitor` process must not outlive the proxy.
    scheduler.stop();
    scheduler.stopped().await;
    Ok(())
}

fn add_health_checks(context: &Context, progress: &Progress, stores: &Stores, max_lag: Duration) {
    let progress = progress.clone();
    context.health.add("rules", Scope::Live, move || {
        let result = progress.check(max_lag);
        async move { result }
    });
    let stores = stores.clone();
    context.health.add("node-eligible", Scope::Ready, move || {
        let eligible = stores.node_view(Family::Ipv4).eligible;
        async move { if eligible { Ok(()) } else { Err("the node is about to be deleted".to_owned()) } }
    });
}

/// Publishes in a Lease the revision that the rules reflect. That is the informers' revision, once the scheduler has
/// acknowledged a barrier.
fn publish_revision(
    client: &Client,
    stores: &Stores,
    services: &Informer<Service>,
    slices: &Informer<EndpointSlice>,
    tasks: &Tasks,
    scheduler: Arc<SetOnce<Address<Scheduler>>>,
) -> SyncReporter {
    let (host, nodes) = (stores.node_name.clone(), Some(stores.nodes.clone()));
    let settings = synced::Settings { role: "proxy", host, nodes, clock: Clock::system() };
    let (reader, services, slices) = (client.clone(), services.clone(), slices.clone());
    SyncReporter::start(client, settings, tasks, move || {
        let (reader, services, slices, scheduler) =
            (reader.clone(), services.clone(), slices.clone(), scheduler.clone());
        async move {
            let (services, slices) =
                tokio::join!(synced::synced_revision(&reader, &services), synced::synced_revision(&reader, &slices));
            // A REST watch knows only the revision of its last event, so the quieter one would seem to lag.
            let revision = if reader.supports_fencing() { services.min(slices) } else { services.max(slices) };
            let (barrier, acknowledged) = oneshot::channel();
            match scheduler.wait().await.send(Barrier(barrier)).await {
                Ok(()) if acknowledged.await.is_ok() => revision,
                // The scheduler has panicked or stopped. This attempt times out, and the Lease keeps its revision.
                _ => std::future::pending().await,
            }
        }
    })
}
