//! The kubelet's API: logs, exec, attach, port-forward, Pods and metrics.
//!
//! Every path, including `/healthz`, needs a client certificate or a token (TokenReview), and permission for
//! `nodes/<subresource>` (SubjectAccessReview). The unauthenticated health endpoint is in [`healthz`]. The exception
//! is `/agent`, which accepts one certificate.

mod access;
mod agent;
mod bridge;
mod error_channel;
mod forward;
pub(crate) mod healthz;
mod read_ahead;
mod relay;
mod remote;
mod running_pods;
mod runtime;
mod shell;
mod spdy;
mod stats;
mod system_logs;
mod websocket;

use crate::config::Config;
use crate::cri::Cri;
use crate::cri::state::Stage;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::logs;
use crate::logs::{LogFile, Options};
use crate::manager::{Manager, Query};
use crate::model::view;
use crate::sockets::Tables;
use access::Authorizer;
use actix_web::dev::ServerHandle;
use actix_web::http::header::{ContentType, LOCATION};
use actix_web::{App, HttpRequest, HttpResponse, web};
use k8s_openapi::api::core::v1::Pod;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use trireme_https::Settings;
use trireme_proto::runtime::v1::ContainerState;
use trireme_service::actor::Address;
use trireme_service::health::Health;
use trireme_service::tls::{self, CaBundle, ClientAuth, Identity};

/// How connections are served.
const SETTINGS: Settings = Settings {
    workers: 1,
    keep_alive: Duration::from_secs(5),
    head_timeout: Duration::from_secs(32),
    shutdown_seconds: 1,
    sends_goaway: false,
};

/// The state of the handlers.
#[derive(Clone)]
pub(crate) struct State {
    host: Arc<Host>,
    manager: Address<Manager>,
    authorizer: Authorizer,
    health: Health,
}

/// Binds the port; a port of 0 is chosen by the system.
pub(crate) fn bind(config: &Config) -> Result<(TcpListener, u16)> {
    let address = (config.address.as_str(), config.port);
    let bind_error = |error: std::io::Error| {
        Error::Config(format!(
            "cannot serve at {}:{}: {error}; choose another with --port",
            config.address, config.port
        ))
    };
    let listener = TcpListener::bind(address).map_err(bind_error)?;
    let port = listener.local_addr().map_err(bind_error)?.port();
    Ok((listener, port))
}

/// Serves until the handle is stopped. To be called inside an actix system.
pub(crate) fn serve(
    host: Arc<Host>,
    manager: Address<Manager>,
    health: Health,
    listener: TcpListener,
) -> Result<(ServerHandle, impl Future<Output = std::io::Result<()>> + use<>)> {
    let identity = identity(&host.config)?;
    let invalid = |error: trireme_service::Error| Error::Config(error.to_string());
    let client_auth = match &host.config.client_ca {
        Some(file) => ClientAuth::Optional(CaBundle::from_file(file).map_err(invalid)?),
        None => ClientAuth::None,
    };
    let tls = tls::server_config(&identity, &client_auth, tls::ALPN_HTTP).map_err(invalid)?;
    let authorizer = Authorizer::new(&host.config.node_name, host.api.reviews.clone());
    let state = State { host, manager, authorizer, health };
    let server = trireme_https::serve(listener, &tls, SETTINGS, access::store_peer_identity, move || {
        App::new()
            .app_data(web::Data::new(state.clone()))
            .default_service(web::to(not_found))
            .route("/healthz", web::get().to(health_endpoint))
            .route("/healthz/{check}", web::get().to(health_endpoint))
            .route("/pods", web::get().to(pods))
            .route("/pods/", web::get().to(pods))
            .route("/runningpods", web::get().to(running_pods))
            .route("/runningpods/", web::get().to(running_pods))
            .route("/metrics", web::get().to(metrics))
            .route("/metrics/{name}", web::get().to(named_metrics))
            .route("/debug/spans", web::get().to(health_endpoint))
            .route("/livez", web::get().to(health_endpoint))
            .route("/readyz", web::get().to(health_endpoint))
            .route("/sockets/{namespace}/{pod}", web::get().to(pod_sockets))
            .route("/connections/{namespace}/{pod}", web::get().to(pod_connections))
            .route("/logs", web::get().to(redirect_to_system_logs))
            .route("/logs/{path:.*}", web::get().to(system_logs))
            .route("/stats/summary", web::get().to(stats))
            .route("/containerLogs/{namespace}/{pod}/{container}", web::get().to(container_logs))
            .route("/exec/{namespace}/{pod}/{container}", web::route().to(exec))
            .route("/exec/{namespace}/{pod}/{uid}/{container}", web::route().to(exec))
            .route("/attach/{namespace}/{pod}/{container}", web::route().to(attach))
            .route("/attach/{namespace}/{pod}/{uid}/{container}", web::route().to(attach))
            .route("/portForward/{namespace}/{pod}", web::route().to(port_forward))
            .route("/portForward/{namespace}/{pod}/{uid}", web::route().to(port_forward))
            .route("/run/{namespace}/{pod}/{container}", web::post().to(run))
            .route("/agent/{name}", web::post().to(agent::request))
    })
    .map_err(|error| Error::Config(error.to_string()))?;
    Ok((server.handle(), server))
}

