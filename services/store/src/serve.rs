//! Starts the listeners and background tasks.
use std::sync::Arc;

use serde_json::json;
use tokio::net::TcpListener;
use tonic::codegen::http::{Request, StatusCode};
use tonic::service::Routes;
use tonic::transport::Server;
use trireme_bus::Bus;
use trireme_service::health::{Health, Scope};
use trireme_service::tasks::OnPanic;
use trireme_service::tls::{self, CaBundle, ClientAuth, Identity};
use trireme_service::{CancellationToken, Context, endpoints};
use trireme_telemetry::Hop;
use url::Url;

use crate::config::Config;
use crate::data_dir::DataDir;
use crate::error::{Error, Result};
use crate::publish::Publisher;
use crate::raft::{ForwardService, Node, PeerService, Settings};
use crate::{api, bootstrap, metrics_task, quota, trim};

/// Runs the store until the context is cancelled.
pub(crate) async fn run(config: Config, context: Context) -> Result<()> {
    let cluster = config.cluster()?;
    if cluster.members.len() % 2 == 0 && !config.joins_existing() {
        tracing::warn!(
            members = cluster.members.len(),
            "an even number of members tolerates no more failures than one member fewer"
        );
    }
    let data_dir = config.data_dir();
    let locked_dir = DataDir::open(&data_dir)?;
    let client_tls = server_tls(&config.cert_file, &config.key_file, &config.trusted_ca_file, config.client_cert_auth)?;
    let peer_ca = &config.peer_trusted_ca_file;
    let peer_tls = server_tls(&config.peer_cert_file, &config.peer_key_file, peer_ca, config.peer_client_cert_auth)?;
    let client_listeners = listen(&config.listen_client_urls, client_tls.is_some()).await?;
    let peer_listeners = listen(&config.listen_peer_urls, peer_tls.is_some()).await?;

    let tls = peer_client_tls(&config)?;
    let identity = tokio::select! {
        identity = bootstrap::load_or_init_identity(&config, &cluster, &locked_dir, tls.clone()) => identity?,
        () = context.shutdown.cancelled() => return Ok(()),
    };
    let mut members = cluster.members;
    let mut local_member = members.remove(&cluster.local_id).unwrap_or_default();
    members.insert(identity.member_id, local_member.clone());
    local_member.client_urls = config.client_urls();
    let settings = Settings {
        data_dir,
        id: identity.member_id,
        cluster_id: identity.cluster_id,
        local_member,
        members,
        is_initial_member: !config.joins_existing(),
        started_marker: config.started_marker.clone(),
        heartbeat_interval: std::time::Duration::from_millis(config.heartbeat_interval),
        election_timeout: std::time::Duration::from_millis(config.election_timeout),
        snapshot_entries: config.snapshot_entries(),
        tls,
    };
    let node = Node::start(settings, &context.tasks).await?;
    let peer_routes =
        Routes::new(PeerService::server(node.clone())).add_service(ForwardService::server(node.clone())).prepare();
    for listener in peer_listeners {
        serve(&context, "peer-port", listener, peer_tls.clone(), peer_routes.clone());
    }
    node.initialize().await?;
    add_health_checks(&context, &node);
    let election_timeout = std::time::Duration::from_millis(config.election_timeout);
    let api_settings = api::Settings {
        quota: config.quota(),
        progress_interval: config.watch_progress_notify_interval,
        election_timeout,
        min_ttl: config.min_ttl(),
        shutdown: context.shutdown.clone(),
    };
    let routes = with_health(api::routes(node.clone(), api_settings), node.clone());
    for listener in client_listeners {
        serve(&context, "client-port", listener, client_tls.clone(), routes.clone());
    }
    let metrics = metrics_task::run(node.clone(), config.quota(), election_timeout);
    context.tasks.spawn_until_shutdown("metrics", OnPanic::Log, metrics);
    context.tasks.spawn_until_shutdown("alarms", OnPanic::Log, quota::clear_stored_alarms(node.clone()));
    context.tasks.spawn_until_shutdown("trim", OnPanic::Log, trim::run(node.clone()));
    let mut publisher = None;
    if let Some(options) = config.bus.options(format!("store {}", config.name)) {
        let bus = Bus::nats(&options).await.map_err(config_error)?;
        let election_timeout = std::time::Duration::from_millis(config.election_timeout);
        publisher = Some(Publisher::start(node.clone(), bus, election_timeout));
    }
    for url in &config.listen_metrics_urls {
        if config.public_metrics && url.scheme() == "http" {
            for listener in listen(std::slice::from_ref(url), false).await? {
                serve(&context, "metrics-port", listener, None, public_endpoints(context.health.clone()));
            }
        } else {
            context.serve_endpoints(&address(url)?, metrics_tls(&config, url)?).await.map_err(config_error)?;
        }
    }
    if config.listen_metrics_urls.is_empty() {
        context.serve_endpoints("", None).await.map_err(config_error)?;
    }

    let outcome = tokio::select! {
        () = context.shutdown.cancelled() => Ok(()),
        // The process is useless without the log. After a restart the disk may work again.
        reason = node.wait_stopped() => Err(Error::Ended(format!("raft has stopped: {reason}"))),
        () = node.wait_removed() => Err(Error::Removed),
    };
    drop(publisher);
    node.stop().await;
    drop(locked_dir);
    outcome
}

