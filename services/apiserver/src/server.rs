//! Startup and graceful shutdown.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::net::TcpSocket;
use tokio_util::sync::CancellationToken;
use trireme_bus::Bus;
use trireme_kinds::Registry;
use trireme_service::tasks::{OnPanic, Tasks};
use trireme_service::tls;

use crate::allocator::reservation_kind;
use crate::cache::{BuiltinKinds, Cache, CacheReader, Feeds};
use crate::config::Config;
use crate::error::Error;
use crate::flowcontrol::Controller;
use crate::handshake::TlsSettings;
use crate::pipeline::Engine;
use crate::pipeline::audit::Audit;
use crate::pipeline::engine::EngineConfig;
use crate::pipeline::limit::{Limits, Pools};
use crate::pipeline::testing::{Forked, Testing};
use crate::rest::{Drain, Middleware};
use crate::shutdown_delay::ShutdownDelay;
use crate::storage::hints::Follower;
use crate::storage::read_index::ReadIndex;
use crate::storage::{Client, Encryption, compactor, follow};
use crate::webhooks::Clients;
use crate::{assembly, checks, fork, grpc, outbound, rest};

/// The listen backlog.
const BACKLOG: u32 = 4096;

/// Runs the API server until shutdown is requested, and then for the delay that its flags specify.
pub(crate) async fn run(mut config: Config, service: trireme_service::Context) -> anyhow::Result<()> {
    config.apply_cert_dir();
    config.validate()?;
    let (shutdown_requested, drain) = (service.shutdown.clone(), Drain::default());
    if config.shutdown_period().is_zero() {
        return serve(config, service, shutdown_requested, drain).await;
    }
    let delay = ShutdownDelay::new(&service, &config, drain.clone());
    let result = serve(config, delay.service.clone(), shutdown_requested, drain).await;
    delay.finish().await.and(result)
}

/// Serves until `service` shuts down. `shutdown_requested` is cancelled when the process is asked to stop, which may be
/// earlier.
async fn serve(
    config: Config,
    service: trireme_service::Context,
    shutdown_requested: CancellationToken,
    drain: Drain,
) -> anyhow::Result<()> {
    let config = Arc::new(config);
    let client = Client::new(&config)?;
    let encryption = match &config.encryption_provider_config {
        Some(path) => Encryption::load(path)?,
        None => Encryption::default(),
    };
    let root: Arc<str> = config.etcd_prefix.trim_end_matches('/').into();
    let tasks = &service.tasks;
    for kms in encryption.plugins() {
        // Check once before any read or write. A plugin that starts later is detected later.
        kms.refresh_status().await;
        let kms = kms.clone();
        tasks.supervise(format!("KMS plugin {}", kms.name()), move || kms.clone().poll());
    }

    let testing = Testing::new(&config.testing, load_fork(&config, &client, &root, &encryption).await?);
    let mut kinds = Registry::builtin().clone();
    let disabled = config.enabled.disabled_kinds(&kinds).map_err(Error::InvalidFlag)?;
    testing.kinds().for_each(|kind| kinds.insert(kind.clone()));
    for version in config.enabled.unserved_versions() {
        tracing::warn!(
            "--runtime-config: {version} is not implemented, so its requests get 404; use the stable version"
        );
    }
    let builtin_kinds =
        BuiltinKinds { all: &kinds, disabled, internal: reservation_kind(&kinds).into_iter().collect() };
    let (cache, feeds) = Cache::start(builtin_kinds, root.clone(), encryption.clone());
    let (read_index, read_index_task) = ReadIndex::new(client.clone());
    tasks.spawn_until_shutdown("read index", OnPanic::Shutdown, read_index_task);
    let bus = follow_store(&config, tasks, &client, &root, &read_index, feeds).await?;
    let compaction_client = client.clone();
    let compaction_interval = config.etcd_compaction_interval;
    tasks.supervise("compactor", move || compactor::run(compaction_client.clone(), compaction_interval));

    // Audit events are accepted until both listeners have closed.
    let audit_shutdown = CancellationToken::new();
    let audit_guard = Arc::new(audit_shutdown.clone().drop_guard());
    let reader = CacheReader { cache: cache.clone(), root: root.clone() };
    let audit = Audit::open(&config.audit, &Clients::new(Arc::new(reader)), tasks, &audit_shutdown)?;
    let (limits, controller) = limits(&config);
    let engine = Engine::new(EngineConfig {
        root,
        client: client.clone(),
        cache: cache.clone(),
        read_index,
        encryption,
        event_ttl: config.event_ttl,
        event_lease_reuse: Duration::from_secs(config.lease_reuse_duration_seconds),
        livez_grace: config.listeners.livez_grace_period,
        trace_window: config.trace_window,
        has_full_traces: config.trace_detail == "full",
        min_watch_timeout: Duration::from_secs(config.min_request_timeout.max(1)),
        request_timeout: config.request_timeout,
        limits,
        audit,
        health: service.health.clone(),
        delete_workers: config.delete_collection_workers,
        change_feed: config.enable_change_feed,
        bus,
        testing,
        gates: config.enabled.gates(),
    });

    let listener = listen(config.rest_address(), config.listeners.permit_port_sharing)
        .with_context(|| format!("--bind-address and --secure-port: cannot listen on {}", config.rest_address()))?;
    let grpc_listener = listen_for_grpc(&config)
        .await
        .with_context(|| format!("--resources-port: cannot listen on {}", config.resources_address()))?;
    // With port 0 the system chose the port, and clients must use that one.
    let secure_port = listener.local_addr()?.port();
    let config = Arc::new(Config { secure_port, ..(*config).clone() });
    checks::install(&service.health, tasks, &client, &engine, &config);
    let tls_settings = TlsSettings::new(&config)?;
    let proxy = assembly::install_components(&engine, &config, tasks, shutdown_requested)?;
    if let Some(controller) = controller {
        tasks.spawn_until_shutdown(
            "priority and fairness",
            OnPanic::Shutdown,
            controller.run(Arc::new(engine.clone()), engine.reader.clone()),
        );
    }

    let grpc = grpc::Listener::new(engine.clone(), grpc_listener, tls_settings.server_config(tls::ALPN_H2)?)?;
    let protocols: &[&str] = if config.listeners.disable_http2_serving { &["http/1.1"] } else { tls::ALPN_HTTP };
    let (https, middleware) = (tls_settings.server_config(protocols)?, Middleware::new(&config.listeners, drain));
    let rest_listener =
        rest::Listener::open(engine.clone(), proxy, listener, &https, middleware, config.common.worker_threads)?;
    tracing::info!(https = %rest_listener.address, resources = %grpc.address, "the API server is listening");
    let shutdown = service.shutdown.clone();
    let grpc_audit_guard = audit_guard.clone();
    tasks.spawn("resources", OnPanic::Shutdown, async move {
        let _guard = grpc_audit_guard;
        if let Err(error) = grpc.run(shutdown).await {
            tracing::error!(%error, "the gRPC listener failed");
        }
    });
    let handle = rest_listener.handle.clone();
    let shutdown = service.shutdown.clone();
    tokio::select! {
        result = rest_listener.task => result.context("the HTTPS listener failed"),
        () = async move {
            shutdown.cancelled().await;
            // Watches never end by themselves, so the listener waits for the other requests and then closes.
            handle.stop(true).await;
        } => Ok(()),
    }
}

