//! An in-memory API server on loopback, for testing a service's loop without a cluster.
//!
//! It lists, watches and creates objects of any resource, and gets Pods, binds them and patches their status. It has no
//! defaults, validation, selectors or namespaced lists, and responds to every other request with 404.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::WatchStream;

type Body = BoxBody<Bytes, Infallible>;

/// A handle to the server, which runs until its runtime shuts down.
#[derive(Debug, Clone)]
pub struct MockApi {
    /// Every write. The revision of each is its position, counted from 1.
    log: watch::Sender<Vec<Write>>,
    /// Whether write requests are being held back.
    paused: watch::Sender<bool>,
    /// The resource or subresource of each create request that has arrived.
    received: watch::Sender<Vec<String>>,
    directory: Arc<tempfile::TempDir>,
}

#[derive(Debug, Clone)]
struct Write {
    resource: String,
    event: &'static str,
    object: Value,
}

impl MockApi {
    /// Starts an empty server.
    ///
    /// # Errors
    /// No port could be bound, or the kubeconfig could not be written.
    pub async fn start() -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let api = Self {
            log: watch::Sender::default(),
            paused: watch::Sender::default(),
            received: watch::Sender::default(),
            directory: Arc::new(tempfile::tempdir()?),
        };
        std::fs::write(api.kubeconfig(), kubeconfig(listener.local_addr()?).to_string())?;
        tokio::spawn(api.clone().accept(listener));
        Ok(api)
    }

    /// The path of a kubeconfig for this server.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.directory.path().join("kubeconfig")
    }

    /// Creates or replaces an object, and returns it as stored. `resource` is a plural such as "pods".
    pub fn put(&self, resource: &str, mut object: Value) -> Value {
        self.log.send_modify(|log| {
            let revision = log.len() + 1;
            let metadata = &mut object["metadata"];
            if metadata["name"].is_null() {
                metadata["name"] = format!("{}{revision}", metadata["generateName"].as_str().unwrap_or("")).into();
            }
            if metadata["uid"].is_null() {
                metadata["uid"] = format!("uid-{revision}").into();
            }
            metadata["resourceVersion"] = revision.to_string().into();
            let exists = log.iter().any(|write| write.resource == resource && same_name(&write.object, &object));
            let event = if exists { "MODIFIED" } else { "ADDED" };
            log.push(Write { resource: resource.to_owned(), event, object: object.clone() });
        });
        object
    }

    /// The current objects of a resource.
    #[must_use]
    pub fn list(&self, resource: &str) -> Vec<Value> {
        current_objects(&self.log.borrow(), resource)
    }

    /// Holds back write requests before they take effect, or lets them continue.
    pub fn pause_writes(&self, paused: bool) {
        self.paused.send_replace(paused);
    }

    /// How many create requests have arrived for a resource or subresource, such as "pods" or "binding".
    #[must_use]
    pub fn creates_received(&self, resource: &str) -> usize {
        self.received.borrow().iter().filter(|received| *received == resource).count()
    }

    async fn accept(self, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            let api = self.clone();
            let service = service_fn(move |request| api.clone().respond(request));
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    }

    async fn respond(self, request: Request<Incoming>) -> anyhow::Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let parameter = |name: &str| {
            let mut pairs = head.uri.query()?.split('&').filter_map(|pair| pair.split_once('='));
            pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
        };
        let prefix_segments = if head.uri.path().starts_with("/api/") { 3 } else { 4 };
        let path: Vec<&str> = head.uri.path().split('/').skip(prefix_segments).collect();
        match (&head.method, path.as_slice()) {
            (&Method::GET, [resource]) if parameter("watch").is_some() => {
                Ok(self.watch(resource, parameter("resourceVersion").unwrap_or("0").parse()?))
            }
            (&Method::GET, [resource]) => {
                let log = self.log.borrow();
                let metadata = json!({"resourceVersion": log.len().to_string()});
                Ok(respond_with(
                    StatusCode::OK,
                    &json!({"metadata": metadata, "items": current_objects(&log, resource)}),
                ))
            }
            (&Method::POST, ["namespaces", namespace, target @ ..]) => {
                let mut object: Value = serde_json::from_slice(&body.collect().await?.to_bytes())?;
                object["metadata"]["namespace"] = json!(namespace);
                self.received.send_modify(|received| received.extend(target.last().map(ToString::to_string)));
                self.paused.subscribe().wait_for(|paused| !paused).await?;
                Ok(match target {
                    [resource] => respond_with(StatusCode::CREATED, &self.put(resource, object)),
                    ["pods", _, "binding"] => self.bind(&object),
                    _ => not_found(),
                })
            }
            (&Method::GET, ["namespaces", namespace, "pods", name]) => {
                Ok(self.pod(namespace, name).map_or_else(not_found, |pod| respond_with(StatusCode::OK, &pod)))
            }
            (&Method::PATCH, ["namespaces", namespace, "pods", name, "status"]) => {
                let patch = serde_json::from_slice(&body.collect().await?.to_bytes())?;
                self.paused.subscribe().wait_for(|paused| !paused).await?;
                Ok(self.pod(namespace, name).map_or_else(not_found, |pod| self.patch_status(pod, &patch)))
            }
            _ => Ok(not_found()),
        }
    }

    fn watch(&self, resource: &str, mut sent: usize) -> Response<Body> {
        let (log, resource) = (self.log.subscribe(), resource.to_owned());
        let chunks = WatchStream::new(log).filter_map(move |log| {
            let writes = log.iter().skip(sent).filter(|write| write.resource == resource);
            let lines: String = writes.map(Write::line).collect();
            sent = log.len();
            (!lines.is_empty()).then(|| Ok(Frame::data(Bytes::from(lines))))
        });
        Response::new(BoxBody::new(StreamBody::new(chunks)))
    }

    fn pod(&self, namespace: &str, name: &str) -> Option<Value> {
        let wanted = json!({"metadata": {"namespace": namespace, "name": name}});
        self.list("pods").into_iter().find(|pod| same_name(pod, &wanted))
    }

    /// Replaces the whole status, unless the patch is for another version.
    fn patch_status(&self, mut pod: Value, patch: &Value) -> Response<Body> {
        let version = &patch["metadata"]["resourceVersion"];
        if !version.is_null() && *version != pod["metadata"]["resourceVersion"] {
            return failure(StatusCode::CONFLICT, "Conflict");
        }
        pod["status"] = patch["status"].clone();
        respond_with(StatusCode::OK, &self.put("pods", pod))
    }

    fn bind(&self, binding: &Value) -> Response<Body> {
        let Some(mut pod) = self.list("pods").into_iter().find(|pod| same_name(pod, binding)) else {
            return not_found();
        };
        pod["spec"]["nodeName"] = binding["target"]["name"].clone();
        self.put("pods", pod);
        respond_with(StatusCode::CREATED, &json!({"kind": "Status", "status": "Success", "code": 201}))
    }
}