/// The serving certificate. A self-signed one provides encryption only.
fn identity(config: &Config) -> Result<Identity> {
    let invalid = |error: trireme_service::Error| Error::Config(error.to_string());
    if let Some((cert, key)) = &config.tls {
        return Identity::from_files(cert, key).map_err(invalid);
    }
    Identity::self_signed(&[config.node_name.as_str()]).map_err(invalid)
}

type Data = web::Data<State>;

/// Checks access, and returns the error response if it is denied.
async fn authorize(state: &State, request: &HttpRequest) -> std::result::Result<(), HttpResponse> {
    state.authorizer.check(request).await.map_err(|denial| {
        HttpResponse::build(denial.code()).content_type(ContentType::plaintext()).body(denial.to_string())
    })?;
    let debug_routes = ["containerLogs", "logs", "exec", "attach", "portForward", "run", "runningpods"];
    let route = request.match_pattern().unwrap_or_default();
    if !state.host.config.debugging_handlers && route.split('/').nth(1).is_some_and(|name| debug_routes.contains(&name))
    {
        return Err(HttpResponse::MethodNotAllowed().body("Debug endpoints are disabled.\n"));
    }
    Ok(())
}

macro_rules! authorize_or_return {
    ($state:expr, $request:expr) => {
        if let Err(denial) = authorize(&$state, &$request).await {
            return denial;
        }
    };
}

fn text_response(code: u16, body: impl Into<String>) -> HttpResponse {
    let code =
        actix_web::http::StatusCode::from_u16(code).unwrap_or(actix_web::http::StatusCode::INTERNAL_SERVER_ERROR);
    HttpResponse::build(code).content_type(ContentType::plaintext()).body(body.into())
}

async fn not_found(state: Data, request: HttpRequest) -> HttpResponse {
    authorize_or_return!(state, request);
    text_response(404, "404 page not found\n")
}

async fn health_endpoint(state: Data, request: HttpRequest) -> HttpResponse {
    authorize_or_return!(state, request);
    match trireme_service::endpoints::handle(&state.health, request.path(), request.query_string()).await {
        Some(response) => {
            let code = actix_web::http::StatusCode::from_u16(response.status).unwrap_or_default();
            HttpResponse::build(code).content_type(response.content_type).body(response.body)
        }
        None => text_response(404, "404 page not found\n"),
    }
}

async fn metrics(state: Data, request: HttpRequest) -> HttpResponse {
    authorize_or_return!(state, request);
    stats::kubelet_metrics(&state).await
}

async fn named_metrics(state: Data, request: HttpRequest, name: web::Path<String>) -> HttpResponse {
    authorize_or_return!(state, request);
    stats::named_metrics(&state, &name).await
}

/// As Go's router does, since the links of a listing are relative. The API server's proxy adds its prefix.
async fn redirect_to_system_logs(state: Data, request: HttpRequest) -> HttpResponse {
    authorize_or_return!(state, request);
    let location = request.uri().query().map_or_else(|| "/logs/".to_owned(), |query| format!("/logs/?{query}"));
    HttpResponse::MovedPermanently().insert_header((LOCATION, location)).finish()
}

