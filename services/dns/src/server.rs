//! Handles a DNS query: from the cluster's zone, or by forwarding.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hickory_proto::op::{Edns, Header, HeaderCounts, Metadata, OpCode, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, Record, RecordType};
use hickory_resolver::net::runtime::Time;
use hickory_resolver::net::xfer::Protocol;
use hickory_server::Server;
use hickory_server::server::{Request, RequestHandler, ResponseHandler, ResponseInfo};
use hickory_server::zone_handler::MessageResponseBuilder;
use rand::seq::SliceRandom as _;
use tokio::net::{TcpListener, UdpSocket};

use crate::Error;
use crate::forward::Forwarder;
use crate::zone::Zone;

/// The largest UDP response that crosses any network unfragmented, whatever size the client advertises.
const MAX_UDP_PAYLOAD: u16 = 1232;
/// The idle timeout of a TCP client.
const TCP_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of responses buffered for a slow TCP client.
const TCP_RESPONSE_BUFFER: usize = 32;

/// The DNS request handler.
pub(crate) struct DnsHandler {
    zone: Zone,
    forwarder: Arc<Forwarder>,
    /// Whether the informers have synced.
    synced: Box<dyn Fn() -> bool + Send + Sync>,
}

/// A response.
#[derive(Debug, Default)]
struct Reply {
    code: ResponseCode,
    /// Whether the name belongs to the cluster.
    authoritative: bool,
    answers: Vec<Record>,
    authority: Vec<Record>,
    additional: Vec<Record>,
}

impl Reply {
    fn error(code: ResponseCode) -> Self {
        Self { code, ..Self::default() }
    }
}

impl DnsHandler {
    /// Serves from the zone once `synced` returns true, and forwards names outside it.
    #[must_use]
    pub(crate) fn new(
        zone: Zone,
        forwarder: Arc<Forwarder>,
        synced: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { zone, forwarder, synced: Box::new(synced) }
    }

    /// Listens on UDP and TCP, and returns the bound address. With port 0, both get the same free port.
    ///
    /// # Errors
    /// The address is in use.
    pub(crate) async fn listen(self, address: SocketAddr) -> Result<(Server<Self>, SocketAddr), Error> {
        let listen_error = |source| Error::Listen { address, source };
        let listener = TcpListener::bind(address).await.map_err(listen_error)?;
        let local = listener.local_addr().map_err(listen_error)?;
        let socket = UdpSocket::bind(local).await.map_err(listen_error)?;
        let mut server = Server::new(self);
        server.register_listener(listener, TCP_IDLE_TIMEOUT, TCP_RESPONSE_BUFFER);
        server.register_socket(socket);
        Ok((server, local))
    }

    async fn reply(&self, request: &Request) -> Reply {
        let [question] = request.queries.queries() else { return Reply::error(ResponseCode::FormErr) };
        if request.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
            return Reply::error(ResponseCode::BADVERS);
        }
        if request.metadata.op_code != OpCode::Query {
            return Reply::error(ResponseCode::NotImp);
        }
        let (name, kind) = (question.original().name(), question.query_type());
        if question.query_class() != DNSClass::IN || matches!(kind, RecordType::AXFR | RecordType::IXFR) {
            return Reply::error(ResponseCode::Refused);
        }
        self.answer(name, kind).await
    }

    async fn answer(&self, name: &Name, kind: RecordType) -> Reply {
        let synced = (self.synced)();
        if !synced && self.zone.domain().zone_of(name) {
            // The name may exist, although the informers have not seen it yet.
            return Reply { code: ResponseCode::ServFail, authoritative: true, ..Reply::default() };
        }
        if !synced && kind == RecordType::PTR {
            // The address may belong to a Service or Pod, which no upstream resolver knows.
            return Reply::error(ResponseCode::ServFail);
        }
        let Some(answer) = self.zone.answer(name, kind).filter(|_| synced) else {
            let forwarded = self.forwarder.lookup(name, kind).await;
            return Reply {
                code: forwarded.code,
                answers: forwarded.records,
                authority: forwarded.authority,
                ..Reply::default()
            };
        };
        let mut reply =
            Reply { authoritative: true, answers: answer.records, additional: answer.additional, ..Reply::default() };
        if let Some(target) = answer.outside {
            let forwarded = self.forwarder.lookup(&target, kind).await;
            reply.code = forwarded.code;
            reply.answers.extend(forwarded.records);
            reply.authority = forwarded.authority;
        } else {
            if answer.missing {
                reply.code = ResponseCode::NXDomain;
            }
            if !reply.answers.iter().any(|record| record.record_type() == kind) {
                reply.authority.push(self.zone.authority());
            }
            // Clients use the first address, so vary the order.
            if matches!(kind, RecordType::A | RecordType::AAAA) {
                let aliases = reply.answers.iter().take_while(|record| record.record_type() != kind).count();
                reply.answers[aliases..].shuffle(&mut rand::rng());
            }
        }
        reply
    }

    /// Uses `CoreDNS`' metric names, so that its dashboards work for this server too.
    fn record_metrics(&self, request: &Request, reply: &Reply, elapsed: Duration) {
        let zone = if reply.authoritative { self.zone.domain().to_ascii() } else { ".".to_owned() };
        let kind = match request.queries.queries() {
            [question] if !matches!(question.query_type(), RecordType::Unknown(_)) => {
                Cow::Owned(question.query_type().to_string())
            }
            _ => Cow::Borrowed("other"),
        };
        let family = if request.src().is_ipv4() { "1" } else { "2" };
        let proto = if request.protocol() == Protocol::Udp { "udp" } else { "tcp" };
        let code = match reply.code {
            ResponseCode::NoError => "NOERROR",
            ResponseCode::NXDomain => "NXDOMAIN",
            ResponseCode::ServFail => "SERVFAIL",
            ResponseCode::Refused => "REFUSED",
            ResponseCode::FormErr => "FORMERR",
            ResponseCode::NotImp => "NOTIMP",
            _ => "other",
        };
        metrics::counter!(
            "coredns_dns_requests_total", "zone" => zone.clone(), "type" => kind, "family" => family, "proto" => proto
        )
        .increment(1);
        metrics::counter!("coredns_dns_responses_total", "zone" => zone.clone(), "rcode" => code).increment(1);
        metrics::histogram!("coredns_dns_request_duration_seconds", "zone" => zone).record(elapsed.as_secs_f64());
    }
}

#[async_trait]
impl RequestHandler for DnsHandler {
    async fn handle_request<R: ResponseHandler, T: Time>(&self, request: &Request, mut client: R) -> ResponseInfo {
        let started = Instant::now();
        let reply = self.reply(request).await;
        self.record_metrics(request, &reply, started.elapsed());

        let mut metadata = Metadata::response_from_request(&request.metadata);
        metadata.response_code = reply.code;
        metadata.authoritative = reply.authoritative;
        metadata.recursion_available = true;
        let edns = request.edns.as_ref().map(|requested| {
            let mut edns = Edns::new();
            edns.set_max_payload(requested.max_payload().clamp(512, MAX_UDP_PAYLOAD)).set_version(0);
            edns
        });
        let response = MessageResponseBuilder::new(&request.queries, edns.as_ref()).build(
            metadata,
            &reply.answers,
            &reply.authority,
            [],
            &reply.additional,
        );
        client.send_response(response).await.unwrap_or_else(|error| {
            tracing::debug!(%error, client = %request.src(), "failed to send a response");
            Header { metadata, counts: HeaderCounts::default() }.into()
        })
    }
}
