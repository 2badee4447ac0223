//! Tests of the proxy against a backend with an untrusted certificate.

use actix_tls::accept::rustls_0_23::TlsStream;
use actix_web::dev::{Extensions, ServerHandle};
use actix_web::rt::net::TcpStream;
use actix_web::rt::{self, System};
use actix_web::web::{self, Payload};
use actix_web::{App, HttpRequest, HttpResponse, HttpServer};
use clap::Parser as _;
use futures::StreamExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use trireme_kinds::Registry;
use trireme_pki::{CaName, Identity, Pki};
use trireme_service::tls::{self, ClientAuth};

use super::*;
use crate::admission::testing::FakeStore;
use crate::config::Config;
use crate::subresources::streams::subpath;
use crate::types::UserInfo;

/// Whether the connection's client presented a certificate.
#[derive(Clone, Copy)]
struct ClientCertificate(bool);

/// Echoes the request.
async fn backend(http: HttpRequest, mut payload: Payload) -> HttpResponse {
    if Upgrade::requested(&http).is_some() {
        let mut response = HttpResponse::SwitchingProtocols();
        return response.upgrade("websocket").insert_header(("sec-websocket-accept", "yes")).streaming(payload);
    }
    if http.path() == "/moved" {
        return HttpResponse::Found().insert_header(("location", "/login")).finish();
    }
    if http.path() == "/page" {
        return HttpResponse::Ok().content_type("text/html; charset=utf-8").body(r#"<a href="/rewriteme">test</a>"#);
    }
    let mut length = 0;
    while let Some(Ok(chunk)) = payload.next().await {
        length += chunk.len();
    }
    let mut echo = format!("{} {} {length}\n", http.method(), http.uri());
    for (name, value) in http.headers() {
        echo += &format!("{name}={}\n", value.to_str().unwrap());
    }
    let has_certificate = http.conn_data::<ClientCertificate>().is_some_and(|has_certificate| has_certificate.0);
    echo += &format!("certificate={has_certificate}\n");
    HttpResponse::Ok().insert_header(("etag", "\"1\"")).insert_header(("set-cookie", "a=b")).body(echo)
}

struct TestProxy {
    port: u16,
    servers: Vec<ServerHandle>,
    _dir: tempfile::TempDir,
}

/// Starts a listener that proxies to the backend, and has a client certificate for kubelets.
async fn start() -> TestProxy {
    let dir = tempfile::tempdir().unwrap();
    let (cluster_ca, other_ca) =
        (Pki::open(&dir.path().join("ours")).unwrap(), Pki::open(&dir.path().join("theirs")).unwrap());
    let pair = other_ca.issue(&Identity::apiserver(&[], "10.96.0.1", "cluster.local")).unwrap();
    let identity = tls::Identity::from_files(pair.cert, pair.key).unwrap();
    let config = tls::server_config(&identity, &ClientAuth::Request, &["http/1.1"]).unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let backend_port = listener.local_addr().unwrap().port();
    let record_certificate = |io: &dyn std::any::Any, data: &mut Extensions| {
        let stream = io.downcast_ref::<TlsStream<TcpStream>>().unwrap();
        data.insert(ClientCertificate(stream.get_ref().1.peer_certificates().is_some_and(|chain| !chain.is_empty())));
    };
    let server = HttpServer::new(|| App::new().default_service(web::to(backend)))
        .workers(1)
        .disable_signals()
        .on_connect(record_certificate)
        .listen_rustls_0_23(listener, (*config).clone())
        .unwrap()
        .run();
    let mut servers = vec![server.handle()];
    rt::spawn(server);

    let pair = cluster_ca.issue(&Identity::apiserver_kubelet_client()).unwrap();
    let ca_file = cluster_ca.ca_file(CaName::Cluster);
    let flag = |name: &str, value: &std::path::Path| format!("--{name}={}", value.display());
    let config = Config::try_parse_from([
        "trireme-apiserver".to_owned(),
        flag("kubelet-client-certificate", &pair.cert),
        flag("kubelet-client-key", &pair.key),
        flag("kubelet-certificate-authority", &ca_file),
    ])
    .unwrap();
    let kubelets = Kubelets::new(FakeStore::cached(Vec::new()), Registry::builtin(), &config).unwrap();
    let location =
        Location { host: "127.0.0.1".into(), port: backend_port, tls: true, untrusted: false, is_third_party: true };
    let state = web::Data::new((kubelets, location));
    let handler = async |state: web::Data<(Kubelets, Location)>, http: HttpRequest, payload: Payload| {
        let path = percent_encoding::percent_decode_str(http.path()).decode_utf8_lossy().into_owned();
        let info = RequestInfo::parse(http.method().as_str(), &path, false, None);
        let mut context = Context::new(info, UserInfo::new("alice", &[]));
        context.source_ip = Some([192, 0, 2, 7].into());
        let unread_body: UnreadBody = Rc::new(Cell::new(Some(payload)));
        let result = forward(&state.0, &state.1, &subpath(&context.info), &context, &http, &unread_body, |header| {
            header == "x-who"
        })
        .await;
        hold_until_sent(result.unwrap_or_else(|status| error_response(&status)), unread_body)
    };
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = HttpServer::new(move || App::new().app_data(state.clone()).default_service(web::to(handler)))
        .workers(1)
        .disable_signals()
        .listen(listener)
        .unwrap()
        .run();
    servers.push(server.handle());
    rt::spawn(server);
    TestProxy { port, servers, _dir: dir }
}

const PROXY: &str = "/api/v1/namespaces/a/services/https:s:/proxy";

impl TestProxy {
    /// Sends one request on a new connection, and returns the response as text.
    async fn request(&self, head: &str, body: &[u8]) -> String {
        let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", self.port)).await.unwrap();
        let head = format!("{head}\r\nhost: api\r\nconnection: close\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(body).await.unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await.unwrap();
        String::from_utf8(response).unwrap()
    }

    async fn stop(self) {
        for server in self.servers {
            server.stop(false).await;
        }
    }
}

#[test]
fn forwards_requests_without_credentials() {
    System::new().block_on(async {
        let proxy = start().await;
        let headers = "cookie: a=b\r\nrange: bytes=0-1\r\nif-none-match: \"1\"\r\nx-forwarded-for: 192.0.2.1\r\n\
                       authorization: Bearer secret\r\nimpersonate-user: bob\r\nx-remote-user: bob\r\nx-who: bob";
        let response = proxy.request(&format!("GET {PROXY}/x%20y/?q=%2F HTTP/1.1\r\n{headers}"), b"").await;
        assert!(response.starts_with("HTTP/1.1 200 ") && response.contains("\r\netag: \"1\"\r\n"), "{response}");
        assert!(response.contains("\r\nset-cookie: a=b\r\n"), "{response}");
        for line in [
            "GET /x%20y/?q=%2F 0",
            "cookie=a=b",
            "range=bytes=0-1",
            "if-none-match=\"1\"",
            "x-forwarded-for=192.0.2.1, 192.0.2.7",
            "host=api",
            "certificate=false",
        ] {
            assert!(response.contains(&format!("{line}\n")), "{line}: {response}");
        }
        assert!(!response.contains("bob") && !response.contains("secret"), "{response}");
        proxy.stop().await;
    });
}

#[test]
fn forwards_methods_and_bodies() {
    System::new().block_on(async {
        let proxy = start().await;
        let options = proxy.request(&format!("OPTIONS {PROXY}/ HTTP/1.1"), b"").await;
        assert!(options.contains("OPTIONS / 0\n"), "{options}");
        let head = proxy.request(&format!("HEAD {PROXY}/ HTTP/1.1"), b"").await;
        assert!(head.starts_with("HTTP/1.1 200 ") && head.ends_with("\r\n\r\n"), "{head}");
        // Larger than the limit for objects.
        let large = vec![b'x'; 5 << 20];
        let put = proxy.request(&format!("PUT {PROXY}/f HTTP/1.1\r\ncontent-length: {}", large.len()), &large).await;
        assert!(put.contains(&format!("PUT /f {}\n", large.len())), "{put}");
        let head = format!("POST {PROXY}/f HTTP/1.1\r\ntransfer-encoding: chunked");
        let chunked = proxy.request(&head, b"3\r\nabc\r\n0\r\n\r\n").await;
        assert!(chunked.contains("POST /f 3\n"), "{chunked}");
        proxy.stop().await;
    });
}

#[test]
fn links_stay_behind_the_proxy() {
    System::new().block_on(async {
        let proxy = start().await;
        let redirect = proxy.request(&format!("GET {PROXY}/moved HTTP/1.1"), b"").await;
        assert!(redirect.contains(&format!("\r\nlocation: {PROXY}/login\r\n")), "{redirect}");
        let page = proxy.request(&format!("GET {PROXY}/page HTTP/1.1"), b"").await;
        assert!(page.contains(&format!(r#"<a href="{PROXY}/rewriteme">test</a>"#)), "{page}");
        let root = proxy.request(&format!("GET {PROXY}?a=b HTTP/1.1"), b"").await;
        assert!(
            root.starts_with("HTTP/1.1 301 ") && root.contains(&format!("\r\nlocation: {PROXY}/?a=b\r\n")),
            "{root}"
        );
        proxy.stop().await;
    });
}

#[test]
fn proxies_websockets() {
    System::new().block_on(async {
        let proxy = start().await;
        let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", proxy.port)).await.unwrap();
        let head =
            format!("GET {PROXY}/ws HTTP/1.1\r\nhost: api\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\r\nping");
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b"ping") {
            assert_ne!(stream.read_buf(&mut response).await.unwrap(), 0, "{}", String::from_utf8_lossy(&response));
        }
        let response = String::from_utf8(response).unwrap();
        assert!(
            response.starts_with("HTTP/1.1 101 ") && response.contains("sec-websocket-accept: yes\r\n"),
            "{response}"
        );
        proxy.stop().await;
    });
}
