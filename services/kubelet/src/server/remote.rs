//! exec, attach and port-forward: from a client's WebSocket to the runtime's SPDY streams.
//!
//! SPDY clients (kubectl before 1.31, API servers before 1.36) are proxied to the runtime: see [`proxy_spdy`].

use super::bridge::{self, Channels, Client};
use super::error_channel::Version;
use super::websocket::Codec;
use super::{forward, relay, runtime, shell};
use crate::cri::Cri;
use actix_web::http::header::SEC_WEBSOCKET_PROTOCOL;
use actix_web::{HttpRequest, HttpResponse, web};
use actix_ws::{AggregatedMessageStream, Session};
use std::time::Duration;
use trireme_https::{BandwidthLimit, Upgrade, relay};
use trireme_proto::runtime::v1 as pb;
use trireme_service::tasks;

/// The WebSocket protocols of clients, newest first.
const EXEC_PROTOCOLS: [&str; 5] =
    ["v5.channel.k8s.io", "v4.channel.k8s.io", "v4.base64.channel.k8s.io", "channel.k8s.io", "base64.channel.k8s.io"];
const FORWARD_PROTOCOLS: [&str; 3] = ["SPDY/3.1+portforward.k8s.io", "v4.channel.k8s.io", "v4.base64.channel.k8s.io"];
/// The port-forward protocol spoken with the runtime.
const RUNTIME_FORWARD_PROTOCOLS: [&str; 1] = ["portforward.k8s.io"];
/// The size limit of a client's message.
const MAX_MESSAGE_BYTES: usize = 32 << 20;

/// The options of an exec or attach request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct StreamOptions {
    command: Vec<String>,
    channels: Channels,
}

impl StreamOptions {
    /// Parses a query in the kubelet's form (`input=1`) or the API server's (`stdin=true`).
    fn from_query(query: &str) -> Self {
        let mut options = Self::default();
        let channels = &mut options.channels;
        for (name, value) in url::form_urlencoded::parse(query.as_bytes()) {
            let enabled = matches!(&*value, "1" | "true");
            match &*name {
                "command" => options.command.push(value.into_owned()),
                "input" | "stdin" => channels.stdin = enabled,
                "output" | "stdout" => channels.stdout = enabled,
                "error" | "stderr" => channels.stderr = enabled,
                "tty" => channels.tty = enabled,
                _ => {}
            }
        }
        // A terminal has one output.
        channels.stderr &= !channels.tty;
        options
    }
}

fn error_response(code: u16, text: impl Into<String>) -> HttpResponse {
    let code =
        actix_web::http::StatusCode::from_u16(code).unwrap_or(actix_web::http::StatusCode::INTERNAL_SERVER_ERROR);
    HttpResponse::build(code).content_type("text/plain; charset=utf-8").body(text.into())
}

/// The response to a request without an upgrade.
fn upgrade_required() -> HttpResponse {
    error_response(500, "Upgrade request required")
}

/// Passes a SPDY connection through to the runtime, which negotiates the protocol with the client. The runtime has
/// `exit_timeout` to deliver the input of a client that has left.
pub(super) async fn proxy_spdy(
    request: &HttpRequest,
    body: web::Payload,
    url: &str,
    exit_timeout: Duration,
    channels: Channels,
) -> HttpResponse {
    let response = match runtime::request_upgrade(url, Upgrade::Spdy.headers_of(request)).await {
        Ok(response) if response.status() == http::StatusCode::SWITCHING_PROTOCOLS => {
            relay::splice(response, body, exit_timeout, channels).await.map_err(trireme_https::Error::Lost)
        }
        Ok(rejection) => relay(rejection, body, BandwidthLimit::default()).await,
        Err(error) => return error_response(500, error.to_string()),
    };
    response.unwrap_or_else(|error| error_response(500, error.to_string()))
}

/// Negotiates the subprotocol: the client's first supported one, or none if it offered none. As in Go's server, a
/// client with only unknown ones gets a bare 403.
fn negotiate(request: &HttpRequest, supported: &[&str]) -> Result<String, HttpResponse> {
    let offered = request.headers().get_all(SEC_WEBSOCKET_PROTOCOL).filter_map(|value| value.to_str().ok());
    let mut offered =
        offered.flat_map(|value| value.split(',')).map(str::trim).filter(|protocol| !protocol.is_empty()).peekable();
    if offered.peek().is_none() {
        return Ok(String::new());
    }
    offered
        .find(|protocol| supported.contains(protocol))
        .map(str::to_owned)
        .ok_or_else(|| HttpResponse::Forbidden().finish())
}

/// Rejects an exec or attach without streams, before the Pod is looked up. As upstream, the runtime validates the
/// command.
pub(super) fn validate_streams(request: &HttpRequest) -> Result<(), HttpResponse> {
    if StreamOptions::from_query(request.query_string()).channels.any() {
        return Ok(());
    }
    Err(error_response(400, "you must specify at least 1 of stdin, stdout, stderr"))
}

