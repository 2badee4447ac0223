//! Calls one store member at a time, and fails over when it returns an error or does not respond.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::TryFutureExt as _;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Code, Response};
use tower::ServiceBuilder;
use trireme_proto::etcdserverpb::cluster_client::ClusterClient;
use trireme_proto::etcdserverpb::kv_client::KvClient;
use trireme_proto::etcdserverpb::lease_client::LeaseClient;
use trireme_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use trireme_proto::etcdserverpb::watch_client::WatchClient;
use trireme_proto::etcdserverpb::{RangeRequest, RangeResponse, TxnRequest, TxnResponse};
use trireme_proto::mvccpb::KeyValue;
use trireme_proto::store::v1::ReadIndexResponse;
use trireme_proto::store::v1::store_client::StoreClient;
use trireme_proto::trireme::actors::v1::actors_client::ActorsClient;
use trireme_proto::trireme::spans::v1::spans_client::SpansClient;
use trireme_service::Backoff;
use trireme_service::tls::Reloading;
use trireme_telemetry::Hop;
use trireme_telemetry::grpc::{ClientTrace, ClientTraceService};

use super::multiplex::Multiplexer;
use crate::config::Config;
use crate::error::{Error, TOO_LARGE};

/// With several members, detecting one that is unresponsive takes no longer than replacing one that has crashed.
const FAILOVER: Timeouts =
    Timeouts { attempt: Duration::from_secs(5), connect: Duration::from_secs(1), keepalive: Duration::from_secs(1) };
/// With one, there is nowhere else to go. To reconnect and to repeat calls would only add to its load.
const SINGLE_MEMBER: Timeouts =
    Timeouts { attempt: Duration::from_secs(20), connect: Duration::from_secs(5), keepalive: Duration::from_secs(5) };
const INITIAL_BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_millis(200);
/// The number of keys per page of a long read.
const SCAN_PAGE_KEYS: i64 = 1000;

pub(super) type Transport = ClientTraceService<Channel>;

/// How long a member may be silent.
#[derive(Clone, Copy)]
struct Timeouts {
    /// The timeout of a call, after which it is sent again.
    attempt: Duration,
    /// The connection timeout. It includes TLS, because the kernel accepts connections for a stopped process.
    connect: Duration,
    /// The keepalive interval and timeout.
    keepalive: Duration,
}

impl Timeouts {
    fn for_members(count: usize) -> Self {
        if count > 1 { FAILOVER } else { SINGLE_MEMBER }
    }
}

/// One member's services.
#[derive(Clone)]
pub(crate) struct Member {
    /// The KV service.
    pub(crate) kv: KvClient<Transport>,
    /// The Watch service.
    pub(crate) watch: WatchClient<Transport>,
    /// The Lease service.
    pub(crate) lease: LeaseClient<Transport>,
    /// The Cluster service.
    pub(crate) cluster: ClusterClient<Transport>,
    /// The Maintenance service.
    pub(crate) maintenance: MaintenanceClient<Transport>,
    /// The member's spans.
    pub(crate) spans: SpansClient<Transport>,
    /// The statistics of its actors. These calls are not traced.
    pub(crate) actors: ActorsClient<Channel>,
    multiplexer: Arc<Multiplexer>,
}

/// A client of the store. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Client {
    /// Replaced when a certificate file changes.
    members: Arc<Reloading<Vec<Member>>>,
    current: Arc<AtomicUsize>,
    cluster_id: Arc<AtomicU64>,
}

/// A response, and whether an earlier attempt of the call may have taken effect unnoticed.
#[derive(Debug)]
pub(crate) struct CallResult<T> {
    /// The response.
    pub(crate) response: T,
    /// Whether an earlier attempt ended without a response.
    pub(crate) retried: bool,
}

/// Which keys under a prefix to read.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PageRequest<'a> {
    /// Start after this key, or at the prefix itself if it is empty.
    pub(crate) after: &'a str,
    /// The maximum number of keys; 0 is unlimited.
    pub(crate) limit: i64,
    /// The revision to read at; 0 is the latest.
    pub(crate) revision: i64,
}

// === impl Client ===

