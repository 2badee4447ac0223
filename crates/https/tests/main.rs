//! Tests the server over real connections, with upgrade requests and ordinary ones.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test's helpers fail the test")]

use std::io::ErrorKind;
use std::net::TcpListener;
use std::rc::Rc;
use std::time::Duration;

use actix_web::dev::ServerHandle;
use actix_web::rt::System;
use actix_web::rt::net::TcpStream;
use actix_web::{App, HttpRequest, HttpResponse, web};
use futures::StreamExt as _;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use trireme_https::{Settings, Upgrade, serve};
use trireme_service::tls::{self, ClientAuth, Identity};

/// The timeout for each step.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The data stored for a connection.
struct Port(u16);

thread_local! {
    /// Each request that never ends holds a reference, on the one thread of its server.
    static ENDLESS: Rc<()> = Rc::default();
}

/// Responds with a description of the request. After an upgrade, echoes what the client sends.
async fn app(http: HttpRequest, body: web::Payload) -> HttpResponse {
    match Upgrade::requested(&http) {
        Some(upgrade) if http.path() == "/count" => {
            HttpResponse::SwitchingProtocols().upgrade(upgrade.name()).streaming(futures::stream::once(count(body)))
        }
        Some(upgrade) => HttpResponse::SwitchingProtocols().upgrade(upgrade.name()).streaming(body),
        None if http.path() == "/" => {
            let _reference = ENDLESS.with(Rc::clone);
            std::future::pending().await
        }
        None if http.path() == "/endless" => {
            HttpResponse::Ok().body(format!("<{} endless>", ENDLESS.with(Rc::strong_count) - 1))
        }
        None if http.path() == "/echo" => HttpResponse::Ok().streaming(body),
        None if http.path() == "/target" => {
            let groups = Vec::from_iter(http.headers().get_all("group").map(|value| value.to_str().unwrap()));
            HttpResponse::Ok().body(format!("{} {groups:?} end", http.query_string()))
        }
        None => {
            let port = http.conn_data::<Port>().map_or(0, |port| port.0);
            HttpResponse::Ok().body(format!("{} {} {port}", http.method(), http.path()))
        }
    }
}

