//! Test certificates.

use std::time::{Duration, SystemTime};

use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use tokio::io::AsyncReadExt as _;
use tokio_stream::StreamExt as _;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use trireme_service::tls::{self, ALPN_H2, CaBundle, ClientAuth, Identity};
use trireme_testkit::poll::{self, TIMEOUT};

pub(crate) struct Ca {
    pub(crate) pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Ca {
    pub(crate) fn new(name: &str) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        Self { pem, issuer: Issuer::new(params, key) }
    }

    pub(crate) fn bundle(&self) -> CaBundle {
        CaBundle::from_pem(self.pem.as_bytes()).unwrap()
    }

    /// Issues a certificate and key, valid for `localhost` and for client authentication.
    pub(crate) fn issue(&self, name: &str, group: &str, validity: Duration) -> (String, String) {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, group);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = (SystemTime::now() - Duration::from_secs(3600)).into();
        params.not_after = (SystemTime::now() - Duration::from_secs(1800) + validity).into();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    pub(crate) fn identity(&self, name: &str) -> Identity {
        let (cert, key) = self.issue(name, "system:nodes", Duration::from_secs(7200));
        Identity::from_pem(cert.as_bytes(), key.as_bytes()).unwrap()
    }
}

/// A tonic server whose health check reports the caller's identity in its error.
async fn server(identity: &Identity, client_auth: ClientAuth) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let config = tls::server_config(identity, &client_auth, ALPN_H2).unwrap();
    let (_, service) = tonic_health::server::health_reporter();
    let interceptor = |request: tonic::Request<()>| {
        let info = request.extensions().get::<tls::ConnectInfo>().cloned().unwrap_or_default();
        let Some(peer) = info.peer else { return Err(tonic::Status::unauthenticated("nobody")) };
        Err(tonic::Status::permission_denied(format!("{}/{}", peer.common_name, peer.organizations.join(","))))
    };
    let service = tonic::service::interceptor::InterceptedService::new(service, interceptor);
    let incoming = tls::incoming(listener, Some(config));
    tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
    format!("https://localhost:{port}")
}

async fn health_check(address: &str, ca: &CaBundle, identity: Option<&Identity>) -> tonic::Status {
    let config = tls::client_config(ca, identity, ALPN_H2).unwrap();
    let channel = tls::channel(address, Some(config), None).unwrap();
    HealthClient::new(channel).check(HealthCheckRequest::default()).await.unwrap_err()
}

#[tokio::test]
async fn mutual_tls_identifies_the_client() {
    let (ca, other) = (Ca::new("ours"), Ca::new("other"));
    let address = server(&ca.identity("server"), ClientAuth::Required(ca.bundle())).await;
    let node = ca.identity("system:node:n1");

    let response = health_check(&address, &ca.bundle(), Some(&node)).await;
    assert_eq!((response.code(), response.message()), (tonic::Code::PermissionDenied, "system:node:n1/system:nodes"));
    let foreign = other.identity("system:node:n1");
    for rejected in [health_check(&address, &ca.bundle(), None), health_check(&address, &ca.bundle(), Some(&foreign))] {
        assert_ne!(rejected.await.code(), tonic::Code::PermissionDenied);
    }
    assert_ne!(health_check(&address, &other.bundle(), Some(&node)).await.code(), tonic::Code::PermissionDenied);
    assert!(tls::channel("https://localhost:1", None, None).is_err());
    assert!(tls::channel("https://", None, None).is_err());
}

