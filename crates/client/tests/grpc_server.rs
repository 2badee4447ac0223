//! The gRPC endpoint of the fake server.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::pin::Pin;

use futures::{Stream, StreamExt as _, TryStreamExt as _};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status, Streaming};
use trireme_proto::resources::v1 as proto;
use trireme_proto::resources::v1::resources_server::{Resources, ResourcesServer};
use trireme_proto::resources::v1::watch_event::Type;
use trireme_proto::resources::v1::watch_request::Request as Command;
use trireme_proto::trireme::writes::v1::writes_server::{Writes, WritesServer};
use trireme_proto::trireme::writes::v1::{Outcome, Write};

use crate::fake::{ApiRequest, FakeServer, ShardFilter, revision_of};

pub(crate) async fn serve(fake: FakeServer) -> SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tonic::transport::Server::builder()
        .add_service(WritesServer::new(Service(fake.clone())))
        .add_service(ResourcesServer::new(Service(fake)));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    address
}

struct Service(FakeServer);

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn to_grpc_status(status: &trireme_machinery::status::Status) -> Status {
    let details = serde_json::to_vec(status).unwrap();
    Status::with_details(tonic::Code::Aborted, status.message.clone(), details.into())
}

fn to_api_request(request: proto::Request, trace: String) -> ApiRequest {
    ApiRequest {
        verb: request.verb,
        resource: request.resource,
        namespace: request.namespace,
        name: request.name,
        subresource: request.subresource,
        options: serde_json::from_slice(&request.options).unwrap_or(Value::Null),
        body: serde_json::from_slice(&request.body).unwrap_or(Value::Null),
        fence: request.fence.map(|f| (f.claim, f.epoch)),
        cause: trace,
        authorization: String::new(),
    }
}

fn shards(request: &proto::Request) -> ShardFilter {
    let options: Value = serde_json::from_slice(&request.options).unwrap_or_default();
    ShardFilter::parse(options["shardSelector"].as_str())
}

fn cause(trace: &str) -> Option<proto::Cause> {
    let nanos = jiff::Timestamp::now().as_nanosecond() as i64;
    (!trace.is_empty()).then(|| proto::Cause {
        cause: trace.into(),
        intent: trace.into(),
        cause_unix_nanos: nanos,
        intent_unix_nanos: nanos,
        inferred: false,
    })
}

#[tonic::async_trait]
impl Writes for Service {
    type SubmitStream = ResponseStream<Outcome>;

    async fn submit(&self, call: Request<Streaming<Write>>) -> Result<Response<Self::SubmitStream>, Status> {
        let (metadata, _, writes) = call.into_parts();
        let fake = self.0.clone();
        let outcomes = writes.map_ok(move |write| {
            fake.streamed.send_modify(|streamed| streamed.push(write.request.is_some()));
            let service = Self(fake.clone());
            let mut metadata = metadata.clone();
            metadata.insert("traceparent", write.traceparent.parse().unwrap());
            async move {
                let Some(request) = write.request else { return Ok(Outcome::default()) };
                service.0.writes_blocked.subscribe().wait_for(|blocked| !blocked).await.unwrap();
                let mut outcome = Outcome { id: write.id, ..Outcome::default() };
                match service.r#do(Request::from_parts(metadata, Default::default(), request)).await {
                    Ok(answer) => outcome.answer = Some(answer.into_inner()),
                    Err(status) => outcome.status = status.details().to_vec().into(),
                }
                Ok(outcome)
            }
        });
        let mut disconnects = self.0.disconnect.subscribe();
        let disconnected = async move { disconnects.changed().await.is_ok() };
        let failure = futures::stream::iter([Err(Status::unauthenticated("the stream has ended"))]);
        Ok(Response::new(outcomes.try_buffer_unordered(usize::MAX).take_until(disconnected).chain(failure).boxed()))
    }
}

#[tonic::async_trait]
impl Resources for Service {
    type ListStream = ResponseStream<proto::ListChunk>;
    type WatchStream = ResponseStream<proto::WatchEvent>;