impl Client {
    /// Creates a client for the members that the flags specify. It connects lazily.
    pub(crate) fn new(config: &Config) -> Result<Self, Error> {
        let servers = Servers {
            urls: config.etcd_servers.clone(),
            ca_file: config.etcd_cafile.clone(),
            identity: config.etcd_certfile.clone().zip(config.etcd_keyfile.clone()),
        };
        if servers.connect()?.is_empty() {
            return Err(Error::InvalidFlag("--etcd-servers names no server".to_owned()));
        }
        let runtime = tokio::runtime::Handle::current();
        let members = Reloading::new(servers.files(), move || {
            let _entered = runtime.enter();
            servers.connect().map_err(|error| trireme_service::Error::Certificate(error.to_string()))
        })?;
        Ok(Self { members, current: Arc::default(), cluster_id: Arc::default() })
    }

    /// The member that responded last.
    pub(crate) fn member(&self) -> Member {
        let members = self.members.get();
        members[self.current.load(Ordering::Relaxed) % members.len()].clone()
    }

    /// All members that the flags specify.
    pub(crate) fn members(&self) -> Vec<Member> {
        self.members.get().to_vec()
    }

    /// Switches to another member, unless another caller has already switched from `from`.
    fn switch_member(&self, from: usize) {
        let next = (from + 1) % self.members.get().len();
        let _ = self.current.compare_exchange(from, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Abandons the current member, so that the next call goes to another.
    pub(crate) fn fail_over(&self) {
        self.switch_member(self.current.load(Ordering::Relaxed));
    }

    /// Retries until a member responds or the deadline passes. The call may reach the store more than once.
    pub(crate) async fn call<T, F>(&self, deadline: Instant, op: impl Fn(Member) -> F) -> Result<CallResult<T>, Error>
    where
        F: Future<Output = Result<Response<T>, tonic::Status>>,
    {
        self.retry(deadline, |member, _| op(member.clone()).map_ok(Response::into_inner)).await
    }

    /// Like [`Self::call`], for an operation that needs the deadline of its attempt.
    async fn retry<T, F>(&self, deadline: Instant, op: impl Fn(&Member, Instant) -> F) -> Result<CallResult<T>, Error>
    where
        F: Future<Output = Result<T, tonic::Status>>,
    {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF).with_jitter(1.0);
        let mut retried = false;
        loop {
            let members = self.members.get();
            let index = self.current.load(Ordering::Relaxed) % members.len();
            let attempt_deadline = deadline.min(Instant::now() + Timeouts::for_members(members.len()).attempt);
            let mut should_switch = true;
            let reason = match timeout_at(attempt_deadline, op(&members[index], attempt_deadline)).await {
                Ok(Ok(response)) => return Ok(CallResult { response, retried }),
                Ok(Err(status)) if is_transient(&status) => {
                    should_switch = !is_leader_change(&status);
                    status.message().to_owned()
                }
                Ok(Err(status)) => return Err(to_error(status)),
                Err(_) => "no response".to_owned(),
            };
            retried = true;
            if should_switch {
                self.switch_member(index);
            }
            let delay = backoff.next_delay();
            if Instant::now() + delay >= deadline {
                return Err(Error::StoreTimeout(reason));
            }
            sleep(delay).await;
        }
    }

    /// Reads one key, linearizable.
    pub(crate) async fn get(&self, key: &str, deadline: Instant) -> Result<(Option<KeyValue>, i64), Error> {
        let request = RangeRequest { key: Bytes::copy_from_slice(key.as_bytes()), ..RangeRequest::default() };
        let mut response = self.range(request, deadline).await?;
        Ok((response.kvs.pop(), revision(&response)))
    }

    /// Sends one Range request.
    pub(crate) async fn range(&self, request: RangeRequest, deadline: Instant) -> Result<RangeResponse, Error> {
        let result = self
            .call(deadline, |mut member| {
                let request = request.clone();
                async move { member.kv.range(request).await }
            })
            .await?;
        if let Some(header) = &result.response.header {
            self.cluster_id.store(header.cluster_id, Ordering::Relaxed);
        }
        Ok(result.response)
    }

    /// The store's identity and its linearizable revision; None for etcd, which has no such call.
    pub(crate) async fn read_index(&self, deadline: Instant) -> Result<Option<ReadIndexResponse>, Error> {
        Ok(self.retry(deadline, |member, deadline| member.multiplexer.clone().read_index(deadline)).await?.response)
    }

    /// Runs a transaction, which may reach the store more than once. `quota` lets it exceed the store's quota.
    pub(crate) async fn txn(
        &self,
        request: &TxnRequest,
        quota: Option<&'static str>,
        deadline: Instant,
    ) -> Result<CallResult<TxnResponse>, Error> {
        self.retry(deadline, |member, deadline| member.multiplexer.clone().txn(request, quota, deadline)).await
    }

    /// The id of the store's cluster; 0 before the store was first read.
    pub(crate) fn cluster_id(&self) -> u64 {
        self.cluster_id.load(Ordering::Relaxed)
    }

    /// Reads one page of the keys under `prefix`, in order. The response reports whether there are more.
    pub(crate) async fn page(
        &self,
        prefix: &str,
        page: PageRequest<'_>,
        deadline: Instant,
    ) -> Result<RangeResponse, Error> {
        let start = if page.after.is_empty() { prefix.to_owned() } else { format!("{}\0", page.after) };
        let request = RangeRequest {
            key: start.into_bytes().into(),
            range_end: prefix_end(prefix.as_bytes()).into(),
            limit: page.limit,
            revision: page.revision,
            ..RangeRequest::default()
        };
        self.range(request, deadline).await
    }

    /// Reads every key under `prefix` at a single revision, passing each page to `on_page`. Returns that revision.
    pub(crate) async fn scan(
        &self,
        prefix: &str,
        at_revision: i64,
        timeout: Duration,
        mut on_page: impl FnMut(Vec<KeyValue>),
    ) -> Result<i64, Error> {
        let mut read_revision = at_revision;
        let mut after = String::new();
        loop {
            let page = PageRequest { after: &after, limit: SCAN_PAGE_KEYS, revision: read_revision };
            let response = self.page(prefix, page, Instant::now() + timeout).await?;
            if read_revision == 0 {
                read_revision = revision(&response);
            }
            let more = response.more;
            if let Some(last) = response.kvs.last() {
                after = String::from_utf8_lossy(&last.key).into_owned();
            }
            on_page(response.kvs);
            if !more {
                return Ok(read_revision);
            }
        }
    }
}

// === impl Member ===

impl Member {
    fn new(channel: Channel) -> Self {
        let transport = ServiceBuilder::new().layer(ClientTrace::new(Hop::Store)).service(channel.clone());
        let kv = KvClient::new(transport.clone());
        let kv = kv.max_decoding_message_size(usize::MAX).max_encoding_message_size(usize::MAX);
        Self {
            actors: ActorsClient::new(channel.clone()),
            multiplexer: Multiplexer::start(channel, kv.clone(), StoreClient::new(transport.clone())),
            kv,
            watch: WatchClient::new(transport.clone()).max_decoding_message_size(usize::MAX),
            lease: LeaseClient::new(transport.clone()),
            cluster: ClusterClient::new(transport.clone()),
            maintenance: MaintenanceClient::new(transport.clone()),
            spans: SpansClient::new(transport).max_decoding_message_size(usize::MAX),
        }
    }
}

/// The revision of a response.
pub(crate) fn revision(response: &RangeResponse) -> i64 {
    response.header.as_ref().map_or(0, |header| header.revision)
}

/// The first key after all keys that start with `prefix`.
pub(crate) fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

/// Whether a retry, on another member or later on the same one, may succeed.
pub(crate) fn is_transient(status: &tonic::Status) -> bool {
    match status.code() {
        Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::Aborted => true,
        // The connection broke during the call.
        Code::Unknown | Code::Internal => std::error::Error::source(status).is_some(),
        _ => false,
    }
}

/// Whether the member itself is healthy, and the call failed because the leader changed. The next member may be that
/// leader.
fn is_leader_change(status: &tonic::Status) -> bool {
    matches!(
        status.message(),
        "etcdserver: leader changed" | "etcdserver: request timed out, possibly due to previous leader failure"
    )
}

fn to_error(status: tonic::Status) -> Error {
    let message = status.message();
    if message.contains("has been compacted") {
        Error::Compacted
    } else if message.contains("future revision") {
        Error::FutureRevision
    } else if message.contains("space exceeded") {
        Error::NoSpace
    } else if message == TOO_LARGE || message.contains("message larger than max") {
        Error::TooLarge
    } else {
        Error::Rejected(Box::new(status))
    }
}

/// The store's members, and the files with which to authenticate them and the API server.
struct Servers {
    urls: Vec<String>,
    ca_file: Option<PathBuf>,
    identity: Option<(PathBuf, PathBuf)>,
}

impl Servers {
    fn files(&self) -> Vec<PathBuf> {
        let identity = self.identity.iter().flat_map(|(certificate, key)| [certificate, key]);
        identity.chain(&self.ca_file).cloned().collect()
    }