/// Isolates a fork, and stores its objects.
async fn load_fork(
    config: &Config,
    client: &Client,
    root: &str,
    encryption: &Encryption,
) -> anyhow::Result<Option<Forked>> {
    let Some(dir) = &config.testing.fork_dir else { return Ok(None) };
    outbound::isolate();
    fork::load(dir, client, root, encryption).await.map(Some)
}

/// Feeds the cache from the bus if there is one, or else from the store's Watch alone. Returns the bus.
async fn follow_store(
    config: &Config,
    tasks: &Tasks,
    client: &Client,
    root: &str,
    read_index: &ReadIndex,
    mut feeds: Feeds,
) -> anyhow::Result<Option<Bus>> {
    let bus = match config.bus.options("apiserver") {
        Some(options) => Some(Bus::nats(&options).await?),
        None => None,
    };
    let (client, root, expected, handle) = (client.clone(), root.to_owned(), read_index.latest(), bus.clone());
    tasks.spawn_until_shutdown("feed", OnPanic::Shutdown, async move {
        // A feed ends when the cache's writer panics, and its successor then requests another.
        while let Some(feed) = feeds.recv().await {
            let (client, root) = (client.clone(), root.clone());
            match bus.clone() {
                Some(bus) => Follower { client, bus, root, feed, required_revision: expected.clone() }.run().await,
                None => follow::run(client, root, feed).await,
            }
        }
    });
    Ok(handle)
}

/// Returns the request limits, and their controller if API objects configure them.
fn limits(config: &Config) -> (Limits, Option<Controller>) {
    if config.enable_priority_and_fairness {
        let (control, controller) = Controller::new(config.total_inflight_limit());
        return (Limits::PriorityAndFairness(control), Some(controller));
    }
    (Limits::MaxInFlight(Pools::new(config.max_requests_inflight, config.max_mutating_requests_inflight)), None)
}

async fn listen_for_grpc(config: &Config) -> std::io::Result<tokio::net::TcpListener> {
    match tokio::net::TcpListener::bind(config.resources_address()).await {
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse && config.may_move_resources_port => {
            tracing::warn!(port = config.resources_port, "the default --resources-port is taken; using a free one");
            tokio::net::TcpListener::bind((config.bind_address, 0)).await
        }
        result => result,
    }
}

/// Binds the HTTPS listener, optionally sharing its port with other servers.
fn listen(address: SocketAddr, share_port: bool) -> std::io::Result<TcpListener> {
    if !share_port {
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        return Ok(listener);
    }
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)?.into_std()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn port_is_shared_only_if_permitted() {
        let first = listen("127.0.0.1:0".parse().unwrap(), true).unwrap();
        let address = first.local_addr().unwrap();
        assert!(listen(address, false).is_err());
        assert_eq!(listen(address, true).unwrap().local_addr().unwrap(), address);
    }
}
