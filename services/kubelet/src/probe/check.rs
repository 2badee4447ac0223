//! A single probe attempt.

use super::http::{self, Target};
use super::request::authority;
use crate::cri::Cri;
use crate::error::Error;
use crate::model::expand::expand;
use k8s_openapi::api::core::v1::{Container, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// The first delay of gRPC's connection backoff.
const GRPC_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Why a probe did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The container failed the check.
    Failed(String),
    /// The check could not be run.
    Errored(String),
}

/// The action of a probe.
#[derive(Debug, Clone)]
pub(crate) enum Check {
    /// Run a command in the container.
    Exec(Vec<String>),
    /// Send an HTTP GET request.
    Http(Target),
    /// Open a TCP connection.
    Tcp(String, u16),
    /// grpc.health.v1.Health/Check.
    Grpc(String, u16, String),
}

impl Check {
    /// Reads a probe's handler; `ip` is the Pod's.
    pub(crate) fn from_probe(probe: &Probe, container: &Container, ip: &str) -> Result<Self, Failure> {
        let errored = |error: Error| Failure::Errored(error.to_string());
        if let Some(exec) = &probe.exec {
            // As upstream, a variable whose value comes from elsewhere expands to nothing.
            let env_value = |name: &str| {
                let mut matching = container.env.iter().flatten().filter(|variable| variable.name == name);
                matching.next_back().map(|variable| variable.value.clone().unwrap_or_default())
            };
            return Ok(Self::Exec(exec.command.iter().flatten().map(|arg| expand(arg, env_value)).collect()));
        }
        if let Some(get) = &probe.http_get {
            return Target::from_action(get, container, ip).map(Self::Http).map_err(errored);
        }
        if let Some(tcp) = &probe.tcp_socket {
            let host = tcp.host.as_deref().filter(|host| !host.is_empty()).unwrap_or(ip).to_owned();
            return Ok(Self::Tcp(host, resolve_port(&tcp.port, container).map_err(errored)?));
        }
        if let Some(grpc) = &probe.grpc {
            let port = u16::try_from(grpc.port).map_err(|_| Failure::Errored(format!("invalid port {}", grpc.port)))?;
            return Ok(Self::Grpc(ip.to_owned(), port, grpc.service.clone().unwrap_or_default()));
        }
        Err(Failure::Errored(format!("missing probe handler for {}", container.name)))
    }

    /// Runs the check. A success may come with a warning.
    pub(crate) async fn run(
        &self,
        cri: &Cri,
        container_id: &str,
        timeout: Duration,
    ) -> Result<Option<String>, Failure> {
        match self {
            Self::Exec(command) => exec(cri, container_id, command, timeout).await.map(|()| None),
            Self::Http(target) => http::probe(target, timeout).await,
            Self::Tcp(host, port) => tcp(host, *port, timeout).await.map(|()| None),
            Self::Grpc(host, port, service) => grpc(host, *port, service, timeout).await.map(|()| None),
        }
    }
}

/// A port by number, or by the name it has in the container's ports.
pub(crate) fn resolve_port(port: &IntOrString, container: &Container) -> Result<u16, Error> {
    let invalid = |port: &dyn std::fmt::Display| Error::Pod(format!("invalid port number: {port}"));
    match port {
        IntOrString::Int(number) => u16::try_from(*number).ok().filter(|port| *port > 0).ok_or_else(|| invalid(number)),
        IntOrString::String(name) => match name.parse::<u16>() {
            Ok(number) => Ok(number),
            Err(_) => container
                .ports
                .iter()
                .flatten()
                .find(|port| port.name.as_ref() == Some(name))
                .and_then(|port| u16::try_from(port.container_port).ok())
                .ok_or_else(|| Error::Pod(format!("couldn't find port: {name} in {}", container.name))),
        },
    }
}

async fn exec(cri: &Cri, id: &str, command: &[String], timeout: Duration) -> Result<(), Failure> {
    match cri.exec_sync(id, command, timeout).await {
        Ok(response) if response.exit_code == 0 => Ok(()),
        Ok(response) => {
            let mut output = String::from_utf8_lossy(&response.stdout).into_owned();
            output.push_str(&String::from_utf8_lossy(&response.stderr));
            Err(Failure::Failed(output.chars().take(10 << 10).collect()))
        }
        Err(Error::Cri { status, .. }) if status.code() == tonic::Code::DeadlineExceeded => {
            let command_line = command.join(" ");
            Err(Failure::Failed(format!(
                "command timed out: \"{command_line}\" timed out after {}s",
                timeout.as_secs()
            )))
        }
        Err(error) => Err(Failure::Errored(error.to_string())),
    }
}

