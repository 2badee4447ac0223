//! The expected requests, results and messages are those of Go's client, set up as upstream's prober.

use super::*;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

const TIMEOUT: Duration = Duration::from_secs(60);
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

async fn listen() -> (TcpListener, Target) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let request = Request { is_https: false, host: "127.0.0.1".into(), port, target: "/x".into(), headers: Vec::new() };
    (listener, Target(request))
}

/// Sends each response on a connection of its own, with `PORT` replaced. The task returns the requests.
async fn serve(responses: &[&str]) -> (Target, JoinHandle<Vec<String>>) {
    let (listener, target) = listen().await;
    let port = target.0.port.to_string();
    let responses = Vec::from_iter(responses.iter().map(|response| response.replace("PORT", &port)));

    let server = tokio::spawn(async move {
        let mut requests = Vec::new();
        for response in responses {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = [0; 4096];
            let len = stream.read(&mut head).await.unwrap();
            requests.push(String::from_utf8_lossy(&head[..len]).replace(&port, "PORT"));
            // The client need not read all of it.
            let _ = stream.write_all(response.as_bytes()).await;
        }
        requests
    });
    (target, server)
}

async fn probe_response(response: &str) -> Result<Option<String>, Failure> {
    let (target, _server) = serve(&[response]).await;
    probe(&target, TIMEOUT).await
}

#[tokio::test]
async fn a_hook_fails_only_without_a_response() {
    const NOT_FOUND: &str = "HTTP/1.1 404 Not Found\r\nContent-Length: 9\r\n\r\n";
    let (target, server) = serve(&[NOT_FOUND; 3]).await;
    assert_eq!(get(&target, TIMEOUT).await, Ok(()));

    let https = Target(Request { is_https: true, ..target.0.clone() });
    assert_eq!(get(&https, TIMEOUT).await, Ok(()), "falls back to plain HTTP");

    server.await.unwrap();
    let port = target.0.port;
    let refused = format!("Get \"http://127.0.0.1:{port}/x\": dial tcp 127.0.0.1:{port}: connect: connection refused");
    assert_eq!(get(&target, TIMEOUT).await, Err(refused));
}

#[tokio::test]
async fn probe_checks_status_codes() {
    let other_host = "HTTP/1.1 302 Found\r\nLocation: http://other.invalid/\r\nContent-Length: 5\r\n\r\nFound";
    let warning = "Probe terminated redirects, Response body: Found".to_owned();
    assert_eq!(probe_response(other_host).await, Ok(Some(warning)));

    for code in [101, 503] {
        let failure = Failure::Failed(format!("HTTP probe failed with statuscode: {code}"));
        assert_eq!(probe_response(&format!("HTTP/1.1 {code} No\r\n\r\n")).await, Err(failure));
    }
}

