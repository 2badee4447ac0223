//! Tests queries over real sockets, with a fake upstream resolver.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::forward::{Forwarder, Upstreams};
use crate::server::DnsHandler;
use crate::zone::PodNames;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, SOA};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_server::Server;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::timeout;
use trireme_testkit::poll::TIMEOUT;

use super::objects::zone;

/// A fake resolver that serves `example.com` and counts its queries.
#[derive(Clone, Default)]
struct Upstream {
    queries: Arc<AtomicUsize>,
}

impl Upstream {
    async fn serve(&self) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let socket = UdpSocket::bind(address).await.unwrap();
        let (udp, tcp) = (self.clone(), self.clone());
        tokio::spawn(async move {
            let mut buffer = [0; 1500];
            loop {
                let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
                socket.send_to(&udp.respond(&buffer[..length], true), from).await.unwrap();
            }
        });
        tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let request = read(&mut stream).await;
                write(&mut stream, &tcp.respond(&request, false)).await;
            }
        });
        address
    }

    fn respond(&self, request: &[u8], is_udp: bool) -> Vec<u8> {
        self.queries.fetch_add(1, Ordering::SeqCst);
        let request = Message::from_vec(request).unwrap();
        let query = request.queries[0].clone();
        let mut response = Message::response(request.metadata.id, OpCode::Query);
        response.add_query(query.clone());
        let address = |last| Record::from_rdata(query.name().clone(), 300, RData::A(A(Ipv4Addr::new(192, 0, 2, last))));
        match query.name().to_ascii().to_ascii_lowercase().as_str() {
            "www.example.com." => response.add_answers([address(53)]),
            "many.example.com." if is_udp => {
                response.metadata.truncation = true;
                &mut response
            }
            "many.example.com." => response.add_answers((0..100).map(address)),
            _ => {
                response.metadata.response_code = ResponseCode::NXDomain;
                let domain = Name::from_ascii("example.com.").unwrap();
                let soa = SOA::new(domain.clone(), domain.clone(), 1, 1, 1, 1, 60);
                response.add_authorities([Record::from_rdata(domain, 60, RData::SOA(soa))])
            }
        };
        response.to_vec().unwrap()
    }
}

async fn read(stream: &mut TcpStream) -> Vec<u8> {
    let mut message = vec![0; stream.read_u16().await.unwrap().into()];
    stream.read_exact(&mut message).await.unwrap();
    message
}

async fn write(stream: &mut TcpStream, message: &[u8]) {
    stream.write_u16(message.len().try_into().unwrap()).await.unwrap();
    stream.write_all(message).await.unwrap();
}

struct Fixture {
    server: Server<DnsHandler>,
    address: SocketAddr,
    synced: Arc<AtomicBool>,
}

impl Fixture {
    async fn new(upstreams: Vec<SocketAddr>) -> Self {
        let synced = Arc::new(AtomicBool::new(true));
        let (is_synced, forwarder) = (synced.clone(), Forwarder::new(Upstreams::Named(upstreams), Vec::new()));
        let handler =
            DnsHandler::new(zone(PodNames::Insecure), Arc::new(forwarder), move || is_synced.load(Ordering::SeqCst));
        let (server, address) = handler.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        Self { server, address, synced }
    }

    async fn udp(&self, request: &Message) -> Message {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.send_to(&request.to_vec().unwrap(), self.address).await.unwrap();
        let mut buffer = [0; 4096];
        let length = timeout(TIMEOUT, socket.recv(&mut buffer)).await.expect("a response").unwrap();
        Message::from_vec(&buffer[..length]).unwrap()
    }

    async fn tcp(&self, request: &Message) -> Message {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        write(&mut stream, &request.to_vec().unwrap()).await;
        Message::from_vec(&timeout(TIMEOUT, read(&mut stream)).await.expect("a response")).unwrap()
    }

    async fn query(&self, name: &str, kind: RecordType) -> Message {
        self.udp(&build_request(name, kind)).await
    }
}

fn build_request(name: &str, kind: RecordType) -> Message {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message
}

fn addresses(message: &Message) -> Vec<String> {
    let mut all: Vec<String> = message.answers.iter().map(|record| record.data.to_string()).collect();
    all.sort();
    all
}

#[tokio::test]
async fn resolves_cluster_names() {
    let fixture = Fixture::new(Vec::new()).await;
    let found = fixture.query("KUBERNETES.default.svc.cluster.local.", RecordType::A).await;
    assert_eq!(addresses(&found), ["10.3.0.1"]);
    let header = found.metadata;
    assert_eq!((header.id, header.response_code, header.truncation), (7, ResponseCode::NoError, false));
    assert!(header.authoritative && header.recursion_available && header.recursion_desired);
    assert!(found.queries[0].name().eq_case(&Name::from_ascii("KUBERNETES.default.svc.cluster.local.").unwrap()));

    // A negative response carries the zone's SOA, which sets how long to cache it (RFC 2308).
    for (name, code) in [("kubernetes", ResponseCode::NoError), ("gone", ResponseCode::NXDomain)] {
        let absent = fixture.query(&format!("{name}.default.svc.cluster.local."), RecordType::AAAA).await;
        assert_eq!((absent.metadata.response_code, absent.answers.len()), (code, 0), "{name}");
        assert_eq!(absent.authorities.len(), 1);
        assert_eq!(absent.authorities[0].name.to_ascii(), "cluster.local.");
        assert_eq!(absent.authorities[0].record_type(), RecordType::SOA);
    }
}