    fn connect(&self) -> Result<Vec<Member>, Error> {
        let mut tls = ClientTlsConfig::new();
        if let Some(path) = &self.ca_file {
            tls = tls.ca_certificate(Certificate::from_pem(read(path)?));
        }
        if let Some((certificate, key)) = &self.identity {
            tls = tls.identity(Identity::from_pem(read(certificate)?, read(key)?));
        }
        let timeouts = Timeouts::for_members(self.urls.len());
        let member =
            |url: &String| channel(url, &tls, timeouts).map_err(|source| Error::StoreUrl { url: url.clone(), source });
        self.urls.iter().map(|url| member(url).map(Member::new)).collect()
    }
}

fn channel(url: &str, tls: &ClientTlsConfig, timeouts: Timeouts) -> Result<Channel, tonic::transport::Error> {
    let mut endpoint = Endpoint::from_shared(url.to_owned())?
        .connect_timeout(timeouts.connect)
        .http2_keep_alive_interval(timeouts.keepalive)
        .keep_alive_timeout(timeouts.keepalive)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(4 << 20);
    if url.starts_with("https") {
        endpoint = endpoint.tls_config(tls.clone())?;
    }
    Ok(trireme_service::connect::tcp_channel(&endpoint, Duration::from_secs(10)))
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|source| Error::ReadConfig { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_prefix_end() {
        assert_eq!(prefix_end(b"/a/"), b"/a0");
        assert_eq!(prefix_end(b"a\xff"), b"b");
        assert_eq!(prefix_end(b"\xff"), b"\0");
        assert_eq!(prefix_end(b""), b"\0");
    }

    /// Simulates a member whose process is stopped: the kernel accepts connections, but nothing reads them.
    async fn unresponsive(scheme: &str) -> (tokio::net::TcpListener, Client) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let urls = format!("{url},{url}");
        let config = <Config as clap::Parser>::try_parse_from(["trireme-apiserver", "--etcd-servers", &urls]).unwrap();
        (listener, Client::new(&config).unwrap())
    }

    async fn time_to_fail(client: &Client) -> Duration {
        let started = Instant::now();
        client.member().kv.range(RangeRequest::default()).await.unwrap_err();
        started.elapsed()
    }

    #[tokio::test]
    async fn fails_over_from_an_unresponsive_member() {
        let (_listener, client) = unresponsive("http").await;
        let elapsed = time_to_fail(&client).await;
        assert!(elapsed >= FAILOVER.keepalive && elapsed < FAILOVER.attempt, "an open connection: {elapsed:?}");
        let _ = trireme_service::tls::ring_provider().install_default();
        let (_listener, client) = unresponsive("https").await;
        let elapsed = time_to_fail(&client).await;
        assert!(elapsed < FAILOVER.attempt, "a new connection: {elapsed:?}");
    }

    #[test]
    fn retries_the_same_member_after_a_leader_change() {
        assert!(is_leader_change(&tonic::Status::unavailable("etcdserver: leader changed")));
        assert!(!is_leader_change(&tonic::Status::unavailable("etcdserver: no leader")));
    }
}