async fn system_logs(state: Data, request: HttpRequest, path: web::Path<String>) -> HttpResponse {
    authorize_or_return!(state, request);
    if !state.host.config.system_log_handler {
        return text_response(405, "logs endpoint is disabled.\n");
    }
    system_logs::serve(state.host.config.host_paths.clone(), path.into_inner()).await
}

async fn pods(state: Data, request: HttpRequest) -> HttpResponse {
    authorize_or_return!(state, request);
    let items: Vec<Pod> = match state.manager.send(Query::All).await {
        Ok(pods) => pods.into_iter().map(|pod| (*pod).clone()).collect(),
        Err(error) => return text_response(500, error.to_string()),
    };
    let list = k8s_openapi::List { items, metadata: Default::default() };
    HttpResponse::Ok().json(list)
}

async fn running_pods(state: Data, request: HttpRequest) -> HttpResponse {
    authorize_or_return!(state, request);
    let cri = &state.host.cri;
    match futures::try_join!(cri.list_pod_sandboxes(None), cri.list_containers(None)) {
        Ok((sandboxes, containers)) => HttpResponse::Ok().json(running_pods::list(&sandboxes, &containers)),
        Err(error) => text_response(500, error.to_string()),
    }
}

async fn stats(state: Data, request: HttpRequest) -> HttpResponse {
    authorize_or_return!(state, request);
    stats::summary(&state, &request).await
}

/// The path parameters.
#[derive(Debug, serde::Deserialize)]
struct ContainerPath {
    namespace: String,
    pod: String,
    #[serde(default)]
    uid: Option<String>,
    #[serde(default)]
    container: String,
}

async fn find_pod(state: &State, path: &ContainerPath) -> std::result::Result<Arc<Pod>, HttpResponse> {
    let query = Query::Find { namespace: path.namespace.clone(), name: path.pod.clone(), uid: path.uid.clone() };
    match state.manager.send(query).await {
        Ok(found) => {
            found.into_iter().next().ok_or_else(|| text_response(404, format!("pod \"{}\" does not exist\n", path.pod)))
        }
        Err(error) => Err(text_response(500, error.to_string())),
    }
}

/// The ID of a running container. As upstream, an exited container is not found.
async fn running_container_id(cri: &Cri, pod: &Pod, container: &str) -> std::result::Result<String, HttpResponse> {
    let state = cri.pod_state(view::uid(pod)).await.map_err(|error| text_response(500, error.to_string()))?;
    match state.latest(container) {
        Some(run) if run.stage == Stage::Running => Ok(run.id.clone()),
        _ => Err(text_response(500, format!("container not found (\"{container}\")"))),
    }
}

async fn pod_sockets(state: Data, request: HttpRequest, path: web::Path<ContainerPath>) -> HttpResponse {
    authorize_or_return!(state, request);
    socket_tables(&state, &path).await.map_or_else(|error| error, |tables| HttpResponse::Ok().json(tables.listeners()))
}

async fn pod_connections(state: Data, request: HttpRequest, path: web::Path<ContainerPath>) -> HttpResponse {
    authorize_or_return!(state, request);
    socket_tables(&state, &path).await.map_or_else(|error| error, |tables| HttpResponse::Ok().json(tables.outgoing()))
}

async fn socket_tables(state: &Data, path: &ContainerPath) -> std::result::Result<Tables, HttpResponse> {
    let uid = view::uid(&*find_pod(state, path).await?).to_owned();
    let containers = state.host.cri.list_containers(Some(&uid)).await;
    let containers =
        containers.map_err(|error| text_response(500, format!("failed to list the Pod's containers: {error}\n")))?;
    let running = containers.into_iter().filter(|container| container.state() == ContainerState::ContainerRunning);
    let ids = Vec::from_iter(running.map(|container| container.id));
    if ids.is_empty() {
        return Err(text_response(500, "no container of the Pod is running\n"));
    }

    let tables = Tables::read(&state.host.cri, state.host.cgroups.reader(), uid, ids).await;
    tables.ok_or_else(|| text_response(500, "the node sees no process of the Pod, which may run in a VM\n"))
}