#[tokio::test]
async fn long_responses_are_truncated_over_udp_and_complete_over_tcp() {
    let upstream = Upstream::default().serve().await;
    let fixture = Fixture::new(vec![upstream]).await;
    let mut request = build_request("many.example.com.", RecordType::A);
    let truncated = fixture.udp(&request).await;
    assert!(truncated.metadata.truncation && truncated.answers.len() < 100 && truncated.to_vec().unwrap().len() <= 512);
    let mut edns = Edns::new();
    edns.set_max_payload(4096);
    request.edns = Some(edns);
    let longer = fixture.udp(&request).await;
    assert!(longer.metadata.truncation && longer.answers.len() > truncated.answers.len());
    assert!(longer.edns.is_some() && longer.to_vec().unwrap().len() <= 1232);
    let complete = fixture.tcp(&request).await;
    assert!(!complete.metadata.truncation);
    assert_eq!(complete.answers.len(), 100);
}

#[tokio::test]
async fn external_names_are_forwarded_and_cached() {
    let upstream = Upstream::default();
    let live = upstream.serve().await;
    // One of two resolvers is dead.
    let dead = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let fixture = Fixture::new(vec![dead.local_addr().unwrap(), live]).await;
    for _ in 0..3 {
        let found = fixture.query("www.example.com.", RecordType::A).await;
        assert_eq!((addresses(&found), found.metadata.authoritative), (vec!["192.0.2.53".to_owned()], false));
    }
    assert_eq!(upstream.queries.load(Ordering::SeqCst), 1);
    let missing = fixture.query("gone.example.com.", RecordType::A).await;
    assert_eq!(missing.metadata.response_code, ResponseCode::NXDomain);
    assert_eq!(missing.authorities[0].name.to_ascii(), "example.com.");
    // A CNAME comes with its target's records.
    let alias = fixture.query("foo.default.svc.cluster.local.", RecordType::A).await;
    assert_eq!(addresses(&alias), ["192.0.2.53", "www.example.com."]);
    assert_eq!(alias.answers[0].record_type(), RecordType::CNAME);
}

/// A VPN puts its resolver first, and the next one denies the company's names.
#[tokio::test]
async fn a_later_resolver_gets_no_query_while_the_first_responds() {
    let (first, second) = (Upstream::default(), Upstream::default());
    let fixture = Fixture::new(vec![first.serve().await, second.serve().await]).await;
    for n in 0..10 {
        fixture.query(&format!("{n}.example.com."), RecordType::A).await;
    }
    assert_eq!([first, second].map(|upstream| upstream.queries.load(Ordering::SeqCst)), [10, 0]);
}

#[tokio::test]
async fn external_names_fail_without_an_upstream() {
    let fixture = Fixture::new(Vec::new()).await;
    assert_eq!(fixture.query("www.example.com.", RecordType::A).await.metadata.response_code, ResponseCode::ServFail);
}

#[tokio::test]
async fn no_nxdomain_before_the_cache_has_synced() {
    let upstream = Upstream::default().serve().await;
    let fixture = Fixture::new(vec![upstream]).await;
    fixture.synced.store(false, Ordering::SeqCst);
    for name in ["kubernetes", "gone"] {
        let response = fixture.query(&format!("{name}.default.svc.cluster.local."), RecordType::A).await;
        assert_eq!((response.metadata.response_code, response.answers.len()), (ResponseCode::ServFail, 0));
    }
    // An upstream resolver would return NXDOMAIN for the reverse lookup of a Service's address.
    let reverse = fixture.query("1.0.3.10.in-addr.arpa.", RecordType::PTR).await;
    assert_eq!(reverse.metadata.response_code, ResponseCode::ServFail);
    assert_eq!(addresses(&fixture.query("www.example.com.", RecordType::A).await), ["192.0.2.53"]);
}

#[tokio::test]
async fn unsupported_queries_are_rejected() {
    let mut fixture = Fixture::new(Vec::new()).await;
    let name = "kubernetes.default.svc.cluster.local.";
    assert_eq!(fixture.query(name, RecordType::AXFR).await.metadata.response_code, ResponseCode::Refused);
    let mut chaos = build_request(name, RecordType::TXT);
    chaos.queries[0].set_query_class(DNSClass::CH);
    assert_eq!(fixture.udp(&chaos).await.metadata.response_code, ResponseCode::Refused);
    let mut notify = build_request(name, RecordType::SOA);
    notify.metadata.op_code = OpCode::Notify;
    assert_eq!(fixture.udp(&notify).await.metadata.response_code, ResponseCode::NotImp);
    let mut future_version = build_request(name, RecordType::A);
    let mut edns = Edns::new();
    edns.set_version(1);
    future_version.edns = Some(edns);
    // This code has two names, and the decoder returns the other one.
    assert_eq!(u16::from(fixture.udp(&future_version).await.metadata.response_code), u16::from(ResponseCode::BADVERS));
    timeout(TIMEOUT, fixture.server.shutdown_gracefully()).await.expect("the server shuts down").unwrap();
}