    async fn r#do(&self, request: Request<proto::Request>) -> Result<Response<proto::Answer>, Status> {
        let trace = request.metadata().get("traceparent").and_then(|t| t.to_str().ok()).unwrap_or_default().to_owned();
        let authorization =
            request.metadata().get("authorization").and_then(|a| a.to_str().ok()).unwrap_or_default().to_owned();
        let mut api_request = to_api_request(request.into_inner(), trace);
        api_request.authorization = authorization;
        let (object, revision) = self.0.handle(api_request).map_err(|s| to_grpc_status(&s))?;
        let body = serde_json::to_vec(&object).unwrap().into();
        Ok(Response::new(proto::Answer { body, revision, code: 200, ..Default::default() }))
    }

    async fn list(&self, request: Request<proto::Request>) -> Result<Response<Self::ListStream>, Status> {
        let request = request.into_inner();
        let shards = shards(&request);
        let (items, revision) = self.0.serve_list(&request.resource, &request.namespace, &shards).await;
        let mut chunks: Vec<_> = items
            .chunks(2)
            .map(|items| proto::ListChunk {
                items: items
                    .iter()
                    .map(|(object, trace)| proto::Item {
                        object: serde_json::to_vec(object).unwrap().into(),
                        revision: revision_of(object),
                        cause: cause(trace),
                    })
                    .collect(),
                revision,
                ..Default::default()
            })
            .collect();
        chunks.push(proto::ListChunk { revision, last: true, ..Default::default() });
        Ok(Response::new(Box::pin(futures::stream::iter(chunks.into_iter().map(Ok)))))
    }

    async fn watch(
        &self,
        request: Request<Streaming<proto::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(serve_watches(self.0.clone(), request.into_inner(), sender));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

type EventSender = mpsc::Sender<Result<proto::WatchEvent, Status>>;

async fn serve_watches(fake: FakeServer, mut requests: Streaming<proto::WatchRequest>, out: EventSender) {
    let (mut changed, mut disconnect, mut held) =
        (fake.changed.subscribe(), fake.disconnect.subscribe(), fake.paused_resource.subscribe());
    let mut watches: HashMap<u64, (String, i64, ShardFilter)> = HashMap::new();
    let mut awaiting_progress: Vec<u64> = Vec::new();
    loop {
        let held_resource = *held.borrow_and_update();
        changed.mark_unchanged();
        for (id, (resource, last_revision, shards)) in
            watches.iter_mut().filter(|(_, (resource, ..))| held_resource != Some(resource.as_str()))
        {
            if !send_new_events(&fake, *id, resource, last_revision, shards, &out).await {
                return;
            }
        }
        watches.retain(|_, (_, last_revision, _)| *last_revision >= 0);
        for id in std::mem::take(&mut awaiting_progress) {
            let Some((resource, last_revision, shards)) = watches.get_mut(&id) else { continue };
            if held_resource == Some(resource.as_str()) {
                awaiting_progress.push(id);
                continue;
            }
            let revision = fake.revision();
            if !send_new_events(&fake, id, resource, last_revision, shards, &out).await {
                return;
            }
            let event = proto::WatchEvent { id, r#type: Type::Progress.into(), revision, ..Default::default() };
            if out.send(Ok(event)).await.is_err() {
                return;
            }
        }
        tokio::select! {
            command = requests.message() => match command {
                Ok(Some(command)) => match command.request {
                    Some(Command::Open(command)) => {
                        let selection = command.selection.unwrap();
                        let options: Value = serde_json::from_slice(&selection.options).unwrap();
                        let from = options["resourceVersion"].as_str().unwrap().parse().unwrap();
                        let shards = shards(&selection);
                        watches.insert(command.id, (selection.resource, from, shards));
                    }
                    Some(Command::Close(command)) => { watches.remove(&command.id); }
                    Some(Command::Progress(command)) => {
                        awaiting_progress.push(command.id);
                        fake.count_progress_request();
                    }
                    None => {}
                },
                _ => return,
            },
            _ = changed.changed() => {}
            _ = held.changed() => {}
            _ = disconnect.changed() => {
                let _ = out.send(Err(Status::unavailable("disconnected"))).await;
                return;
            }
        }
    }
}

async fn send_new_events(
    fake: &FakeServer,
    id: u64,
    resource: &str,
    last_revision: &mut i64,
    shards: &ShardFilter,
    out: &EventSender,
) -> bool {
    let events = match fake.events_since(*last_revision, resource) {
        Ok((events, _)) => events,
        Err(status) => {
            *last_revision = -1;
            let object = serde_json::to_vec(&status).unwrap().into();
            let event = proto::WatchEvent { id, r#type: Type::Error.into(), object, ..Default::default() };
            return out.send(Ok(event)).await.is_ok();
        }
    };
    for change in events {
        let kind = match change.kind {
            "ADDED" => Type::Added,
            "MODIFIED" => Type::Modified,
            _ => Type::Deleted,
        };
        *last_revision = change.revision;
        if !shards.selects(resource, &change.object) {
            continue;
        }
        let event = proto::WatchEvent {
            id,
            r#type: kind.into(),
            object: serde_json::to_vec(&change.object).unwrap().into(),
            revision: change.revision,
            cause: cause(&change.cause),
        };
        if out.send(Ok(event)).await.is_err() {
            return false;
        }
    }
    true
}
