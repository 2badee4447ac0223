//! Sends requests with a credential, and reports which of them the cluster allows.

use std::{
    collections::BTreeMap,
    fmt::{self, Write as _},
    fs,
    io::Read as _,
    net::{SocketAddr, TcpStream},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, bail, ensure};
use prost::Message as _;
use serde_json::Value;
use trireme_proto::trireme::writes::v1::Outcome;
use trireme_testkit::Cluster;

use crate::{bus, host::sh};

pub(super) enum Credential {
    None,
    Token(String),
    /// The stem of a certificate's and a key's file in the directory `pki`.
    Certificate(String),
}

impl Credential {
    pub(super) fn token(&self) -> Option<&str> {
        if let Self::Token(token) = self { Some(token) } else { None }
    }

    fn certificate(&self) -> Option<&str> {
        if let Self::Certificate(stem) = self { Some(stem) } else { None }
    }
}

/// The ID of a user without privileges.
const NOBODY: u32 = 65_534;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Protocol {
    Http,
    Https,
    /// A SelfSubjectAccessReview, for a permission that has no endpoint of its own.
    Review,
    Grpc,
    /// A gRPC stream with one write, which is authorized on its own.
    WriteStream,
    /// The path is a command to NATS.
    Nats,
    NatsRoute,
    /// A connection, to a listener that does not identify its clients.
    Tcp,
    /// A gRPC call on the agent's socket, by a user of the host who is not root.
    AgentSocket,
}

pub(super) struct Request {
    pub(super) protocol: Protocol,
    /// The listener's name in `ports.json`, or else its number.
    pub(super) port: &'static str,
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) headers: Vec<&'static str>,
    pub(super) body: Vec<u8>,
    /// A status other than 2xx that only an authorized request gets.
    pub(super) authorized_status: Option<u16>,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.port, self.method, self.path.trim_end())
    }
}

pub(super) struct Prober {
    pki: PathBuf,
    /// Every listener of the host, by [`Request::port`].
    pub(super) addresses: BTreeMap<String, SocketAddr>,
}

impl Prober {
    pub(super) fn new(cluster: &Cluster) -> anyhow::Result<Self> {
        let ports: BTreeMap<String, u16> = serde_json::from_slice(&fs::read(cluster.state().join("ports.json"))?)?;
        let sockets = sh("ss --no-header --listening --tcp --numeric")?;
        let sockets = sockets.replace("*:", "127.0.0.1:").replace("0.0.0.0:", "127.0.0.1:");
        let listeners = sockets.split_whitespace().filter_map(|word| word.parse::<SocketAddr>().ok());
        let name = |port: u16| ports.iter().find(|(_, it)| **it == port).map_or(port.to_string(), |(it, _)| it.clone());
        let addresses = listeners.map(|address| (name(address.port()), address)).collect();
        Ok(Self { pki: cluster.state().join("pki"), addresses })
    }

    /// Whether each request is allowed. A response that neither grants nor denies access is an error.
    pub(super) fn try_all(
        &self,
        credential: &Credential,
        requests: &[&Request],
    ) -> anyhow::Result<Vec<anyhow::Result<bool>>> {
        let directory = tempfile::tempdir()?;
        let file = |index: usize| directory.path().join(index.to_string());
        let mut sections = Vec::new();
        for (index, request) in requests.iter().enumerate() {
            if matches!(
                request.protocol,
                Protocol::Http | Protocol::Https | Protocol::Review | Protocol::Grpc | Protocol::WriteStream
            ) {
                sections.push(self.curl_section(credential, request, &file(index))?);
            }
        }
        let config = directory.path().join("config");
        fs::write(&config, sections.join("next\n"))?;
        // Its exit status is that of the last request, which may be denied.
        Command::new("curl").arg("--config").arg(config).output()?;
        let outcome = |(index, request): (usize, &&Request)| self.is_allowed(credential, request, &file(index));
        Ok(requests.iter().enumerate().map(outcome).collect())
    }

    fn address(&self, request: &Request) -> anyhow::Result<SocketAddr> {
        self.addresses.get(request.port).copied().with_context(|| format!("{} has no listener", request.port))
    }

