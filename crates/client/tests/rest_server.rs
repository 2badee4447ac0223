//! The REST endpoint of the fake server.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::SocketAddr;

use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use trireme_machinery::status::Status;

use crate::fake::{ApiRequest, FakeServer, ShardFilter};

type Body = BoxBody<Bytes, Infallible>;

pub(crate) async fn serve(fake: FakeServer) -> SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let fake = fake.clone();
            tokio::spawn(async move {
                let service = service_fn(move |request| {
                    let fake = fake.clone();
                    async move { Ok::<_, Infallible>(handle_http(&fake, request).await) }
                });
                let _ =
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            });
        }
    });
    address
}

fn json_response(code: u16, value: &Value) -> http::Response<Body> {
    let body = Full::new(Bytes::from(serde_json::to_vec(value).unwrap())).boxed();
    http::Response::builder().status(code).body(body).unwrap()
}

fn error_response(status: &Status) -> http::Response<Body> {
    json_response(status.code(), &serde_json::to_value(status).unwrap())
}

async fn handle_http(fake: &FakeServer, request: http::Request<Incoming>) -> http::Response<Body> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let body: Value = serde_json::from_slice(&body).unwrap_or(Value::Null);
    let url = url::Url::parse(&format!("http://x{}", head.uri)).unwrap();
    let query: HashMap<String, String> = url.query_pairs().into_owned().collect();
    let mut parts: Vec<&str> = url.path().trim_matches('/').split('/').collect();
    parts.drain(..if parts[0] == "api" { 2 } else { 3 });
    let authorization = head.headers.get("authorization").and_then(|a| a.to_str().ok()).unwrap_or_default();
    let mut api_request = ApiRequest { authorization: authorization.to_owned(), ..ApiRequest::default() };
    if parts[0] == "namespaces" && parts.len() > 2 {
        api_request.namespace = parts[1].into();
        parts.drain(..2);
    }
    api_request.resource = parts[0].into();
    api_request.name = parts.get(1).copied().unwrap_or_default().into();
    api_request.subresource = parts.get(2).copied().unwrap_or_default().into();
    match (head.method.as_str(), api_request.name.is_empty()) {
        ("GET", true) if query.contains_key("watch") => {
            // A test that has seen this request counted may disconnect it at once.
            let disconnect = fake.disconnect.subscribe();
            fake.open_watch().await;
            return watch(fake.clone(), disconnect, api_request.resource, &query);
        }
        ("GET", true) => {
            let shards = ShardFilter::parse(query.get("shardSelector").map(String::as_str));
            let (items, revision) = fake.serve_list(&api_request.resource, &api_request.namespace, &shards).await;
            let items: Vec<Value> = items.into_iter().map(|(object, _)| object).collect();
            return json_response(200, &json!({"metadata": {"resourceVersion": revision.to_string()}, "items": items}));
        }
        (method, _) => {
            api_request.verb = match method {
                "POST" => "create",
                "PUT" => "update",
                "PATCH" => "patch",
                "DELETE" => "delete",
                _ => "get",
            }
            .into();
        }
    }
    if api_request.verb == "get" {
        fake.delay_get().await;
    }
    if api_request.verb == "delete" {
        api_request.options = body
    } else {
        api_request.body = body
    }
    match fake.handle(api_request) {
        Ok((object, _)) => json_response(200, &object),
        Err(status) => error_response(&status),
    }
}

fn watch(
    fake: FakeServer,
    mut disconnect: watch::Receiver<u64>,
    resource: String,
    query: &HashMap<String, String>,
) -> http::Response<Body> {
    let mut last_revision: i64 = query["resourceVersion"].parse().unwrap();
    let shards = ShardFilter::parse(query.get("shardSelector").map(String::as_str));
    let (sender, receiver) = mpsc::channel::<Result<Frame<Bytes>, Infallible>>(1);
    tokio::spawn(async move {
        let (mut changed, mut held) = (fake.changed.subscribe(), fake.paused_resource.subscribe());
        loop {
            let _ = held.wait_for(|held| *held != Some(resource.as_str())).await;
            changed.mark_unchanged();
            let lines = match fake.events_since(last_revision, &resource) {
                Ok((events, _)) => events
                    .into_iter()
                    .map(|event| (event.revision, json!({"type": event.kind, "object": event.object})))
                    .collect(),
                Err(status) => vec![(-1, json!({"type": "ERROR", "object": status}))],
            };
            for (revision, line) in lines {
                if revision >= 0 && !shards.selects(&resource, &line["object"]) {
                    last_revision = revision;
                    continue;
                }
                let text = Bytes::from(format!("{line}\n"));
                // Split the line, so that the client must reassemble it.
                let middle = text.len() / 2;
                for part in [text.slice(..middle), text.slice(middle..)] {
                    if sender.send(Ok(Frame::data(part))).await.is_err() {
                        return;
                    }
                }
                if revision < 0 {
                    return;
                }
                last_revision = revision;
            }
            tokio::select! {
                _ = changed.changed() => {}
                _ = disconnect.changed() => return,
                () = sender.closed() => return,
            }
        }
    });
    let stream = tokio_stream::wrappers::ReceiverStream::new(receiver);
    http::Response::new(StreamBody::new(stream).boxed())
}
