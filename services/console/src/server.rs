//! Accepts connections, and routes their requests.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use http::header::AUTHORIZATION;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::Instrument as _;
use trireme_inspect::access::{Api, RequestBody};
use trireme_machinery::status::{Reason, Status};
use trireme_service::actor::{self, Address, Limits};
use trireme_service::connect::Stream;
use trireme_service::tasks;
use trireme_telemetry::attributes::USER;
use trireme_telemetry::{Kind, Parent, span};

use crate::login::{self, Receiver};
use crate::response::{self, Request, Response, upstream_error};
use crate::sessions::{CreateLink, End, Find, Redeem, Session, Sessions};
use crate::{actors, assets, guard, inspect, proxy, streams};

const MAX_CONNECTIONS: usize = 1024;
/// For a request's head, and between requests.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 22;
const SELF_REVIEW: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

/// A web console.
pub struct Console {
    sessions: Address<Sessions>,
    allowed_hosts: Vec<String>,
    receiver: Option<Receiver>,
}

impl Console {
    /// A console that only this process can sign users in to.
    #[must_use]
    pub fn private() -> Self {
        let sessions = actor::spawn("sessions", Sessions::default, Limits::default());
        Self { sessions, allowed_hosts: Vec::new(), receiver: None }
    }

    pub(crate) fn shared(receiver: Receiver, allowed_hosts: Vec<String>) -> Self {
        Self { allowed_hosts, receiver: Some(receiver), ..Self::private() }
    }

    /// Returns the code of a link that signs in the user of `api`.
    ///
    /// # Errors
    /// The API server does not authenticate that user, or the binary was built without the console.
    pub async fn create_code(&self, api: Api) -> Result<String, Status> {
        assets::check()?;
        let review = Some(RequestBody::new("application/json", &json!({})));
        let review = api.call(Method::POST, SELF_REVIEW, "application/json", review).await.map_err(upstream_error)?;
        let user = review.body["status"]["userInfo"]["username"].as_str().filter(|user| *user != "system:anonymous");
        let user = user.ok_or_else(|| Status::unauthorized("the kubeconfig has no credentials"))?.to_owned();
        let code = self.sessions.send(CreateLink(Session::new(api, user))).await.map_err(Status::internal)?;
        code.ok_or_else(|| Status::failure(429, Reason::TooManyRequests, "the console has too many sessions"))
    }

    /// Serves connections until the future is dropped.
    pub async fn serve(self, listener: TcpListener) {
        let (console, permits) = (Arc::new(self), Arc::new(Semaphore::new(MAX_CONNECTIONS)));
        while let Ok(permit) = permits.clone().acquire_owned().await {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let console = console.clone();
            tasks::detach(async move {
                let _permit = permit;
                if let Err(error) = console.serve_connection(stream).await {
                    tracing::debug!(%error, "connection failed");
                }
            });
        }
    }

    async fn serve_connection(&self, tcp: TcpStream) -> anyhow::Result<()> {
        tcp.set_nodelay(true)?;
        let mut first = [0];
        timeout(IDLE_TIMEOUT, tcp.peek(&mut first)).await??;
        let receiver = self.receiver.as_ref().filter(|_| first == [TLS_HANDSHAKE]);
        let stream: Stream = match receiver {
            Some(receiver) => Box::new(timeout(IDLE_TIMEOUT, receiver.tls.accept(tcp)).await??),
            None => Box::new(tcp),
        };
        let service = service_fn(move |request| async move {
            let result = match receiver {
                Some(receiver) => self.create_link(receiver, request).await,
                None => self.route(request).await,
            };
            let mut response = result.unwrap_or_else(|status| response::error(&status));
            guard::add_headers(response.headers_mut());
            metrics::counter!("console_requests_total", "code" => response.status().as_str().to_owned()).increment(1);
            Ok::<_, Infallible>(response)
        });
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
        Ok(http.serve_connection(TokioIo::new(stream), service).with_upgrades().await?)
    }

    async fn create_link(&self, receiver: &Receiver, request: Request) -> Result<Response, Status> {
        if (request.method(), request.uri().path()) != (&Method::POST, login::PATH) {
            return Err(Status::bad_request("open the console with http://; TLS is for `trireme console`"));
        }
        Ok(response::json(&json!({"code": self.create_code(receiver.receive(request).await?).await?})))
    }

    async fn route(&self, request: Request) -> Result<Response, Status> {
        guard::check(request.headers(), &self.allowed_hosts)?;
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let (area, rest) = uri.path().trim_start_matches('/').split_once('/').unwrap_or_default();
        match (&method, area, rest) {
            (&Method::POST, "console", "session") => self.sign_in(request).await,
            (&Method::DELETE, "console", "session") => {
                self.sessions.send(End(token(&request))).await.map_err(Status::internal)?;
                Ok(response::json(&json!({})))
            }
            (&Method::GET, "console", "session") => {
                let session = self.authenticate(&request).await?;
                let Session { user, api, .. } = &*session;
                Ok(response::json(&json!({"user": user, "namespace": api.namespace, "cluster": api.cluster_name()})))
            }
            (&Method::GET, "console", "streams") => streams::accept(self.authenticate(&request).await?, request),
            (&Method::GET, "console", "actors") => {
                let session = self.authenticate(&request).await?;
                Ok(response::json(&actors::read(&session).await?))
            }
            (&Method::POST, "console", "actors/crash") => {
                let session = self.authenticate(&request).await?;
                Ok(response::json(&actors::crash(&session, uri.query().unwrap_or_default()).await?))
            }
            (&Method::GET, "console", route) => {
                let session = self.authenticate(&request).await?;
                let span =
                    span("inspect").parent(Parent::Root).kind(Kind::Server).attribute(USER, session.user.clone());
                let body = inspect::serve(session, route, uri.query().unwrap_or_default()).instrument(span.start());
                Ok(response::json(&body.await?))
            }
            (_, "k8s", path) => {
                let (session, query) = (self.authenticate(&request).await?, uri.query().unwrap_or_default());
                proxy::forward(&session, format!("/{path}?{query}").trim_end_matches('?'), request).await
            }
            (&Method::GET, "assets", name) => assets::file(name, request.headers()),
            (&Method::GET, ..) => assets::page(),
            _ => Err(Status::unknown_resource()),
        }
    }

    /// The body is a link's code.
    async fn sign_in(&self, request: Request) -> Result<Response, Status> {
        let code = String::from_utf8_lossy(&response::read(request.into_body(), 256).await?).into_owned();
        let token = self.sessions.send(Redeem(code)).await.map_err(Status::internal)?;
        let token = token.ok_or_else(|| Status::unauthorized("This link has been used, or has expired."))?;
        Ok(response::json(&json!({"token": token})))
    }

    fn authenticate(&self, request: &Request) -> impl Future<Output = Result<Arc<Session>, Status>> + use<'_> {
        let found = self.sessions.send(Find(token(request)));
        async { found.await.map_err(Status::internal)?.ok_or_else(|| Status::unauthorized("You are not signed in.")) }
    }
}

fn token(request: &Request) -> String {
    let bearer = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    let offered = || proxy::protocols(request.headers()).find_map(|name| name.strip_prefix(proxy::SESSION_PROTOCOL));
    bearer.or_else(offered).unwrap_or_default().to_owned()
}
