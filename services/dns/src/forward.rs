//! Forwards external names to upstream resolvers.
//!
//! They come from a flag, or from a resolv.conf that is reloaded when it changes. `hickory-resolver` queries them over
//! UDP, retries truncated responses over TCP, fails over, and caches by TTL.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, Record, RecordType};
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::system_conf::parse_resolv_conf;
use tokio::sync::Semaphore;

pub use crate::compat::forward::*;

/// A Pod's resolver gives up after five seconds, so the next upstream must be tried before then.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of forwarded queries in flight; further ones are refused immediately.
const MAX_IN_FLIGHT: usize = 1000;
/// The cache's capacity in responses.
const CACHE_CAPACITY: u64 = 4096;
/// The interval between checks of the resolv.conf.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// The source of the upstream resolvers.
#[derive(Clone, Debug)]
pub enum Upstreams {
    /// The name servers of this resolv.conf.
    File(PathBuf),
    /// An explicit list.
    Named(Vec<SocketAddr>),
}

/// An upstream response.
#[derive(Debug, Default, PartialEq)]
pub struct Response {
    /// The response code.
    pub code: ResponseCode,
    /// The records.
    pub records: Vec<Record>,
    /// The authority section of a negative response.
    pub authority: Vec<Record>,
}

impl Response {
    fn failed(code: ResponseCode) -> Self {
        Self { code, ..Self::default() }
    }
}

/// The client for the upstream resolvers.
#[derive(Debug)]
pub struct Forwarder {
    upstreams: Upstreams,
    /// This server's own addresses; forwarding to them would loop.
    own_addresses: Vec<SocketAddr>,
    /// `None` if there are no upstreams.
    resolver: ArcSwapOption<TokioResolver>,
    permits: Semaphore,
}

impl Forwarder {
    /// Forwards to these upstreams, except those in `own_addresses`. For a file, [`Self::watch_resolv_conf`] reads
    /// them.
    #[must_use]
    pub fn new(upstreams: Upstreams, own_addresses: Vec<SocketAddr>) -> Self {
        let forwarder =
            Self { upstreams, own_addresses, resolver: ArcSwapOption::empty(), permits: Semaphore::new(MAX_IN_FLIGHT) };
        if let Upstreams::Named(addresses) = &forwarder.upstreams {
            forwarder.set_upstreams(addresses.iter().map(name_server).collect());
        }
        forwarder
    }

    /// Reloads the resolv.conf when it changes, if one is configured.
    pub async fn watch_resolv_conf(&self) {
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
        let resolver = match servers.is_empty() {
            true => Err("no resolver other than this server is configured".to_owned()),
            false => build_resolver(&servers).map_err(|error| error.to_string()),
        };
        match &resolver {
            Ok(_) => tracing::info!(count = servers.len(), "using upstream resolvers"),
            Err(error) => tracing::warn!(error, "no upstream resolvers; only cluster names resolve"),
        }
        self.resolver.store(resolver.ok().map(Arc::new));
    }

    /// Forwards a query.
    pub async fn lookup(&self, name: &Name, kind: RecordType) -> Response {
        let Some(resolver) = self.resolver.load_full() else { return Response::failed(ResponseCode::ServFail) };
        let Ok(_permit) = self.permits.try_acquire() else {
            metrics::counter!("coredns_forward_max_concurrent_rejects_total").increment(1);
            return Response::failed(ResponseCode::Refused);
        };
        let mut name = name.clone();
        name.set_fqdn(true);
        match resolver.lookup(name, kind).await {
            Ok(found) => Response {
                code: found.message().metadata.response_code,
                records: found.answers().to_vec(),
                authority: Vec::new(),
            },
            Err(NetError::Dns(DnsError::NoRecordsFound(no_records))) => Response {
                code: no_records.response_code,
                records: Vec::new(),
                authority: no_records.soa.map(|soa| soa.into_record_of_rdata()).into_iter().collect(),
            },
            Err(NetError::Dns(DnsError::ResponseCode(code))) => Response::failed(code),
            Err(error) => {
                tracing::debug!(%error, "upstream resolvers did not respond");
                Response::failed(ResponseCode::ServFail)
            }
        }
    }
}

fn name_server(address: &SocketAddr) -> NameServerConfig {
    let mut server = NameServerConfig::udp_and_tcp(address.ip());
    server.connections.iter_mut().for_each(|connection| connection.port = address.port());
    server
}

fn build_resolver(servers: &[NameServerConfig]) -> Result<TokioResolver, NetError> {
    let config = ResolverConfig::from_name_servers(servers.to_vec());
    let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
    let options = builder.options_mut();
    options.timeout = TIMEOUT;
    options.attempts = 1;
    options.cache_size = CACHE_CAPACITY;
    // The client has read its own hosts file, and must not get this host's entries.
    options.use_hosts_file = ResolveHosts::Never;
    builder.build()
}