fn add_health_checks(context: &Context, node: &Node) {
    let live = node.clone();
    context.health.add("raft", Scope::Live, move || {
        let running = live.is_running();
        async move { if running { Ok(()) } else { Err("raft has stopped".to_owned()) } }
    });
    let ready = node.clone();
    context.health.add("linearizable-read", Scope::Ready, move || {
        let node = ready.clone();
        async move { node.read_index().await.map(drop).map_err(|e| e.to_string()) }
    });
}

/// Adds etcd's `GET /health`.
fn with_health(routes: Routes, node: Node) -> Routes {
    let health = tower::service_fn(move |_| {
        let node = node.clone();
        async move {
            let reason = node.read_index().await.err().map(|error| format!("RANGE ERROR:{error}"));
            let body = json!({"health": reason.is_none().to_string(), "reason": reason.as_deref().unwrap_or_default()});
            let status = if reason.is_none() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
            Ok((status, body.to_string()))
        }
    });
    routes.into_axum_router().route_service("/health", health).into()
}

/// Health and metrics for any client, as etcd serves them. Spans are left out, because they have the names of objects.
fn public_endpoints(health: Health) -> Routes {
    let respond = tower::service_fn(move |request: Request<_>| {
        let health = health.clone();
        let uri = request.uri().clone();
        async move {
            let response = match uri.path() {
                "/metrics" => Some(endpoints::metrics()),
                path => health.handle(path, uri.query().unwrap_or_default()).await,
            };
            let response = response.unwrap_or_else(|| endpoints::EndpointResponse::text(404, "404 page not found\n"));
            let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            Ok((status, [("content-type", response.content_type)], response.body))
        }
    });
    Routes::default().into_axum_router().fallback_service(respond).into()
}

/// How many calls a client may cancel before they are accepted, which happens when a member is short of CPU time. Beyond
/// that, its connection is closed as a flood.
const MAX_UNACCEPTED_RESETS: usize = 1000;

fn serve(
    context: &Context,
    name: &'static str,
    listener: TcpListener,
    tls: Option<Arc<rustls::ServerConfig>>,
    routes: Routes,
) {
    if let Ok(address) = listener.local_addr() {
        tracing::info!(%address, tls = tls.is_some(), "{name} is listening");
    }
    let shutdown: CancellationToken = context.shutdown.clone();
    let server = Server::builder()
        .accept_http1(true)
        .tcp_nodelay(true)
        .http2_keepalive_interval(Some(std::time::Duration::from_secs(30)))
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(16 << 20)
        .max_concurrent_streams(None)
        .http2_max_pending_accept_reset_streams(Some(MAX_UNACCEPTED_RESETS))
        .layer(trireme_telemetry::grpc::server_layer(Hop::Store))
        .add_routes(routes);
    context.tasks.spawn(name, OnPanic::Shutdown, async move {
        let incoming = tls::incoming(listener, tls);
        let serving = server.serve_with_incoming_shutdown(incoming, shutdown.clone().cancelled_owned());
        // Streams never end on their own, so shutdown does not wait for them.
        tokio::select! {
            result = serving => if let Err(error) = result {
                tracing::error!(%error, "{name} failed");
                shutdown.cancel();
            },
            () = shutdown.cancelled() => {}
        }
    });
}

