//! Forwards external names to upstream resolvers.
//!
//! They come from a flag, or from a resolv.conf that is reloaded when it changes. `hickory-resolver` queries them over
//! UDP, retries truncated responses over TCP, and caches by TTL. They are tried in their order, as the C library does,
//! because a VPN's resolver knows names that the next one denies.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, ArcSwapOption};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, Record, RecordType};
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::system_conf::parse_resolv_conf;
use tokio::sync::Semaphore;

use crate::hosts::Hosts;

/// A Pod's resolver gives up after five seconds, so the next upstream must be tried before then.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long an upstream that has not responded is tried last.
const DEMOTION: Duration = Duration::from_secs(10);
/// The maximum number of forwarded queries in flight; further ones are refused immediately.
const MAX_IN_FLIGHT: usize = 1000;
/// The cache's capacity in responses.
const CACHE_CAPACITY: u64 = 4096;
/// The interval between checks of the resolv.conf.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// The source of the upstream resolvers.
#[derive(Clone, Debug)]
pub(crate) enum Upstreams {
    /// The name servers of this resolv.conf.
    File(PathBuf),
    /// An explicit list.
    Named(Vec<SocketAddr>),
}

/// An upstream response.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Response {
    /// The response code.
    pub(crate) code: ResponseCode,
    /// The records.
    pub(crate) records: Vec<Record>,
    /// The authority section of a negative response.
    pub(crate) authority: Vec<Record>,
}

impl Response {
    fn failed(code: ResponseCode) -> Self {
        Self { code, ..Self::default() }
    }
}

/// The client for the upstream resolvers.
#[derive(Debug)]
pub(crate) struct Forwarder {
    upstreams: Upstreams,
    /// This server's own addresses; forwarding to them would loop.
    own_addresses: Vec<SocketAddr>,
    servers: ArcSwap<Vec<Upstream>>,
    hosts: Hosts,
    permits: Semaphore,
}

/// One upstream resolver.
#[derive(Debug)]
struct Upstream {
    resolver: TokioResolver,
    /// When it last failed to respond.
    last_failure: ArcSwapOption<Instant>,
}

impl Forwarder {
    /// Forwards to these upstreams, except those in `own_addresses`. For a file, [`Self::watch_resolv_conf`] reads
    /// them.
    #[must_use]
    pub(crate) fn new(upstreams: Upstreams, own_addresses: Vec<SocketAddr>) -> Self {
        let forwarder = Self {
            upstreams,
            own_addresses,
            servers: ArcSwap::default(),
            hosts: Hosts::default(),
            permits: Semaphore::new(MAX_IN_FLIGHT),
        };
        if let Upstreams::Named(addresses) = &forwarder.upstreams {
            forwarder.set_upstreams(addresses.iter().map(name_server).collect());
        }
        forwarder
    }

    /// Serves these names itself.
    pub(crate) fn with_hosts(self, hosts: Hosts) -> Self {
        Self { hosts, ..self }
    }

    pub(crate) fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    /// Reloads the resolv.conf when it changes, if one is configured.
    pub(crate) async fn watch_resolv_conf(&self) {
        let Upstreams::File(path) = &self.upstreams else { return };
        let mut last_contents = None;
        loop {
            match tokio::fs::read(path).await {
                Ok(text) if last_contents.as_ref() != Some(&text) => {
                    // The parser rejects a file without name servers.
                    let servers = parse_resolv_conf(&text).map(|(config, _)| config.name_servers().to_vec());
                    self.set_upstreams(servers.unwrap_or_default());
                    last_contents = Some(text);
                }
                Ok(_) => {}
                // Keep the previous servers.
                Err(error) => tracing::debug!(path = %path.display(), %error, "failed to read resolv.conf"),
            }
            tokio::time::sleep(RELOAD_INTERVAL).await;
        }
    }