/// Reads slowly, and reports the number of bytes.
async fn count(mut body: web::Payload) -> std::io::Result<web::Bytes> {
    let mut total = 0;
    while let Some(Ok(chunk)) = body.next().await {
        total += chunk.len();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(format!("{total} bytes").into())
}

/// Runs a test with the port of a running server.
fn with_server(test: impl AsyncFnOnce(u16)) {
    with_head_timeout(TIMEOUT, test);
}

fn with_head_timeout(head: Duration, test: impl AsyncFnOnce(u16)) {
    with_handle(head, async |port, _| test(port).await);
}

fn with_handle(head: Duration, test: impl AsyncFnOnce(u16, ServerHandle)) {
    System::new().block_on(async {
        let certified_key = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        let key = certified_key.signing_key.serialize_pem();
        let identity = Identity::from_pem(certified_key.cert.pem().as_bytes(), key.as_bytes()).unwrap();
        let tls = tls::server_config(&identity, &ClientAuth::None, tls::ALPN_HTTP).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let settings = Settings {
            workers: 1,
            keep_alive: TIMEOUT,
            head_timeout: head,
            shutdown_seconds: 2 * TIMEOUT.as_secs(),
            sends_goaway: false,
        };
        let server = serve(
            listener,
            &tls,
            settings,
            |connection, data| {
                data.insert(Port(connection.get_ref().0.peer_addr().unwrap().port()));
            },
            || App::new().default_service(web::to(app)),
        )
        .unwrap();
        let handle = server.handle();
        actix_web::rt::spawn(server);
        timeout(TIMEOUT, test(port, handle.clone())).await.expect("the test timed out");
        handle.stop(false).await;
    });
}

async fn connect(port: u16) -> TlsStream<TcpStream> {
    connect_with(port, "http/1.1").await
}

async fn connect_with(port: u16, protocol: &str) -> TlsStream<TcpStream> {
    let config = tls::insecure_client_config(None, &[protocol]).unwrap();
    let tcp = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    TlsConnector::from(config).connect(ServerName::try_from("localhost").unwrap(), tcp).await.unwrap()
}

/// Reads up to this text.
async fn read_until(stream: &mut TlsStream<TcpStream>, end: &str) -> String {
    let mut received = Vec::new();
    while !received.ends_with(end.as_bytes()) {
        received.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(received).unwrap()
}

#[test]
fn upgrades_to_the_requested_protocol() {
    with_server(async |port| {
        for (method, protocol) in [("POST", "SPDY/3.1"), ("GET", "websocket")] {
            let mut client = connect(port).await;
            let head =
                format!("{method} /exec HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: {protocol}\r\n\r\n");
            client.write_all(head.as_bytes()).await.unwrap();
            let response = read_until(&mut client, "\r\n\r\n").await;
            assert!(response.starts_with("HTTP/1.1 101 "), "{response}");
            assert!(response.contains(&format!("\r\nupgrade: {protocol}\r\n")), "{response}");
            // Larger than any buffer on the way, and not valid HTTP.
            let sent: Vec<u8> = (0..1_000_000_u32).map(|number| (number % 251) as u8).collect();
            let (mut reader, mut writer) = tokio::io::split(client);
            let mut received = vec![0; sent.len()];
            let write = async {
                writer.write_all(&sent).await.unwrap();
                writer.flush().await.unwrap();
            };
            let ((), result) = tokio::join!(write, reader.read_exact(&mut received));
            result.unwrap();
            assert!(received == sent, "{protocol}: the echo differs from the input");
        }
    });
}

#[test]
fn a_slow_handler_gets_all_input_of_a_client_that_has_closed() {
    with_server(async |port| {
        let mut client = connect(port).await;
        let head = b"GET /count HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
        client.write_all(head).await.unwrap();
        read_until(&mut client, "\r\n\r\n").await;
        for _ in 0..10 {
            client.write_all(&vec![0; 40_000]).await.unwrap();
            client.flush().await.unwrap();
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        client.shutdown().await.unwrap();
        assert_eq!(read_until(&mut client, " bytes").await, "400000 bytes");
    });
}

#[test]
fn serves_sequential_requests_on_one_connection() {
    with_server(async |port| {
        let mut client = connect(port).await;
        let client_port = client.get_ref().0.local_addr().unwrap().port();
        for path in ["/a", "/b"] {
            client.write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).await.unwrap();
            let response = read_until(&mut client, &format!("GET {path} {client_port}")).await;
            assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
        }
    });
}

#[test]
fn accepts_unescaped_targets_and_hundreds_of_headers() {
    with_server(async |port| {
        let mut client = connect(port).await;
        let groups = Vec::from_iter((0..500).map(|number| number.to_string()));
        let headers = String::from_iter(groups.iter().flat_map(|group| ["Group: ", group.as_str(), "\r\n"]));

        // The headers belong to the second of these requests, although all three arrive together.
        let plain = "GET /target HTTP/1.1\r\nHost: a\r\n\r\n";
        let large = format!("POST /target?a>\"é HTTP/1.1\r\n{headers}Host: a\r\nContent-Length: 0\r\n\r\n");
        client.write_all([plain, large.as_str(), plain].concat().as_bytes()).await.unwrap();

        for expected in [" [] end".to_owned(), format!("a%3E%22%C3%A9 {groups:?} end"), " [] end".to_owned()] {
            read_until(&mut client, "\r\n\r\n").await;
            assert_eq!(read_until(&mut client, " end").await, expected);
        }
    });
}

#[test]
fn http2_accepts_unescaped_targets() {
    /// `/target?labelSelector=a>1` in the Huffman code, as a new entry of the table. Go's client sends it like this.
    const INDEXED: &[u8] = b"\x45\x93\x61\x23\xb2\x62\xa7\xfc\xa0\x71\x96\x8d\xc5\xa0\xa4\x49\xec\x80\x7f\xf6\x1f";
    /// A reference to that entry.
    const REPEATED: &[u8] = b"\xbe";
    const PLAIN: &[u8] = b"\x04\x0b/target?a<1";

    with_server(async |port| {
        let mut client = connect_with(port, "h2").await;
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();

        for (stream, path, expected) in
            [(1, INDEXED, "labelSelector=a%3E1"), (3, PLAIN, "a%3C1"), (5, REPEATED, "labelSelector=a%3E1")]
        {
            let block = [&b"\x82\x87\x01\x01a"[..], path].concat();
            let frame = [&[0, 0, block.len() as u8, 1, 5, 0, 0, 0, stream][..], &block[..]].concat();
            for part in frame.chunks(4) {
                client.write_all(part).await.unwrap();
                client.flush().await.unwrap();
            }

            let mut received = Vec::new();
            while !received.ends_with(b" [] end") {
                received.push(client.read_u8().await.unwrap());
            }
            assert!(received.ends_with(format!("{expected} [] end").as_bytes()), "{received:?}");
        }
    });
}

/// The client and the server compress headers with tables, which must stay in step through the rewriting.
#[test]
fn a_real_http2_client_gets_the_response_to_each_of_many_targets() {
    with_server(async |port| {
        let io = TokioIo::new(connect_with(port, "h2").await);
        let handshake = hyper::client::conn::http2::handshake::<_, _, Empty<web::Bytes>>(TokioExecutor::new(), io);
        let (sender, connection) = handshake.await.unwrap();
        actix_web::rt::spawn(connection);

        let sender = &sender;
        let check = |number: usize| async move {
            // This client refuses to send `>`, but not non-ASCII text.
            let (sent, escaped) = if number.is_multiple_of(3) { ("e", "e") } else { ("é", "%C3%A9") };
            let query = format!("labelSelector={}{number}", "a".repeat(20 + number % 150));
            let group = format!("{}-{}", number % 70, "g".repeat(60));

            let request = http::Request::get(format!("https://a/target?{query}{sent}")).header("group", &group);
            let response = sender.clone().send_request(request.body(Empty::new()).unwrap()).await.unwrap();
            let body = response.into_body().collect().await.unwrap().to_bytes();
            assert_eq!(body, format!("{query}{escaped} [{group:?}] end"));
        };

        // The first response brings the server's limit of streams.
        check(0).await;
        futures::future::join_all((1..400).map(check)).await;
    });
}

#[test]
fn idle_connections_do_not_block_others() {
    with_server(async |port| {
        let mut idle = Vec::new();
        for _ in 0..300 {
            idle.push(TcpStream::connect(("127.0.0.1", port)).await.unwrap());
        }
        let mut client = connect(port).await;
        client.write_all(b"GET /a HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        assert!(read_until(&mut client, "\r\n\r\n").await.starts_with("HTTP/1.1 200 "));
        // None of them had to be dropped to make room.
        assert_eq!(idle[0].try_read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    });
}

#[test]
fn a_handshake_may_take_as_long_as_a_head() {
    with_server(async |port| {
        let tcp = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        // Longer than actix allows by default.
        tokio::time::sleep(Duration::from_secs(4)).await;
        let connector = TlsConnector::from(tls::insecure_client_config(None, &[]).unwrap());
        connector.connect(ServerName::try_from("localhost").unwrap(), tcp).await.unwrap();
    });
    with_head_timeout(Duration::from_millis(100), async |port| {
        let mut silent = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
    });
}

#[test]
fn a_later_request_has_a_head_timeout_but_an_upgraded_connection_has_none() {
    with_head_timeout(Duration::from_secs(2), async |port| {
        let mut upgraded = connect(port).await;
        let head = b"GET /exec HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\nfirst";
        upgraded.write_all(head).await.unwrap();
        read_until(&mut upgraded, "first").await;

        let mut client = connect(port).await;
        client.write_all(b"GET /a HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        read_until(&mut client, "GET /a").await;
        client.write_all(b"GET /b HTTP/1.1\r\nX: ").await.unwrap();
        // Further bytes do not extend the timeout.
        while client.write_all(b"x").await.is_ok() && client.flush().await.is_ok() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }

        upgraded.write_all(b"second").await.unwrap();
        assert_eq!(read_until(&mut upgraded, "second").await, "second");
    });
}

#[test]
fn http2_announces_and_enforces_a_stream_limit() {
    with_server(async |port| {
        let mut client = connect_with(port, "h2").await;
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
        let mut header = [0; 9];
        client.read_exact(&mut header).await.unwrap();
        let mut settings = vec![0; header[2].into()];
        client.read_exact(&mut settings).await.unwrap();
        assert!(settings.chunks(6).any(|setting| setting == [0, 3, 0, 0, 0x03, 0xe8]), "{settings:?}");

        // `GET https://a/`, to which the server never responds.
        let get = |n: u32| [&[0, 0, 6, 1, 5][..], &(2 * n + 1).to_be_bytes(), b"\x82\x87\x84\x01\x01a"].concat();
        let ping = b"\0\0\x08\x06\0\0\0\0\0the ping";
        client.write_all(&(0..1000).flat_map(get).chain(*ping).collect::<Vec<u8>>()).await.unwrap();
        let mut received = Vec::new();
        while !received.ends_with(b"the ping") {
            received.push(client.read_u8().await.unwrap());
        }
        client.write_all(&get(1000)).await.unwrap();
        // This returns only if the server closes the connection, cleanly or not.
        let _ = client.read_to_end(&mut received).await;
    });
}

/// CVE-2019-9512 and CVE-2019-9514.
#[test]
fn a_client_that_reads_no_replies_cannot_queue_them_without_limit() {
    let ping: fn(u32) -> Vec<u8> = |_| b"\0\0\x08\x06\0\0\0\0\0the ping".to_vec();
    // A request with only a method, which the server resets.
    let invalid: fn(u32) -> Vec<u8> = |n| [&[0, 0, 1, 1, 5][..], &(2 * n + 1).to_be_bytes(), b"\x82"].concat();
    with_server(async |port| {
        'floods: for frame in [ping, invalid] {
            let mut client = connect_with(port, "h2").await;
            client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
            // Far more than the sockets hold.
            for batch in 0..1000 {
                let frames = Vec::from_iter((batch * 5000..(batch + 1) * 5000).flat_map(frame));
                if !matches!(timeout(Duration::from_secs(1), client.write_all(&frames)).await, Ok(Ok(()))) {
                    continue 'floods;
                }
            }
            panic!("the server read five million frames");
        }
    });
}

/// A server that was too busy to read finds the requests and their cancellations in one piece.
#[test]
fn many_canceled_requests_do_not_close_the_connection() {
    with_server(async |port| {
        let mut client = connect_with(port, "h2").await;
        let frame = |kind: u8, flags: u8, n: u32, body: &[u8]| {
            [&[0, 0, body.len() as u8, kind, flags][..], &(2 * n + 1).to_be_bytes(), body].concat()
        };
        let mut input = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
        input.extend((0..200).flat_map(|n| frame(1, 5, n, b"\x82\x87\x84\x01\x01a")));
        input.extend((0..200).flat_map(|n| frame(3, 0, n, &[0, 0, 0, 8])));
        input.extend(frame(1, 5, 200, b"\x82\x87\x04\x02/a\x01\x01a"));
        client.write_all(&input).await.unwrap();

        let mut received = Vec::new();
        while !received.ends_with(b"GET /a") {
            received.push(client.read_u8().await.expect("the server has closed the connection"));
        }
    });
}

/// CVE-2023-44487. Go's server closes the connection at the same number.
#[test]
fn resetting_streams_does_not_evade_the_limit() {
    with_server(async |port| {
        let mut client = connect_with(port, "h2").await;
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
        let frame = |kind: u8, flags: u8, n: u32, body: &[u8]| {
            [&[0, 0, body.len() as u8, kind, flags][..], &(2 * n + 1).to_be_bytes(), body].concat()
        };
        // Starts requests that never end, and resets them. Returns whether any was in progress before the resets.
        let mut round = async |first: u32, count: u32| {
            let endless = (first..first + count).flat_map(|n| frame(1, 5, n, b"\x82\x87\x84\x01\x01a"));
            let last = frame(1, 5, first + count, b"\x82\x87\x04\x08/endless\x01\x01a");
            client.write_all(&Vec::from_iter(endless.chain(last))).await.unwrap();
            let mut received = Vec::new();
            while !received.ends_with(b" endless>") {
                received.push(client.read_u8().await.unwrap());
            }
            let resets = (first..first + count).flat_map(|n| frame(3, 0, n, &[0, 0, 0, 8]));
            client.write_all(&Vec::from_iter(resets)).await.unwrap();
            !received.ends_with(b"<0 endless>")
        };
        for index in 0..7 {
            assert!(round(index * 1000, 900).await);
        }

        // The test times out if the handlers stay.
        let mut stream = 7000;
        while round(stream, 0).await {
            stream += 1;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
}

#[test]
fn shutdown_closes_http2_connections_after_their_last_response() {
    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    /// The HEADERS of `POST https://a/echo` on stream 1.
    const REQUEST: &[u8] = b"\0\0\x0c\x01\x04\0\0\0\x01\x83\x87\x04\x05/echo\x01\x01a";
    let data = |flags: u8, text: &[u8; 4]| [&[0, 0, 4, 0, flags, 0, 0, 0, 1][..], text].concat();
    let has_goaway = |output: &[u8], last_stream: u8| {
        output.windows(17).any(|frame| frame == [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, last_stream, 0, 0, 0, 0])
    };
    with_handle(TIMEOUT, async |port, handle| {
        let (mut idle, mut busy) = (connect_with(port, "h2").await, connect_with(port, "h2").await);
        idle.write_all(PREFACE).await.unwrap();
        idle.read_u8().await.unwrap();
        busy.write_all(&[PREFACE, REQUEST, &data(0, b"ping")].concat()).await.unwrap();
        let mut output = Vec::new();
        while !output.ends_with(b"ping") {
            output.push(busy.read_u8().await.unwrap());
        }

        let stopped = handle.stop(true);
        idle.read_to_end(&mut output).await.unwrap();
        assert!(has_goaway(&output, 0), "{output:?}");

        output.clear();
        busy.write_all(&data(1, b"last")).await.unwrap();
        busy.read_to_end(&mut output).await.unwrap();
        assert!(output.windows(4).any(|text| text == b"last") && has_goaway(&output, 1), "{output:?}");
        stopped.await;
    });
}
