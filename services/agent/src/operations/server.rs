//! Serves `trireme.agent.v1.Machine` on a Unix socket.

use std::{
    fs,
    io::{self, Read},
    net::Ipv4Addr,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    sync::Arc,
};

use anyhow::Context as _;
use bytes::{Buf as _, Bytes};
use nix::unistd::Uid;
use tokio::{net::UnixListener, runtime::Handle, sync::mpsc};
use tokio_stream::wrappers::{UnboundedReceiverStream, UnixListenerStream};
use tonic::{
    Request, Response, Status, Streaming,
    service::InterceptorLayer,
    transport::{Server, server::UdsConnectInfo},
};
use trireme_lifecycle::{Output, Progress, membership, nodes::pooled, rotation, specification};
use trireme_machine::{
    api::{SOCKET, SocketAddress},
    images,
    state::{PooledNode, StateDir},
};
use trireme_proto::trireme::agent::v1::{
    self as proto, ArchivePart, ConfigureRequest, CreateNodeRequest, DeleteNodeRequest, Empty, InstallCaRequest,
    InstallKeysRequest, ListNodesResponse, LoadImageResponse, OpenControlPlaneRequest, RemoveMachineRequest,
    RotateKeysRequest,
    machine_server::{Machine, MachineServer},
};
use trireme_service::tasks::{self, OnPanic, Tasks};
use trireme_telemetry::{Kind, SpanExt as _, TraceParent};

use super::Operations;

const SERVICE: &str = "trireme.agent.v1.Machine";
const MAX_MESSAGE_BYTES: usize = 2 << 20;

type Lines = UnboundedReceiverStream<tonic::Result<proto::Progress>>;

pub(super) fn start(operations: Operations, tasks: &Tasks) -> anyhow::Result<()> {
    let address = SocketAddress::open(&operations.state.processes().directory().join(SOCKET))?;
    // Only one agent runs at a time, so an existing socket is a predecessor's.
    let _absent = fs::remove_file(address.path());
    let listener = UnixListener::bind(address.path())?;
    fs::set_permissions(address.path(), fs::Permissions::from_mode(0o600))?;
    let service = MachineServer::new(operations).max_decoding_message_size(MAX_MESSAGE_BYTES);
    tasks.spawn_until_shutdown("agent socket", OnPanic::Log, async move {
        let server = Server::builder().layer(InterceptorLayer::new(authorize));
        if let Err(error) = server.serve_with_incoming(service, UnixListenerStream::new(listener)).await {
            tracing::warn!(%error, "failed to serve the agent's socket");
        }
    });
    Ok(())
}

fn authorize(request: Request<()>) -> tonic::Result<Request<()>> {
    let caller = request.extensions().get::<UdsConnectInfo>().and_then(|connection| connection.peer_cred);
    match caller.map(|caller| Uid::from_raw(caller.uid())) {
        Some(uid) if uid.is_root() || uid == Uid::effective() => Ok(request),
        _ => Err(Status::permission_denied("only root and the agent's own user may call it")),
    }
}

fn restarting() -> Status {
    Status::aborted("the agent is about to restart")
}

impl Operations {
    /// Starts an operation, in a span that continues the caller's trace.
    fn begin<M, T, F>(
        &self,
        method: &str,
        request: Request<M>,
        work: F,
    ) -> tonic::Result<impl Future<Output = tonic::Result<T>> + use<M, T, F>>
    where
        M: Send + 'static,
        T: Send + 'static,
        F: FnOnce(&StateDir, M) -> anyhow::Result<T> + Send + 'static,
    {
        let parent = request.metadata().get("traceparent").and_then(|value| TraceParent::parse(value.to_str().ok()?));
        let span =
            trireme_telemetry::span(format!("{SERVICE}/{method}")).kind(Kind::Server).parent(parent.into()).start();
        let message = request.into_inner();
        let result = self.spawn(span.clone(), move |state| work(state, message)).ok_or_else(restarting)?;
        Ok(async move {
            result.await.map_err(|error| {
                // The text may quote a service's log.
                span.fail("the operation failed");
                Status::failed_precondition(format!("{error:#}"))
            })
        })
    }

    /// Runs an operation without a result.
    async fn run<M: Send + 'static>(
        &self,
        method: &str,
        request: Request<M>,
        work: fn(&StateDir, M) -> anyhow::Result<()>,
    ) -> tonic::Result<Response<Empty>> {
        self.begin(method, request, work)?.await.map(|()| Response::new(Empty::default()))
    }

    /// Runs an operation that reports its progress. Its few lines need no limit.
    fn stream<M: Send + 'static>(
        &self,
        method: &str,
        request: Request<M>,
        work: fn(&StateDir, M, &Progress) -> anyhow::Result<()>,
    ) -> tonic::Result<Response<Lines>> {
        let (sender, lines) = mpsc::unbounded_channel();
        let progress = Progress::new(Arc::new(Caller(sender.clone())));
        let result = self.begin(method, request, move |state, message| {
            let caller = progress.clone();
            trireme_machine::notices::redirect(move |line| caller.line(line));
            work(state, message, &progress)
        })?;
        tasks::detach(async move {
            if let Err(status) = result.await {
                let _disconnected = sender.send(Err(status));
            }
        });
        Ok(Response::new(lines.into()))
    }
}

