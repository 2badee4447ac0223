//! The client of `trireme.agent.v1.Machine`, which the agent serves on a Unix socket.

use std::{
    fs::File,
    io,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow, bail};
use tonic::{
    Code, Request, Response, Status,
    service::interceptor::InterceptedService,
    transport::{Channel, Endpoint},
};
use trireme_proto::trireme::agent::v1::{Empty, machine_client::MachineClient};
use trireme_service::connect;
use trireme_telemetry::TraceParent;

use crate::process::{POLL_INTERVAL, Processes};

/// The name of the socket, in the directory of pid files.
pub const SOCKET: &str = "agent.sock";
/// How long the agent may take to listen again after a restart.
const RESTART_TIMEOUT: Duration = Duration::from_secs(20);

/// The generated client, which passes on the current trace.
pub type Client = MachineClient<InterceptedService<Channel, fn(Request<()>) -> tonic::Result<Request<()>>>>;

/// The address of a socket. It leads through an open directory, because an address has only 108 bytes.
pub struct SocketAddress {
    directory: File,
    name: PathBuf,
}

impl SocketAddress {
    /// The address of the socket at `path`, whose directory must exist.
    pub fn open(path: &Path) -> io::Result<Self> {
        let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?.into();
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        Ok(Self { directory: File::open(directory)?, name })
    }

    /// A short path of the socket, which is valid while `self` exists.
    pub fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.directory.as_raw_fd())).join(&self.name)
    }
}

/// A machine's agent.
pub struct Agent {
    address: SocketAddress,
}

impl Agent {
    /// The agent that listens on this socket.
    pub fn at(socket: &Path) -> anyhow::Result<Self> {
        Ok(Self { address: SocketAddress::open(socket).with_context(|| socket.display().to_string())? })
    }

    /// The agent of a state directory.
    pub fn of(processes: &Processes) -> anyhow::Result<Self> {
        let stopped = "this machine's agent is not running; start it with `trireme up` or `trireme agent`";
        processes.pid(crate::process::AGENT).context(stopped)?;
        Self::at(&processes.directory().join(SOCKET))
    }

    /// A client for a call that cannot be repeated.
    pub fn client(&self) -> Client {
        let channel = connect::unix_channel(&Endpoint::from_static("http://agent.localhost"), self.address.path());
        MachineClient::with_interceptor(channel, add_trace)
    }

    /// Makes a call, and repeats it while the agent restarts.
    pub async fn call<T, F>(&self, call: impl Fn(Client) -> F) -> anyhow::Result<T>
    where
        F: Future<Output = tonic::Result<Response<T>>>,
    {
        let mut first_failure = None;
        loop {
            let status = match call(self.client()).await {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => status,
            };
            match status.code() {
                Code::Aborted => first_failure = None,
                Code::Unavailable | Code::Unknown | Code::Cancelled => {
                    if first_failure.get_or_insert_with(Instant::now).elapsed() > RESTART_TIMEOUT {
                        bail!(
                            "this machine's agent does not respond; restart it with `trireme up` or `systemctl restart`"
                        );
                    }
                }
                _ => return Err(error(status)),
            }
            tokio::time::sleep(POLL_INTERVAL * 5).await;
        }
    }

    /// Waits until the agent accepts calls, and has completed a restart that was due.
    pub async fn ping(&self) -> anyhow::Result<()> {
        self.call(|mut client| async move { client.ping(Empty::default()).await }).await.map(drop)
    }
}

/// The error of a call, for the user.
pub fn error(status: Status) -> anyhow::Error {
    match status.code() {
        Code::FailedPrecondition => anyhow!("{}", status.message()),
        _ => anyhow!("the call to the agent failed: {}", status.message()),
    }
}

/// The `traceparent` of a request to an agent: the current span, or else the one that this process has inherited in the
/// variable `TRACEPARENT`.
pub fn trace_parent() -> Option<String> {
    let inherited = || TraceParent::parse(&std::env::var("TRACEPARENT").ok()?);
    trireme_telemetry::current().or_else(inherited).map(|parent| parent.to_string())
}

fn add_trace(mut request: Request<()>) -> tonic::Result<Request<()>> {
    if let Some(value) = trace_parent().and_then(|parent| parent.parse().ok()) {
        request.metadata_mut().insert("traceparent", value);
    }
    Ok(request)
}