    fn set_upstreams(&self, mut servers: Vec<NameServerConfig>) {
        servers.retain(|server| {
            !server
                .connections
                .iter()
                .any(|connection| self.own_addresses.contains(&SocketAddr::new(server.ip, connection.port)))
        });
        let upstreams: Result<Vec<_>, _> = match servers.is_empty() {
            true => Err("no resolver other than this server is configured".to_owned()),
            false => {
                servers.into_iter().map(|server| Upstream::new(server).map_err(|error| error.to_string())).collect()
            }
        };
        match &upstreams {
            Ok(upstreams) => tracing::info!(count = upstreams.len(), "using upstream resolvers"),
            Err(error) => tracing::warn!(error, "no upstream resolvers; only cluster names resolve"),
        }
        self.servers.store(Arc::new(upstreams.unwrap_or_default()));
    }

    /// Forwards a query.
    pub(crate) async fn lookup(&self, name: &Name, kind: RecordType) -> Response {
        let mut name = name.clone();
        name.set_fqdn(true);
        if let Some(response) = self.hosts.answer(&name, kind) {
            return response;
        }

        let Ok(_permit) = self.permits.try_acquire() else {
            metrics::counter!("coredns_forward_max_concurrent_rejects_total").increment(1);
            return Response::failed(ResponseCode::Refused);
        };
        let servers = self.servers.load_full();
        let (demoted, preferred): (Vec<_>, Vec<_>) = servers.iter().partition(|server| server.is_demoted());

        let mut response = Response::failed(ResponseCode::ServFail);
        for (index, server) in [preferred, demoted].concat().into_iter().enumerate() {
            // The last one has time to repeat a lost query.
            let limit = if index + 1 < servers.len() { TIMEOUT } else { TIMEOUT * 2 };
            match tokio::time::timeout(limit, server.lookup(&name, kind)).await {
                Ok(Some(found)) if matches!(found.code, ResponseCode::NoError | ResponseCode::NXDomain) => {
                    return found;
                }
                Ok(Some(refusal)) => response = refusal,
                Ok(None) | Err(_) => server.last_failure.store(Some(Arc::new(Instant::now()))),
            }
        }
        response
    }
}

impl Upstream {
    fn new(server: NameServerConfig) -> Result<Self, NetError> {
        let config = ResolverConfig::from_name_servers(vec![server]);
        let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        let options = builder.options_mut();
        options.timeout = TIMEOUT;
        options.attempts = 1;
        options.cache_size = CACHE_CAPACITY;
        // Only `--hosts-file` passes this host's entries on, without those for its loopback interface.
        options.use_hosts_file = ResolveHosts::Never;
        Ok(Self { resolver: builder.build()?, last_failure: ArcSwapOption::empty() })
    }

    fn is_demoted(&self) -> bool {
        self.last_failure.load().as_ref().is_some_and(|time| time.elapsed() < DEMOTION)
    }

    /// `None` if it does not respond.
    async fn lookup(&self, name: &Name, kind: RecordType) -> Option<Response> {
        match self.resolver.lookup(name.clone(), kind).await {
            Ok(found) => Some(Response {
                code: found.message().metadata.response_code,
                records: found.answers().to_vec(),
                authority: Vec::new(),
            }),
            Err(NetError::Dns(DnsError::NoRecordsFound(no_records))) => Some(Response {
                code: no_records.response_code,
                records: Vec::new(),
                authority: no_records.soa.map(|soa| soa.into_record_of_rdata()).into_iter().collect(),
            }),
            Err(NetError::Dns(DnsError::ResponseCode(code))) => Some(Response::failed(code)),
            Err(error) => {
                tracing::debug!(%error, "an upstream resolver did not respond");
                None
            }
        }
    }
}

fn name_server(address: &SocketAddr) -> NameServerConfig {
    let mut server = NameServerConfig::udp_and_tcp(address.ip());
    server.connections.iter_mut().for_each(|connection| connection.port = address.port());
    server
}