/// Rejects a WebSocket port-forward without ports. SPDY clients, tunneled or not, specify their ports later.
pub(super) fn validate_ports(request: &HttpRequest) -> Result<(), HttpResponse> {
    let is_tunneled = negotiate(request, &FORWARD_PROTOCOLS).is_ok_and(|protocol| is_tunnel(&protocol));
    if is_tunneled || Upgrade::requested(request) != Some(Upgrade::WebSocket) {
        return Ok(());
    }
    parse_ports(request.query_string()).map(drop).map_err(|reason| error_response(400, reason))
}

fn is_tunnel(protocol: &str) -> bool {
    protocol.starts_with("SPDY/")
}

/// Parses the ports of a query. Errors have upstream's messages.
fn parse_ports(query: &str) -> Result<Vec<u16>, String> {
    let mut ports = Vec::new();
    let mut params = url::form_urlencoded::parse(query.as_bytes()).filter(|(name, _)| name == "port").peekable();
    if params.peek().is_none() {
        return Err("query parameter \"port\" is required".into());
    }
    for (_, list) in params {
        if list.is_empty() {
            return Err("query parameter \"port\" cannot be empty".into());
        }
        for port in list.split(',') {
            match port.parse::<u16>() {
                Ok(0) => return Err(format!("port \"{list}\" must be > 0")),
                Ok(port) => ports.push(port),
                Err(error) => {
                    let reason = match error.kind() {
                        std::num::IntErrorKind::PosOverflow => "value out of range",
                        _ => "invalid syntax",
                    };
                    let parsing = format!("strconv.ParseUint: parsing \"{port}\": {reason}");
                    return Err(format!("unable to parse \"{list}\" as a port: {parsing}"));
                }
            }
        }
    }
    Ok(ports)
}

/// Switches to WebSocket.
fn accept(
    request: &HttpRequest,
    body: web::Payload,
    supported: &[&str],
) -> Result<(HttpResponse, Session, AggregatedMessageStream), actix_web::Error> {
    let (response, session, messages) = actix_ws::handle_with_protocols(request, body, supported)?;
    let messages =
        messages.max_frame_size(MAX_MESSAGE_BYTES).aggregate_continuations().max_continuation_size(MAX_MESSAGE_BYTES);
    Ok((response, session, messages))
}

/// Runs a command in a container.
pub(super) async fn exec(cri: &Cri, request: &HttpRequest, body: web::Payload, id: String) -> HttpResponse {
    let StreamOptions { mut command, channels } = StreamOptions::from_query(request.query_string());
    if channels.stdin && !channels.tty {
        shell::keep_output_open(&mut command);
    }
    let cri_request = pb::ExecRequest {
        container_id: id,
        cmd: command,
        tty: channels.tty,
        stdin: channels.stdin,
        stdout: channels.stdout,
        stderr: channels.stderr,
    };
    match cri.exec(cri_request).await {
        Ok(url) => stream(request, body, url, channels).await,
        Err(error) => error_response(500, error.to_string()),
    }
}

/// Attaches to a container's main process.
pub(super) async fn attach(
    cri: &Cri,
    request: &HttpRequest,
    body: web::Payload,
    id: String,
    tty: bool,
) -> HttpResponse {
    let mut channels = StreamOptions::from_query(request.query_string()).channels;
    channels.tty = tty;
    channels.stderr &= !tty;
    let cri_request = pb::AttachRequest {
        container_id: id,
        stdin: channels.stdin,
        tty: channels.tty,
        stdout: channels.stdout,
        stderr: channels.stderr,
    };
    match cri.attach(cri_request).await {
        Ok(url) => stream(request, body, url, channels).await,
        Err(error) => error_response(500, error.to_string()),
    }
}

/// Upgrades to WebSocket before connecting to the runtime, so that the client gets failures on its error channel.
async fn stream(request: &HttpRequest, body: web::Payload, url: String, channels: Channels) -> HttpResponse {
    match Upgrade::requested(request) {
        Some(Upgrade::WebSocket) => {}
        Some(Upgrade::Spdy) => return proxy_spdy(request, body, &url, runtime::EXIT_TIMEOUT, channels).await,
        None => return upgrade_required(),
    }
    let protocol = match negotiate(request, &EXEC_PROTOCOLS) {
        Ok(protocol) => protocol,
        Err(response) => return response,
    };
    let (response, session, messages) = match accept(request, body, &EXEC_PROTOCOLS) {
        Ok(accepted) => accepted,
        Err(error) => return error_response(400, format!("websocket: {error}")),
    };
    let client = Client {
        session,
        messages,
        codec: Codec::from_protocol(&protocol),
        version: Version::from_protocol(&protocol),
    };
    tasks::detach_local(bridge::run(client, url, channels));
    response
}

