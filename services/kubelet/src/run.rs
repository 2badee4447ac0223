//! Starts the parts of the kubelet, and connects them.

use crate::admission::sysctls::Allowlist;
use crate::api::{Api, Live, Standalone};
use crate::capacity::Machine;
use crate::cgroup::{Cgroups, Driver};
use crate::config::Config;
use crate::cri::Cri;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::manager::FromRuntime;
use crate::pod::images::Puller;
use crate::pod::images::node_logins::NodeLogins;
use crate::pod::images::records::Records;
use crate::pod::spec::dns::Resolver;
use crate::pod::status::reporter::Reporter;
use crate::volumes::{VolumeManager, VolumeRoot};
use crate::{
    admission, certificates, containers, csi, device_health, devices, dra, eviction, files, gc, log_rotation, loopback,
    manager, node, node_setup, pleg, plugins, pod_resources, runtime_health, server, sources, stats, volumes,
};
use k8s_openapi::api::core::v1::Service;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use trireme_client::{Client, Informer, Tasks};
use trireme_proto::runtime::v1::CgroupDriver;
use trireme_service::Context;
use trireme_service::health::Scope;
use trireme_service::tasks::{self, OnPanic};

/// How long to wait for a runtime that starts together with the kubelet.
const RUNTIME_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the kubelet until shutdown. Pods keep running afterwards.
pub(crate) async fn run(context: Context, mut config: Config) -> Result<()> {
    node_setup::check_machine(&config)?;
    node_setup::configure_process(&config);
    let cri = Cri::wait_for(&config.runtime_endpoint, RUNTIME_TIMEOUT).await?;
    tracing::info!(
        runtime = cri.identity().name,
        version = cri.identity().version,
        "connected to the container runtime"
    );
    let volumes = VolumeRoot::open(&config.root_dir)?.of_node(config.host_paths.clone());
    files::create_private_dir(&config.pod_log_dir)?;
    if let Some((links, paths)) = config.container_log_links.clone().zip(Some(config.host_paths.clone()))
        && let Err(error) = tasks::blocking(move || containers::container_files::open_links(&links, &paths)).await
    {
        tracing::warn!(%error, "failed to remove dangling log links");
    }

    let tasks = Tasks::from(context.tasks.clone());
    let Some(bootstrapped) = context.shutdown.run_until_cancelled(certificates::bootstrap(&config, &tasks)).await
    else {
        return Ok(());
    };
    let client = match bootstrapped? {
        None => connect(&config)?,
        client => client,
    };
    let api = match &client {
        Some(client) => {
            client.record_spans(&tasks);
            client.report_actors(&tasks);
            Live::api(client, &config.node_name, &tasks)
        }
        None => Standalone::api(),
    };
    node_setup::report_warnings(&config, &*api.events);
    if let Some(mut guard) = config.protects_loopback.then(|| loopback::Guard::new(&config.table_suffix)) {
        guard.sync_or_report(&*api.events).await;
        context.tasks.spawn_until_shutdown("loopback guard", OnPanic::Shutdown, guard.run(api.events.clone()));
    }
    let driver = resolve_cgroup_driver(&config, &cri).await;
    config.cgroup_driver = Some(driver);
    node::reserve_surplus(&mut config)?;
    let machine = node::discover(&config)?;
    metrics::gauge!("kubelet_node_name", "node" => config.node_name.clone()).set(1);
    certificates::start_rotation(&mut config, &machine.ips, client.as_ref(), &tasks)?;
    if config.cgroups.limited_swap {
        config.cgroups.swap_per_requested_byte = node::meminfo("SwapTotal")? as f64 / node::meminfo("MemTotal")? as f64;
    }
    let cgroups = Cgroups::new(&config.cgroup_root, driver, config.cgroups.clone())?;
    cgroups.enforce_reservations()?;
    let (network_tx, network) = watch::channel(runtime_health::Condition::default().network);
    let (runtime_tx, runtime) = watch::channel(runtime_health::Condition::default());
    // Admission needs the features immediately, even for Pods that are already running. `node::runtime` refreshes them.
    let features = runtime_health::features(&runtime_status(&cri).await);
    let (features_tx, features) = watch::channel(features);
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let (relist_tx, last_relist) = watch::channel(None);
    let services = client.as_ref().map(|client| Informer::<Service>::builder(client).start(&tasks));
    let records = Arc::new(Records::open(&config.root_dir, config.verification.clone())?);
    if let Ok(images) = cri.list_images().await {
        records.recover(&images);
    }
    let (objects, events) = (api.objects.clone(), api.events.clone());
    let (changed, changes) = mpsc::channel(256);
    let plugins = client.as_ref().map(|client| start_plugins(&context, &config, &volumes, client, &api));
    let (csi, claims) = plugins.transpose()?.unzip();
    let volume_manager = start_volume_manager(&config, &volumes, &machine, &api, csi, changed.clone());
    let stats = stats::StatsProvider::start(stats::Sources {
        node_name: config.node_name.clone(),
        root_dir: volumes.root_dir().to_owned(),
        pod_log_dir: config.pod_log_dir.clone(),
        memory_capacity: machine.memory.unsigned_abs(),
        volume_period: config.volume_stats_period,
        cri: cri.clone(),
        runtime_endpoint: config.runtime_endpoint.clone(),
        cgroups: cgroups.reader(),
        volumes: volume_manager.clone(),
    });
    let (pressure_tx, pressure) = watch::channel(eviction::initial_pressure(&config, &stats).await?);
    let (devices, registration) = devices::Devices::start(volumes.root_dir())?;
    context.tasks.spawn_until_shutdown("device plugins", OnPanic::Shutdown, registration);
    let (health_tx, health) = watch::channel(device_health::Snapshot::new());
    let polling = device_health::poll(claims.clone(), devices.clone(), health_tx, changed.clone());
    context.tasks.spawn_until_shutdown("device health", OnPanic::Shutdown, polling);
    let node_logins = NodeLogins::new(&config.root_dir, config.docker_config.clone());
    let host = Arc::new(Host {
        puller: Puller::new(cri.clone(), objects, events, config.parallel_pulls, records, node_logins),
        reporter: Reporter::start(api.pods.clone()),
        resolver: Resolver {
            cluster_dns: config.cluster_dns.clone(),
            cluster_domain: config.cluster_domain.clone(),
            resolv_conf: config.resolv_conf.clone(),
        },
        volumes,
        volume_manager,
        devices,
        claims,
        device_health: health,
        stats,
        cri: cri.clone(),
        api: api.clone(),
        cgroups,
        machine,
        services,
        network,
        features,
        pressure,
        sysctls: Allowlist::new(&kernel, &config.allowed_unsafe_sysctls)?,
        apparmor: admission::apparmor::is_enabled(),
        config,
    });

    let spawn = |name: &'static str, task: futures::future::BoxFuture<'static, ()>| {
        context.tasks.spawn_until_shutdown(name, OnPanic::Shutdown, task);
    };
    spawn("runtime status", Box::pin(runtime_health::poll_status(cri.clone(), runtime_tx, network_tx, features_tx)));
    spawn("node allocatable", Box::pin(node_setup::enforce_allocatable(host.clone())));
    let pods = start_pods(&context, &host, client, &tasks, (runtime.clone(), relist_tx), (changed, changes));
    spawn("pod resources", Box::pin(pod_resources::serve(&host, pods.clone())?));
    let collector = gc::GarbageCollector::start(host.clone(), pods.clone());
    let eviction = eviction::start(host.clone(), pods.clone(), collector, pressure_tx);
    let (listener, port) = server::bind(&host.config)?;
    let (handle, serving) = server::serve(host.clone(), pods, context.health.clone(), listener)?;
    tracing::info!(node = host.config.node_name, port, "serving");
    let server = actix_web::rt::spawn(serving);
    let healthz = tasks::detach(server::healthz::serve(host.config.healthz.0, host.config.healthz.1));
    register(&context, &host, &api, port, runtime, last_relist);
    // There is no default address, since several kubelets may share a machine.
    context.serve_endpoints("", None).await.map_err(|error| Error::Config(error.to_string()))?;

    context.shutdown.cancelled().await;
    eviction.stop();
    healthz.abort();
    handle.stop(true).await;
    match server.await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(Error::Config(format!("the server failed: {error}"))),
        Err(error) => Err(Error::Config(format!("the server failed: {error}"))),
    }
}