async fn container_logs(
    state: Data,
    request: HttpRequest,
    path: web::Path<ContainerPath>,
    query: web::Query<logs::Parameters>,
) -> HttpResponse {
    authorize_or_return!(state, request);
    let pod = match find_pod(&state, &path).await {
        Ok(pod) => pod,
        Err(response) => return response,
    };
    if view::container(&pod, &path.container).is_none() {
        return text_response(404, format!("container \"{}\" not found in pod \"{}\"\n", path.container, path.pod));
    }
    let options = match Options::from_parameters(&query) {
        Ok(options) => options,
        Err(message) => return text_response(422, message),
    };
    let log_file = match LogFile::find(&state.host.cri, &pod, &path.container, query.previous()).await {
        Ok(log_file) => log_file,
        Err(message) => return text_response(400, message),
    };
    let stream = logs::stream(state.host.cri.clone(), log_file, options);
    HttpResponse::Ok().content_type("text/plain; charset=utf-8").streaming(stream)
}

async fn exec(state: Data, request: HttpRequest, body: web::Payload, path: web::Path<ContainerPath>) -> HttpResponse {
    authorize_or_return!(state, request);
    let target = async {
        remote::validate_streams(&request)?;
        let pod = find_pod(&state, &path).await?;
        running_container_id(&state.host.cri, &pod, &path.container).await
    };
    match target.await {
        Ok(id) => remote::exec(&state.host.cri, &request, body, id).await,
        Err(response) => response,
    }
}

async fn attach(state: Data, request: HttpRequest, body: web::Payload, path: web::Path<ContainerPath>) -> HttpResponse {
    authorize_or_return!(state, request);
    let target = async {
        remote::validate_streams(&request)?;
        let pod = find_pod(&state, &path).await?;
        let tty = view::container(&pod, &path.container).is_some_and(|(_, container)| container.tty == Some(true));
        Ok::<_, HttpResponse>((running_container_id(&state.host.cri, &pod, &path.container).await?, tty))
    };
    match target.await {
        Ok((id, tty)) => remote::attach(&state.host.cri, &request, body, id, tty).await,
        Err(response) => response,
    }
}

async fn port_forward(
    state: Data,
    request: HttpRequest,
    body: web::Payload,
    path: web::Path<ContainerPath>,
) -> HttpResponse {
    authorize_or_return!(state, request);
    let found = match remote::validate_ports(&request) {
        Ok(()) => find_pod(&state, &path).await,
        Err(response) => Err(response),
    };
    let pod = match found {
        Ok(pod) => pod,
        Err(response) => return response,
    };
    let pod_state = match state.host.cri.pod_state(view::uid(&pod)).await {
        Ok(pod_state) => pod_state,
        Err(error) => return text_response(500, error.to_string()),
    };
    match pod_state.sandboxes.first().filter(|sandbox| sandbox.ready) {
        Some(sandbox) => remote::port_forward(&state.host.cri, &request, body, sandbox.id.clone()).await,
        None => text_response(500, format!("pod \"{}\" has no sandbox that is ready", path.pod)),
    }
}

#[derive(Debug, serde::Deserialize)]
struct Command {
    #[serde(default)]
    cmd: String,
}

async fn run(
    state: Data,
    request: HttpRequest,
    path: web::Path<ContainerPath>,
    query: web::Query<Command>,
) -> HttpResponse {
    authorize_or_return!(state, request);
    let target = async {
        let pod = find_pod(&state, &path).await?;
        running_container_id(&state.host.cri, &pod, &path.container).await
    };
    let id = match target.await {
        Ok(id) => id,
        Err(response) => return response,
    };
    let command: Vec<String> = query.cmd.split(' ').map(str::to_owned).collect();
    match state.host.cri.exec_sync(&id, &command, Duration::ZERO).await {
        Ok(response) => {
            let mut output = response.stdout.to_vec();
            output.extend_from_slice(&response.stderr);
            HttpResponse::Ok().body(output)
        }
        Err(error) => text_response(500, error.to_string()),
    }
}