fn address(url: &Url) -> Result<String> {
    let host = url.host_str().ok_or_else(|| Error::Config(format!("{url}: has no host")))?;
    let port = url.port_or_known_default().ok_or_else(|| Error::Config(format!("{url}: has no port")))?;
    Ok(format!("{host}:{port}"))
}

async fn listen(urls: &[Url], tls: bool) -> Result<Vec<TcpListener>> {
    let mut listeners = Vec::new();
    for url in urls {
        match url.scheme() {
            "https" if !tls => return Err(Error::Config(format!("{url}: https requires a certificate"))),
            "http" if tls => {
                return Err(Error::Config(format!("{url}: the scheme must be https when a certificate is configured")));
            }
            "http" | "https" => {}
            other => return Err(Error::Config(format!("{url}: unsupported scheme {other}"))),
        }
        let address = address(url)?;
        let listener = TcpListener::bind(&address).await;
        listeners.push(listener.map_err(|e| Error::Config(format!("cannot listen on {address}: {e}")))?);
    }
    Ok(listeners)
}

type OptionalPath = Option<std::path::PathBuf>;

fn config_error(error: impl ToString) -> Error {
    Error::Config(error.to_string())
}

fn server_tls(
    cert: &OptionalPath,
    key: &OptionalPath,
    ca: &OptionalPath,
    require_client_cert: bool,
) -> Result<Option<Arc<rustls::ServerConfig>>> {
    let (cert, key) = match (cert, key) {
        (Some(cert), Some(key)) => (cert, key),
        (None, None) if !require_client_cert => return Ok(None),
        _ => return Err(Error::Config("certificate and key must be specified together".into())),
    };
    let identity = Identity::from_files(cert, key).map_err(config_error)?;
    let client_auth = match ca {
        Some(ca) => ClientAuth::Required(CaBundle::from_file(ca).map_err(config_error)?),
        None if require_client_cert => {
            return Err(Error::Config("client certificates are required, but there is no CA file".into()));
        }
        None => ClientAuth::None,
    };
    tls::server_config(&identity, &client_auth, tls::ALPN_H2).map(Some).map_err(config_error)
}

/// A client certificate is optional in the handshake, because a kubelet's probe has none.
fn metrics_tls(config: &Config, url: &Url) -> Result<Option<endpoints::Tls>> {
    if url.scheme() != "https" {
        return Ok(None);
    }
    let (Some(cert), Some(key)) = (&config.cert_file, &config.key_file) else {
        return Err(Error::Config(format!("{url}: https needs --cert-file and --key-file")));
    };
    let identity = Identity::from_files(cert, key).map_err(config_error)?;
    let client_auth = match config.metrics_trusted_ca_file.as_ref().or(config.trusted_ca_file.as_ref()) {
        Some(ca) => ClientAuth::Optional(CaBundle::from_file(ca).map_err(config_error)?),
        None => ClientAuth::None,
    };
    let config = tls::server_config(&identity, &client_auth, &["http/1.1"]).map_err(config_error)?;
    Ok(Some(endpoints::Tls { config, guard: None }))
}

fn peer_client_tls(config: &Config) -> Result<Option<Arc<rustls::ClientConfig>>> {
    let (Some(cert), Some(key), Some(ca)) =
        (&config.peer_cert_file, &config.peer_key_file, &config.peer_trusted_ca_file)
    else {
        return Ok(None);
    };
    let identity = Identity::from_files(cert, key).map_err(config_error)?;
    let roots = CaBundle::from_file(ca).map_err(config_error)?;
    tls::client_config(&roots, Some(&identity), tls::ALPN_H2).map(Some).map_err(config_error)
}