#[tonic::async_trait]
impl Machine for Operations {
    type ConfigureStream = Lines;
    type OpenControlPlaneStream = Lines;
    type RemoveMachineStream = Lines;
    type RotateKeysStream = Lines;

    async fn ping(&self, _: Request<Empty>) -> tonic::Result<Response<Empty>> {
        if self.running.is_closed() { Err(restarting()) } else { Ok(Response::new(Empty::default())) }
    }

    async fn configure(&self, request: Request<ConfigureRequest>) -> tonic::Result<Response<Lines>> {
        self.stream("Configure", request, |state, request, progress| {
            let set = request.set.into_iter().collect();
            specification::configure(state, &set, &request.unset, Path::new(&request.directory), progress)
        })
    }

    async fn open_control_plane(&self, request: Request<OpenControlPlaneRequest>) -> tonic::Result<Response<Lines>> {
        self.stream("OpenControlPlane", request, |state, request, progress| {
            membership::enable::run(state, request.address.parse::<Ipv4Addr>().context("the address")?, progress)
        })
    }

    async fn remove_machine(&self, request: Request<RemoveMachineRequest>) -> tonic::Result<Response<Lines>> {
        self.stream("RemoveMachine", request, |state, request, progress| {
            progress.result(&membership::remove::remove(state, &request.name, request.force)?)
        })
    }

    async fn rotate_keys(&self, request: Request<RotateKeysRequest>) -> tonic::Result<Response<Lines>> {
        self.stream("RotateKeys", request, |state, request, progress| match request.finish {
            true => rotation::drop_old_keys(state, request.force, progress),
            false => rotation::switch(state, progress),
        })
    }

    async fn install_keys(&self, request: Request<InstallKeysRequest>) -> tonic::Result<Response<Empty>> {
        self.run("InstallKeys", request, |state, request| {
            rotation::control_plane::accept(state, request.encrypted.into())
        })
        .await
    }

    async fn install_ca(&self, request: Request<InstallCaRequest>) -> tonic::Result<Response<Empty>> {
        self.run("InstallCa", request, |state, request| rotation::node::accept(state, request.bundle)).await
    }

    async fn load_image(&self, request: Request<Streaming<ArchivePart>>) -> tonic::Result<Response<LoadImageResponse>> {
        let runtime = Handle::current();
        let load = move |state: &StateDir, parts| {
            let mut archive = Archive { runtime, parts: Some(parts), part: Bytes::new() };
            let response = LoadImageResponse { nodes: images::local::load(state, &mut archive, |_| Ok(()))?.1 };
            Ok(response)
        };
        self.begin("LoadImage", request, load)?.await.map(Response::new)
    }

    /// It only reads a file, and is called too often to be traced.
    async fn list_nodes(&self, _: Request<Empty>) -> tonic::Result<Response<ListNodesResponse>> {
        let nodes = pooled::list(&self.state).map_err(|error| Status::failed_precondition(format!("{error:#}")))?;
        let response = ListNodesResponse { nodes: nodes.into_iter().collect() };
        Ok(Response::new(response))
    }

    async fn create_node(&self, request: Request<CreateNodeRequest>) -> tonic::Result<Response<Empty>> {
        self.run("CreateNode", request, |state, request| {
            pooled::create(state, PooledNode::new(request.name, request.resources.into_iter().collect()))
        })
        .await
    }

    async fn delete_node(&self, request: Request<DeleteNodeRequest>) -> tonic::Result<Response<Empty>> {
        self.run("DeleteNode", request, |state, request| pooled::delete(state, &request.name)).await
    }
}

/// The caller of an operation, who may have disconnected.
struct Caller(mpsc::UnboundedSender<tonic::Result<proto::Progress>>);

impl Caller {
    fn send(&self, text: &str, is_result: bool) {
        let line = proto::Progress { text: text.to_owned(), is_result };
        let _disconnected = self.0.send(Ok(line));
    }
}

impl Output for Caller {
    fn line(&self, text: &str) {
        self.send(text, false);
    }

    fn result(&self, text: &str) -> anyhow::Result<()> {
        self.send(text, true);
        Ok(())
    }
}

/// Reads an archive's parts on an operation's thread.
struct Archive {
    runtime: Handle,
    /// `None` after the last one.
    parts: Option<Streaming<ArchivePart>>,
    part: Bytes,
}

impl Read for Archive {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(parts) = self.parts.as_mut().filter(|_| self.part.is_empty()) {
            let part = self.runtime.block_on(parts.message()).ok().flatten();
            self.part = part.ok_or_else(|| io::Error::other("the transfer was interrupted"))?.data;
            self.parts.take_if(|_| self.part.is_empty());
        }
        (&mut self.part).reader().read(buffer)
    }
}
