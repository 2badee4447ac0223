//! Access control of the bus. It matters because published messages, including roles, end up in the API servers'
//! caches.

use std::{
    io::{BufRead as _, BufReader},
    net::{SocketAddr, TcpStream},
    path::Path,
    sync::Arc,
};

use anyhow::Context as _;
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
};
use trireme_testkit::{Cluster, Options, poll};

use crate::support::LONG_TIMEOUT;

const FORGED_PUBLISH: &str = "PUB watch.1 2\r\n{}\r\nPING\r\n";

#[test]
fn only_members_publish_and_only_api_servers_subscribe() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--only store,nats,apiserver"))?;
    // The services themselves can connect.
    for service in ["store-1", "apiserver"] {
        poll::until("the service connects to the bus", LONG_TIMEOUT, || {
            let log = cluster.log(service);
            log.contains("connected to the bus").then_some(()).with_context(|| log)
        })?;
    }
    let address = SocketAddr::from(([127, 0, 0, 1], cluster.port("nats")?));
    let pki = cluster.state().join("pki");
    let connect_tls = |name| start_tls(connect(address)?.1, &pki, name);

    let plaintext = exchange(&mut connect(address)?.1, FORGED_PUBLISH);
    assert!(!plaintext.contains("PONG"), "without TLS: {plaintext}");
    let anonymous = exchange(&mut connect_tls(None)?, FORGED_PUBLISH);
    assert!(!anonymous.contains("PONG"), "without a certificate: {anonymous}");
    let operator = exchange(&mut connect_tls(Some("operator"))?, FORGED_PUBLISH);
    assert!(!operator.contains("PONG"), "signed by the store CA, but not a bus user: {operator}");
    let apiserver = exchange(&mut connect_tls(Some("apiserver-store-client"))?, FORGED_PUBLISH);
    assert!(apiserver.contains("Permissions Violation for Publish"), "an API server: {apiserver}");
    let subscribe = "SUB watch.> 1\r\nPING\r\n";
    let member = exchange(&mut connect_tls(Some("store-store-1"))?, subscribe);
    assert!(member.contains("Permissions Violation for Subscription"), "a member: {member}");
    Ok(())
}

/// Connects and reads the server's greeting.
pub(crate) fn connect(address: SocketAddr) -> anyhow::Result<(String, TcpStream)> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(LONG_TIMEOUT))?;
    let mut greeting = String::new();
    BufReader::with_capacity(1, stream.try_clone()?).read_line(&mut greeting)?;
    Ok((greeting, stream))
}

/// Starts TLS, with the client certificate of this name or with none.
pub(crate) fn start_tls(
    stream: TcpStream,
    pki: &Path,
    name: Option<&str>,
) -> anyhow::Result<StreamOwned<ClientConnection, TcpStream>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(pki.join("store-ca.crt"))?)?;
    let provider = Arc::new(trireme_service::tls::ring_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = builder.with_root_certificates(roots);
    let config = match name {
        None => builder.with_no_client_auth(),
        Some(name) => builder.with_client_auth_cert(
            vec![CertificateDer::from_pem_file(pki.join(format!("{name}.crt")))?],
            PrivateKeyDer::from_pem_file(pki.join(format!("{name}.key")))?,
        )?,
    };
    let connection = ClientConnection::new(Arc::new(config), ServerName::try_from("localhost")?)?;
    Ok(StreamOwned::new(connection, stream))
}

/// Sends `lines`, and returns the server's output until it responds to the PING or closes the connection.
pub(crate) fn exchange(stream: &mut (impl std::io::Read + std::io::Write), lines: &str) -> String {
    let hello = "CONNECT {\"verbose\":false,\"pedantic\":false,\"tls_required\":true}\r\n";
    // The server may close a rejected client's connection before everything is sent.
    let _sent = stream.write_all(format!("{hello}{lines}").as_bytes()).and_then(|()| stream.flush());
    let (mut response, mut line) = (String::new(), String::new());
    let mut reader = BufReader::new(stream);
    while reader.read_line(&mut line).is_ok_and(|read| read > 0) {
        response.push_str(&line);
        if line.starts_with("PONG") {
            break;
        }
        line.clear();
    }
    response
}