async fn tcp(host: &str, port: u16, timeout: Duration) -> Result<(), Failure> {
    connect(host, port, timeout).await.map(|_| ()).map_err(Failure::Failed)
}

/// Connects, and formats errors like Go's dialer, since users know those messages.
pub(super) async fn connect(host: &str, port: u16, timeout: Duration) -> Result<TcpStream, String> {
    let address = authority(host, port);
    match tokio::time::timeout(timeout, TcpStream::connect((host, port))).await {
        Err(_) => Err(format!("dial tcp {address}: i/o timeout")),
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) => Err(match error.kind() {
            std::io::ErrorKind::ConnectionRefused => format!("dial tcp {address}: connect: connection refused"),
            std::io::ErrorKind::HostUnreachable => format!("dial tcp {address}: connect: no route to host"),
            std::io::ErrorKind::NetworkUnreachable => format!("dial tcp {address}: connect: network is unreachable"),
            _ => format!("dial tcp {address}: {error}"),
        }),
    }
}

async fn grpc(host: &str, port: u16, service: &str, timeout: Duration) -> Result<(), Failure> {
    let address = authority(host, port);
    let deadline = Instant::now() + timeout;
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .and_then(|endpoint| endpoint.user_agent(http::PROBE_USER_AGENT))
        .map_err(|error| Failure::Errored(error.to_string()))?;

    let Ok(channel) = timeout_at(deadline, connect_grpc(&endpoint)).await else {
        let reason = format!("failed to connect service \"{address}\" within {timeout:?}: context deadline exceeded");
        return Err(Failure::Failed(format!("timeout: {reason}")));
    };

    let mut client = HealthClient::new(channel);
    let Ok(response) = timeout_at(deadline, client.check(HealthCheckRequest { service: service.to_owned() })).await
    else {
        return Err(Failure::Failed(format!("timeout: health rpc did not complete within {timeout:?}")));
    };

    let message = match response.map(|response| response.into_inner().status()) {
        Ok(ServingStatus::Serving) => return Ok(()),
        Ok(other) => format!("service unhealthy (responded with \"{}\")", other.as_str_name()),
        Err(status) if status.code() == tonic::Code::Unimplemented => format!(
            "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {}",
            status.message()
        ),
        Err(status) => format!("error: health rpc probe failed: {status}"),
    };
    Err(Failure::Failed(message))
}

/// Retries until it has connected, as upstream does for the whole timeout of a probe.
async fn connect_grpc(endpoint: &Endpoint) -> Channel {
    loop {
        if let Ok(channel) = endpoint.connect().await {
            return channel;
        }
        tokio::time::sleep(GRPC_RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    /// As in upstream's `ExpandContainerCommandOnlyStatic`.
    #[test]
    fn a_variable_without_a_literal_value_expands_to_nothing() {
        let from_field = json!({"name": "C", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}});
        let env = json!([{"name": "A", "value": "a"}, {"name": "B"}, from_field]);
        let container: Container = from_value(json!({"name": "c", "env": env})).unwrap();
        let probe: Probe = from_value(json!({"exec": {"command": ["$(A)|$(B)|$(C)|$(D)"]}})).unwrap();

        let check = Check::from_probe(&probe, &container, "").unwrap();
        assert!(matches!(&check, Check::Exec(command) if command == &["a|||$(D)"]), "{check:?}");
    }

    #[tokio::test]
    async fn a_grpc_probe_tries_to_connect_until_its_timeout() {
        // The socket is bound but does not listen.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let port = socket.local_addr().unwrap().port();

        let failure = grpc("127.0.0.1", port, "", Duration::from_millis(100)).await.unwrap_err();
        let reason = format!("failed to connect service \"127.0.0.1:{port}\" within 100ms: context deadline exceeded");
        assert_eq!(failure, Failure::Failed(format!("timeout: {reason}")));
    }
}