/// Forwards connections to ports of a Pod.
pub(super) async fn port_forward(
    cri: &Cri,
    request: &HttpRequest,
    body: web::Payload,
    sandbox: String,
) -> HttpResponse {
    let Some(upgrade) = Upgrade::requested(request) else { return upgrade_required() };
    let protocol = match negotiate(request, &FORWARD_PROTOCOLS) {
        Ok(protocol) => protocol,
        Err(response) => return response,
    };
    // With SPDY the ports are optional, and only a hint to the runtime.
    let ports = parse_ports(request.query_string()).unwrap_or_default();
    let cri_request =
        pb::PortForwardRequest { pod_sandbox_id: sandbox, port: ports.iter().map(|port| i32::from(*port)).collect() };
    let url = match cri.port_forward(cri_request).await {
        Ok(url) => url,
        Err(error) => return error_response(500, error.to_string()),
    };
    if upgrade == Upgrade::Spdy {
        return proxy_spdy(request, body, &url, Duration::ZERO, Channels::default()).await;
    }
    let conn = match runtime::connect(&url, &RUNTIME_FORWARD_PROTOCOLS).await {
        Ok(conn) => conn,
        Err(error) => return error_response(500, error.to_string()),
    };
    let (response, session, messages) = match accept(request, body, &FORWARD_PROTOCOLS) {
        Ok(accepted) => accepted,
        Err(error) => return error_response(400, format!("websocket: {error}")),
    };
    if is_tunnel(&protocol) {
        tasks::detach_local(forward::tunnel(session, messages, conn));
    } else {
        tasks::detach_local(forward::relay_channels(session, messages, Codec::from_protocol(&protocol), conn, ports));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_kubelet_and_api_server_queries() {
        let kubelet = StreamOptions::from_query("command=sh&command=-c&input=1&output=1&error=1&tty=1");
        assert_eq!(kubelet.command, ["sh", "-c"]);
        let all = Channels { stdin: true, stdout: true, stderr: true, tty: true };
        assert_eq!(kubelet.channels, Channels { stderr: false, ..all }, "a terminal has one output");
        let api = StreamOptions::from_query("stdin=true&stdout=true&stderr=true");
        assert_eq!(api.channels, Channels { tty: false, ..all });
    }

    #[test]
    fn parses_ports() {
        assert_eq!(parse_ports("port=80,81&port=5"), Ok(vec![80, 81, 5]));
        let invalid = [
            ("", "query parameter \"port\" is required"),
            ("port=", "query parameter \"port\" cannot be empty"),
            ("port=0", "port \"0\" must be > 0"),
            ("port=1,x", "unable to parse \"1,x\" as a port: strconv.ParseUint: parsing \"x\": invalid syntax"),
            (
                "port=65536",
                "unable to parse \"65536\" as a port: strconv.ParseUint: parsing \"65536\": value out of range",
            ),
        ];
        for (query, reason) in invalid {
            assert_eq!(parse_ports(query), Err(reason.to_owned()));
        }
    }

    fn request_with_protocols(protocols: &[&str]) -> HttpRequest {
        let mut request = actix_web::test::TestRequest::default();
        for protocol in protocols {
            request = request.append_header((SEC_WEBSOCKET_PROTOCOL, *protocol));
        }
        request.to_http_request()
    }

    #[test]
    fn unknown_subprotocols_are_forbidden() {
        let negotiate = |protocols: &[&str]| {
            negotiate(&request_with_protocols(protocols), &EXEC_PROTOCOLS).map_err(|response| response.status())
        };
        assert_eq!(negotiate(&[]), Ok(String::new()), "upstream also accepts the empty subprotocol");
        assert_eq!(negotiate(&["foo, v4.channel.k8s.io", "v5.channel.k8s.io"]), Ok("v4.channel.k8s.io".into()));
        assert_eq!(negotiate(&["base64.channel.k8s.io"]), Ok("base64.channel.k8s.io".into()));
        for unknown in ["foo", "foo, bar", "V4.channel.k8s.io"] {
            assert_eq!(negotiate(&[unknown]), Err(actix_web::http::StatusCode::FORBIDDEN), "{unknown}");
        }
    }

    #[test]
    fn a_request_without_streams_is_rejected() {
        let check = |query: &str| {
            let uri = format!("/exec/n/p/c?command=ls&{query}");
            let request = actix_web::test::TestRequest::with_uri(&uri).to_http_request();
            validate_streams(&request).map_err(|response| response.status().as_u16())
        };
        assert_eq!(check("output=1"), Ok(()));
        for query in ["", "tty=1", "tty=1&error=1", "output=0"] {
            assert_eq!(check(query), Err(400), "{query}");
        }
    }
}