#[tokio::test]
async fn requested_certificate_is_verified_after_the_handshake() {
    let (ca, other) = (Ca::new("ours"), Ca::new("other"));
    let address = server(&ca.identity("server"), ClientAuth::Request).await;
    assert_eq!(health_check(&address, &ca.bundle(), None).await.code(), tonic::Code::Unauthenticated);
    let foreign = other.identity("mallory");
    let response = health_check(&address, &ca.bundle(), Some(&foreign)).await;
    assert_eq!(response.message(), "mallory/system:nodes");

    let chain = |pem: &str| -> Vec<tls::CertificateDer<'static>> {
        use rustls::pki_types::pem::PemObject as _;
        vec![tls::CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()]
    };
    let good = ca.issue("alice", "dev", Duration::from_secs(7200)).0;
    let peer = ca.bundle().verify_client(&chain(&good)).unwrap();
    assert_eq!((peer.common_name.as_str(), peer.organizations.as_slice()), ("alice", ["dev".to_owned()].as_slice()));
    assert_eq!(peer.fingerprint.len(), 64);
    let expired = ca.issue("alice", "dev", Duration::ZERO).0;
    let foreign = other.issue("alice", "dev", Duration::from_secs(7200)).0;
    for bad in [expired, foreign] {
        assert!(ca.bundle().verify_client(&chain(&bad)).is_err());
    }
    assert!(ca.bundle().verify_client(&[]).is_err());
}

#[tokio::test]
async fn certificates_are_reloaded() {
    let dir = tempfile::tempdir().unwrap();
    let (cert_file, key_file, ca_file) = (dir.path().join("crt"), dir.path().join("key"), dir.path().join("ca"));
    let (old, new) = (Ca::new("old"), Ca::new("new"));
    let write = |ca: &Ca| {
        let (cert, key) = ca.issue("server", "x", Duration::from_secs(7200));
        std::fs::write(&cert_file, cert).unwrap();
        std::fs::write(&key_file, key).unwrap();
        std::fs::write(&ca_file, &ca.pem).unwrap();
    };
    write(&old);
    let identity = Identity::from_files(&cert_file, &key_file).unwrap();
    let client_ca = CaBundle::from_file(&ca_file).unwrap();
    let address = server(&identity, ClientAuth::Required(client_ca)).await;
    let (old_client, new_client) = (old.identity("a"), new.identity("a"));
    assert_eq!(health_check(&address, &old.bundle(), Some(&old_client)).await.code(), tonic::Code::PermissionDenied);

    write(&new);
    poll::until_some("the new certificate is loaded", TIMEOUT, async || {
        let response = health_check(&address, &new.bundle(), Some(&new_client)).await;
        (response.code() == tonic::Code::PermissionDenied).then_some(())
    })
    .await
    .unwrap();
    assert_ne!(health_check(&address, &old.bundle(), Some(&old_client)).await.code(), tonic::Code::PermissionDenied);
}

#[tokio::test(start_paused = true)]
async fn slow_handshakes_do_not_block_others() {
    crate::without_timeouts(async {
        let ca = Ca::new("ours");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let config = tls::server_config(&ca.identity("server"), &ClientAuth::None, ALPN_H2).unwrap();
        let mut incoming = tls::incoming(listener, Some(config));
        // Exceed the handshake limit. The oldest are aborted.
        let mut idle = Vec::new();
        for _ in 0..300 {
            idle.push(tokio::net::TcpStream::connect(address).await.unwrap());
        }
        let closed = idle[0].read_u8().await;
        assert!(closed.is_err());
        let connector = tokio_rustls::TlsConnector::from(tls::client_config(&ca.bundle(), None, ALPN_H2).unwrap());
        let stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let (client, accepted) =
            tokio::join!(connector.connect("localhost".try_into().unwrap(), stream), incoming.next());
        assert!(client.is_ok());
        assert!(accepted.unwrap().unwrap().info().peer.is_none());
    })
    .await;
}

#[test]
fn errors_name_the_invalid_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("crt");
    let error = Identity::from_files(&file, &file).unwrap_err().to_string();
    assert!(error.contains(file.to_str().unwrap()), "{error}");
    std::fs::write(&file, "nothing").unwrap();
    assert!(Identity::from_files(&file, &file).unwrap_err().to_string().contains("holds no PEM certificate"));
    assert!(CaBundle::from_file(&file).is_err());
    let (first, second) = (Ca::new("a").issue("a", "a", Duration::ZERO), Ca::new("a").issue("a", "a", Duration::ZERO));
    assert!(
        Identity::from_pem(first.0.as_bytes(), second.1.as_bytes()).is_err(),
        "the key does not match the certificate"
    );
}