    /// The options of one request, whose body and response are in files that are named after `file`.
    fn curl_section(&self, credential: &Credential, request: &Request, file: &Path) -> anyhow::Result<String> {
        let scheme = if request.protocol == Protocol::Http { "http" } else { "https" };
        let url = format!("{scheme}://{}{}", self.address(request)?, request.path);
        let mut options = vec![("url", url), ("request", request.method.to_owned())];
        options.extend(request.headers.iter().map(|header| ("header", (*header).to_owned())));
        options.extend(credential.token().map(|token| ("header", format!("Authorization: Bearer {token}"))));
        if let Some(stem) = credential.certificate() {
            options.push(("cert", format!("{}/{stem}.crt", self.pki.display())));
            options.push(("key", format!("{}/{stem}.key", self.pki.display())));
        }
        if request.method != "GET" {
            fs::write(file, &request.body)?;
            options.push(("data-binary", format!("@{}", file.display())));
        }
        options.push(("dump-header", format!("{}.head", file.display())));
        options.push(("output", format!("{}.body", file.display())));
        // The test is about the client's identity, and the servers have several CAs.
        let mut section = "silent\ninsecure\nnoproxy = \"*\"\nmax-time = 60\n".to_owned();
        options.into_iter().try_for_each(|(name, value)| writeln!(section, "{name} = {value:?}"))?;
        Ok(section)
    }

    fn call_agent(&self, credential: &Credential, request: &Request, uid: u32) -> anyhow::Result<bool> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--include", "--noproxy", "*", "--max-time", "60", "--http2-prior-knowledge"]);
        curl.arg("--unix-socket").arg(self.pki.with_file_name("pids/agent.sock"));
        curl.args(["--header", "Content-Type: application/grpc", "--data", ""]);
        curl.args(credential.token().map(|token| ["--oauth2-bearer", token]).into_iter().flatten());
        let output = curl.uid(uid).arg(format!("http://agent{}", request.path)).output()?;
        let response = String::from_utf8_lossy(&output.stdout);
        Ok(response.starts_with("HTTP/2 200") && !response.contains("grpc-status: 7"))
    }

    fn is_allowed(&self, credential: &Credential, request: &Request, file: &Path) -> anyhow::Result<bool> {
        // A listener that is down must not pass for one that denies access.
        if request.protocol == Protocol::AgentSocket {
            ensure!(self.call_agent(credential, request, 0)?, "root cannot call the agent");
            return self.call_agent(credential, request, NOBODY);
        }
        let address = self.address(request)?;
        let connect = || TcpStream::connect(address);
        match request.protocol {
            Protocol::Tcp => return Ok(connect().map(|_| true)?),
            Protocol::Nats => {
                let mut stream = bus::start_tls(bus::connect(address)?.1, &self.pki, credential.certificate())?;
                let response = bus::exchange(&mut stream, &request.path);
                return Ok(response.contains("PONG") && !response.contains("-ERR"));
            }
            Protocol::NatsRoute => {
                let mut greeting = [0; 4];
                let read = bus::start_tls(connect()?, &self.pki, credential.certificate())?.read_exact(&mut greeting);
                return Ok(read.is_ok() && &greeting == b"INFO");
            }
            Protocol::Http
            | Protocol::Https
            | Protocol::Review
            | Protocol::Grpc
            | Protocol::WriteStream
            | Protocol::AgentSocket => {}
        }
        let read = |extension| {
            String::from_utf8_lossy(&fs::read(file.with_extension(extension)).unwrap_or_default()).into_owned()
        };
        let head = read("head");
        let body = read("body");
        let Some(status) = head.split_whitespace().nth(1).map(str::parse::<u16>).transpose()? else {
            ensure!(request.protocol != Protocol::Http, "no response");
            // The server has rejected the certificate.
            return Ok(connect().map(|_| false)?);
        };
        match status {
            200 if request.protocol == Protocol::Grpc => is_call_allowed(&head),
            200 if request.protocol == Protocol::WriteStream => {
                Ok(is_call_allowed(&head)? && is_write_allowed(&fs::read(file.with_extension("body"))?)?)
            }
            201 if request.protocol == Protocol::Review => {
                Ok(serde_json::from_str::<Value>(&body)?["status"]["allowed"] == true)
            }
            401 | 403 => Ok(false),
            422 if body.contains("ValidatingAdmissionPolicy") => Ok(false),
            200..300 => Ok(true),
            status if Some(status) == request.authorized_status => Ok(true),
            status => bail!("{status}: {body}"),
        }
    }
}

/// Reads the status of a gRPC call from its headers and trailers.
fn is_call_allowed(head: &str) -> anyhow::Result<bool> {
    let code = head.lines().find_map(|line| line.strip_prefix("grpc-status: ")).map(str::trim);
    ensure!(code != Some("12"), "there is no such method");
    // PERMISSION_DENIED and UNAUTHENTICATED. Any other status is from the method itself.
    Ok(!matches!(code, Some("7" | "16")))
}

/// Reads the only outcome in the response of a write stream.
fn is_write_allowed(response: &[u8]) -> anyhow::Result<bool> {
    // A gRPC message follows a flag and its length.
    let outcome = Outcome::decode(response.get(5..).context("the write has no outcome")?)?;
    if outcome.answer.is_some() {
        return Ok(true);
    }

    let status: Value = serde_json::from_slice(&outcome.status)?;
    ensure!(status["code"] == 401 || status["code"] == 403, "{status}");
    Ok(false)
}
