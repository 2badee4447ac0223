//! The server: one thread per request, and one log line for each request except probes.

use std::{
    fmt::Write as _,
    io::{self, Write as _},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use signal_hook::{
    consts::{SIGINT, SIGTERM},
    iterator::Signals,
};
use tiny_http::{Header, Request, Response, Server};

/// How long in-flight requests may take to complete after SIGTERM.
const GRACE_PERIOD: Duration = Duration::from_millis(200);

/// Serves until SIGTERM or a request to `/exit`, and returns the exit code.
pub(crate) fn serve() -> io::Result<u8> {
    if let Some(code) = env_u8("ECHO_EXIT") {
        log(format_args!("exiting with code {code} (ECHO_EXIT)"));
        return Ok(code);
    }
    let port = std::env::var("ECHO_PORT").ok().and_then(|p| p.parse::<u16>().ok()).unwrap_or(8080);
    let server = Arc::new(Server::http((if has_ipv6() { "::" } else { "0.0.0.0" }, port)).map_err(io::Error::other)?);
    let unready = Arc::new(AtomicBool::new(std::env::var("ECHO_UNREADY").is_ok_and(|v| v == "1")));
    let (exit, exit_rx) = mpsc::channel();
    stop_on_signal(exit.clone())?;
    log(format_args!("{} serves on port {port}", pod_name()));
    thread::spawn(move || {
        for request in server.incoming_requests() {
            let (unready, exit) = (unready.clone(), exit.clone());
            thread::spawn(move || respond(request, &unready, &exit));
        }
    });
    exit_rx.recv().map_err(io::Error::other)
}

/// Whether an interface has an IPv6 address of global scope. The IPv6 wildcard accepts both families.
fn has_ipv6() -> bool {
    let addresses = std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    addresses.lines().any(|line| line.split_whitespace().nth(3) == Some("00"))
}

/// Unlike `println!`, does not panic when the container runtime has closed the pipe.
fn log(line: std::fmt::Arguments<'_>) {
    let _closed = writeln!(io::stdout(), "{line}");
}

fn stop_on_signal(exit: mpsc::Sender<u8>) -> io::Result<()> {
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    thread::spawn(move || {
        if signals.forever().next().is_some() {
            log(format_args!("received a stop signal"));
            thread::sleep(GRACE_PERIOD);
            // The receiver is dropped only when the process is already exiting.
            let _closed = exit.send(0);
        }
    });
    Ok(())
}

fn respond(request: Request, unready: &AtomicBool, exit: &mpsc::Sender<u8>) {
    let url = request.url().to_owned();
    let (path, query) = url.split_once('?').unwrap_or((&url, ""));
    let parameter = |name: &str| {
        query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).and_then(|v| v.parse::<u16>().ok())
    };
    let (mut code, mut exit_code) = (200, None);
    match path {
        "/readyz" if unready.load(Ordering::Relaxed) => code = 503,
        "/fail" => code = parameter("code").unwrap_or(500),
        "/exit" => exit_code = Some(parameter("code").and_then(|c| u8::try_from(c).ok()).unwrap_or(1)),
        "/stall" => thread::sleep(Duration::from_secs(parameter("seconds").unwrap_or(30).into())),
        "/unready" => unready.store(true, Ordering::Relaxed),
        "/ready" => unready.store(false, Ordering::Relaxed),
        _ => {}
    }
    if !is_probe(path, user_agent(&request)) {
        log(format_args!("{} {url} {code}", request.method()));
    }
    let mut response = Response::from_string(response_body(&request, &url)).with_status_code(code);
    if let Ok(header) = Header::from_bytes("X-Pod", pod_name()) {
        response.add_header(header);
    }
    // The client may have disconnected.
    let _closed = request.respond(response);
    if let Some(code) = exit_code {
        let _closed = exit.send(code);
    }
}

/// Whether the request is a kubelet probe. Probes are too frequent to log.
fn is_probe(path: &str, user_agent: &str) -> bool {
    path == "/readyz" || user_agent.starts_with("kube-probe/")
}

fn user_agent(request: &Request) -> &str {
    request.headers().iter().find(|h| h.field.equiv("User-Agent")).map_or("", |h| h.value.as_str())
}

fn response_body(request: &Request, url: &str) -> String {
    let mut text = format!("pod: {}\nnode: {}\n{} {url}\n", pod_name(), env_var("NODE_NAME"), request.method());
    if let Some(from) = request.remote_addr() {
        let _infallible = writeln!(text, "from: {}", SocketAddr::new(from.ip().to_canonical(), from.port()));
    }
    for header in request.headers() {
        let _infallible = writeln!(text, "{}: {}", header.field, header.value);
    }
    text
}

/// The Pod's name: `POD_NAME` (downward API), or else the host name, which defaults to the Pod's name.
fn pod_name() -> String {
    let name = env_var("POD_NAME");
    if name.is_empty() { env_var("HOSTNAME") } else { name }
}

fn env_var(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

fn env_u8(name: &str) -> Option<u8> {
    std::env::var(name).ok().and_then(|v| v.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_are_recognized() {
        assert!(is_probe("/readyz", "") && is_probe("/readyz", "curl/8.0") && is_probe("/fail", "kube-probe/1.37"));
        assert!(!is_probe("/", "") && !is_probe("/ready", "curl/8.0") && !is_probe("/readyz/x", "not kube-probe/"));
    }
}