impl Write {
    /// The write as a line of a watch response.
    fn line(&self) -> String {
        format!("{}\n", json!({"type": self.event, "object": self.object}))
    }
}

fn current_objects(log: &[Write], resource: &str) -> Vec<Value> {
    let mut objects: Vec<Value> = Vec::new();
    for write in log.iter().filter(|write| write.resource == resource) {
        objects.retain(|object| !same_name(object, &write.object));
        objects.push(write.object.clone());
    }
    objects
}

fn same_name(a: &Value, b: &Value) -> bool {
    ["namespace", "name"].iter().all(|field| a["metadata"][field] == b["metadata"][field])
}

fn kubeconfig(address: SocketAddr) -> Value {
    json!({
        "current-context": "mock",
        "contexts": [{"name": "mock", "context": {"cluster": "mock"}}],
        "clusters": [{"name": "mock", "cluster": {"server": format!("http://{address}")}}],
    })
}

fn respond_with(status: StatusCode, body: &Value) -> Response<Body> {
    let mut response = Response::new(Full::new(Bytes::from(body.to_string())).boxed());
    *response.status_mut() = status;
    response
}

fn not_found() -> Response<Body> {
    failure(StatusCode::NOT_FOUND, "NotFound")
}

fn failure(code: StatusCode, reason: &str) -> Response<Body> {
    let status =
        json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": reason, "code": code.as_u16()});
    respond_with(code, &status)
}