/// The runtime's status, or an empty one if it does not respond within a few attempts.
async fn runtime_status(cri: &Cri) -> trireme_proto::runtime::v1::StatusResponse {
    for _ in 0..3 {
        match cri.status().await {
            Ok(response) => return response,
            Err(error) => tracing::info!(%error, "failed to get the runtime's features"),
        }
    }
    Default::default()
}

fn connect(config: &Config) -> Result<Option<Client>> {
    if config.client.kubeconfig.is_none() && config.client.master.is_none() {
        tracing::info!("no --kubeconfig; running in standalone mode with static Pods only");
        return Ok(None);
    }
    let invalid = |error: trireme_client::Error| Error::Config(error.to_string());
    let client = trireme_client::Config::from_args(&config.client, "kubelet").map_err(invalid)?;
    Client::new(certificates::with_rotated_certificate(config, client)?).map(Some).map_err(invalid)
}

/// The runtime's cgroup driver if it reports one, else the configured one, else cgroupfs.
async fn resolve_cgroup_driver(config: &Config, cri: &Cri) -> Driver {
    let reported = cri.cgroup_driver().await.map(|driver| match driver {
        CgroupDriver::Systemd => Driver::Systemd,
        CgroupDriver::Cgroupfs => Driver::Cgroupfs,
    });
    if let Some((runtime, configured)) = reported.zip(config.cgroup_driver).filter(|(a, b)| a != b) {
        tracing::info!(?runtime, ?configured, "using the runtime's cgroup driver instead of the configured one");
    }
    reported.or(config.cgroup_driver).unwrap_or(Driver::Cgroupfs)
}