#[tokio::test]
async fn probe_sends_the_headers_that_go_sends() {
    let relative = "HTTP/1.1 302 Found\r\nLocation: y?z\r\n\r\n";
    let absolute = "HTTP/1.1 307 Moved\r\nLocation: http://127.0.0.1:PORT/end#a\r\n\r\n";
    let (mut target, server) = serve(&[relative, absolute, OK]).await;
    let headers = [("host", "h"), ("x-my-header", " v "), ("Content-Length", "5"), ("accept", "")];
    target.0.headers = Vec::from(headers.map(|(name, value)| (name.to_owned(), value.to_owned())));
    probe(&target, TIMEOUT).await.unwrap();

    let rest = "X-My-Header: v\r\nUser-Agent: kube-probe/1.37\r\nConnection: close\r\n\r\n";
    let expected = [("/x", "h"), ("/y?z", "h"), ("/end", "127.0.0.1:PORT")];
    let expected = expected.map(|(path, host)| format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{rest}"));
    assert_eq!(server.await.unwrap(), expected);
}

#[tokio::test]
async fn a_header_value_cannot_add_a_line_and_is_not_reported() {
    let (_listener, mut target) = listen().await;
    target.0.headers.push(("authorization".into(), "secret\r\nA: b".into()));

    let reason = format!("Get \"{}\": net/http: invalid header field value for \"Authorization\"", target.0);
    assert_eq!(probe(&target, TIMEOUT).await, Err(Failure::Failed(reason)));
}

#[tokio::test]
async fn probe_accepts_the_responses_that_go_accepts() {
    let many_headers = format!("HTTP/1.1 200 OK\r\n{}\r\n", "A: b\r\n".repeat(500));
    let huge_body = format!("HTTP/1.1 200 OK\r\nContent-Length: 9999999999\r\n\r\n{}", "x".repeat(20_000));
    let informational = format!("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\n{OK}");

    for response in [
        "HTTP/1.0 200 OK\n\nok",
        "HTTP/1.1 200\r\n\r\n",
        "HTTP/1.1  200  OK\r\n\r\n",
        "HTTP/2.0 200 OK\r\n\r\n",
        "HTTP/1.1 200 OK\r\nA : b\r\nC: é\r\n d\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 1\r\n\r\nok",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;x\r\nok\r\n0\r\n\r\n",
        "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nok",
        "HTTP/1.1 204 None\r\nContent-Length: 5\r\n\r\n",
        many_headers.as_str(),
        huge_body.as_str(),
        informational.as_str(),
    ] {
        assert_eq!(probe_response(response).await, Ok(None), "{response:.80}");
    }
}

#[tokio::test]
async fn a_malformed_head_fails_the_probe() {
    let endless = "HTTP/1.1 100 Continue\r\n\r\n".repeat(50_000);
    for (response, reason) in [
        ("", "\": EOF"),
        ("ok\n", "malformed HTTP response \"ok\""),
        ("HTTP/2 200\r\n\r\n", "malformed HTTP version \"HTTP/2\""),
        ("HTTP/1.1 2000 OK\r\n\r\n", "malformed HTTP status code \"2000\""),
        ("HTTP/1.1 200 OK\r\n", "broken: unexpected EOF"),
        ("HTTP/1.1 200 OK\r\nno colon\r\n\r\n", "malformed MIME header: missing colon: \"no colon\""),
        ("HTTP/1.1 200 OK\r\nA(: b\r\n\r\n", "malformed MIME header line: \"A(: b\""),
        ("HTTP/1.1 200 OK\r\nContent-Length: x\r\n\r\n", "bad Content-Length \"x\""),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: identity\r\n\r\n", "unsupported transfer encoding: \"identity\""),
        (endless.as_str(), "bytes; aborted"),
    ] {
        let result = probe_response(response).await;
        assert!(matches!(&result, Err(Failure::Failed(message)) if message.ends_with(reason)), "{result:?}");
    }
}

#[tokio::test]
async fn an_incomplete_body_does_not_count() {
    for response in [
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nok",
        "HTTP/1.1 503 No\r\nContent-Length: 5\r\n\r\n",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n",
    ] {
        assert_eq!(probe_response(response).await, Err(Failure::Errored("unexpected EOF".into())), "{response}");
    }

    // This server responds before it has read the request, and keeps the connection open.
    let (listener, target) = listen().await;
    let server = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nok").await.unwrap();
        stream
    };
    let (result, _stream) = tokio::join!(probe(&target, Duration::from_secs(2)), server);
    assert!(matches!(&result, Err(Failure::Errored(message)) if message.ends_with("reading body)")), "{result:?}");
}

/// ASP.NET's gRPC template is such a server.
#[tokio::test]
async fn probe_reaches_a_server_that_speaks_only_http2() {
    let (listener, mut target) = listen().await;
    target.0.is_https = true;

    let server = async {
        let mut stream = tls::testing::acceptor(&["h2"]).accept(listener.accept().await.unwrap().0).await.unwrap();
        stream.write_all(b"\0\0\0\x04\0\0\0\0\0").await.unwrap();
        stream.read_exact(&mut [0; 24]).await.unwrap();

        // Skips the frames up to the request's HEADERS, and responds with the status 200.
        let mut frame = [0; 9];
        while frame[3] != 1 {
            stream.read_exact(&mut frame).await.unwrap();
            stream.read_exact(&mut vec![0; usize::from(frame[2])]).await.unwrap();
        }
        stream.write_all(b"\0\0\x01\x01\x05\0\0\0\x01\x88").await.unwrap();
        stream.flush().await.unwrap();
        stream
    };
    let (result, _stream) = tokio::join!(probe(&target, TIMEOUT), server);
    assert_eq!(result, Ok(None));
}