/// Starts the registration of CSI and DRA drivers.
fn start_plugins(
    context: &Context,
    config: &Config,
    root: &VolumeRoot,
    client: &Client,
    api: &Api,
) -> Result<(csi::Csi, dra::Claims)> {
    let (dir, node) = (root.root_dir(), &config.node_name);
    let registry = plugins::Registry::start(dir, root.host_paths(), &[csi::HANDLER, dra::HANDLER])?;
    let (claims, cleanup) = dra::Claims::start(dir, root.host_paths(), node, client, registry.clone())?;
    context.tasks.spawn_until_shutdown("resource slices", OnPanic::Shutdown, cleanup);
    Ok((csi::Csi::start(dir, registry, node, client, &api.events)?, claims))
}

fn start_volume_manager(
    config: &Config,
    root: &VolumeRoot,
    machine: &Machine,
    api: &Api,
    csi: Option<csi::Csi>,
    changed: mpsc::Sender<pleg::ChangedPods>,
) -> VolumeManager {
    VolumeManager::start(volumes::Dependencies {
        root: root.clone(),
        local_path_dir: config.local_path_dir.clone(),
        csi,
        downward_values: machine.downward_values(&[]),
        objects: api.objects.clone(),
        events: api.events.clone(),
        // If the queue is full, the worker's own retry finds the volume.
        on_mounted: Arc::new(move |uid| drop(changed.try_send([uid.to_owned()].into()))),
    })
}

/// Starts the manager and its sources.
fn start_pods(
    context: &Context,
    host: &Arc<Host>,
    client: Option<Client>,
    tasks: &Tasks,
    (runtime, relist_tx): (watch::Receiver<runtime_health::Condition>, watch::Sender<Option<std::time::Instant>>),
    (changed, mut changes): (mpsc::Sender<pleg::ChangedPods>, mpsc::Receiver<pleg::ChangedPods>),
) -> trireme_service::actor::Address<manager::Manager> {
    let config = &host.config;
    let (pods, starts) = manager::start(host.clone(), (client.is_some(), config.manifests.is_some()));
    let spawn = |name: &'static str, task: futures::future::BoxFuture<'static, ()>| {
        context.tasks.spawn_until_shutdown(name, OnPanic::Shutdown, task);
    };
    if let Some(client) = client {
        let source =
            sources::api::follow(client, config.node_name.clone(), tasks.clone(), pods.clone(), starts.clone());
        spawn("pods of the API server", Box::pin(source));
    }
    if let Some(manifests) = config.manifests.clone() {
        let source = sources::file::follow(manifests, config.node_name.clone(), pods.clone(), starts);
        spawn("static pods", Box::pin(source));
    }
    spawn("relist", Box::pin(pleg::relist(host.cri.clone(), changed.clone(), relist_tx)));
    spawn("container events", Box::pin(pleg::listen(host.cri.clone(), changed, runtime)));
    let rotation =
        log_rotation::run(host.cri.clone(), config.log_max_bytes, config.log_max_files, config.log_rotation_period);
    spawn("log rotation", Box::pin(rotation));
    let manager = pods.clone();
    spawn(
        "runtime changes",
        Box::pin(async move {
            while let Some(change) = changes.recv().await {
                if let Err(error) = manager.send(FromRuntime(change)).await {
                    tracing::warn!(%error, "dropped a runtime event; the next sync catches up");
                }
            }
        }),
    );
    pods
}

/// Reports readiness, and maintains the Node and its Lease if there is an API server.
fn register(
    context: &Context,
    host: &Arc<Host>,
    api: &Api,
    port: u16,
    runtime: watch::Receiver<runtime_health::Condition>,
    last_relist: pleg::LastRelist,
) {
    let ready = context.health.add_manual_check("runtime", Scope::Ready);
    let mut condition = runtime.clone();
    context.tasks.spawn_until_shutdown("readiness", OnPanic::Log, async move {
        loop {
            match condition.borrow_and_update().runtime.clone() {
                Ok(()) => ready.pass(),
                Err(reason) => ready.fail(reason),
            }
            if condition.changed().await.is_err() {
                return;
            }
        }
    });
    let Some(nodes) = api.nodes.clone() else { return };
    let registration = node::Registration {
        config: host.config.clone(),
        machine: host.machine.clone(),
        port,
        cri: host.cri.clone(),
        runtime,
        last_relist,
        pressure: host.pressure.clone(),
        inventory: host.devices.inventory.subscribe(),
        nodes: nodes.clone(),
        events: api.events.clone(),
    };
    context.tasks.spawn_until_shutdown("node status", OnPanic::Shutdown, registration.run());
    let lease = node::lease::run(nodes, host.config.node_name.clone(), host.config.lease_seconds);
    context.tasks.spawn_until_shutdown("node lease", OnPanic::Shutdown, lease);
}
