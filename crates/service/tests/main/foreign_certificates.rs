//! Certificates as other people's CAs issue them. `foreign_certificates/generate.sh` has made them with OpenSSL.

use std::sync::Arc;
use std::time::Duration;

use p521::ecdsa::signature::Signer as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::{ClientConfig, NamedGroup, ServerConfig, SignatureAlgorithm, SignatureScheme, version};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use trireme_service::tls::{self, CaBundle, CertificateDer, ClientAuth, Identity, TrustedCas};

use crate::certificates::Ca;

/// A time at which every certificate is valid, except for the CA of `expired-ca`.
const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(2_000_000_000));

fn read(file: &str) -> Vec<u8> {
    std::fs::read(format!("{}/tests/foreign_certificates/{file}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

struct Chain {
    leaf: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
    ca: CertificateDer<'static>,
}

impl Chain {
    fn read(case: &str) -> Self {
        let pem = read(&format!("{case}.pem"));
        let mut all: Vec<_> = CertificateDer::pem_slice_iter(&pem).map(Result::unwrap).collect();
        let ca = all.pop().unwrap();
        Self { leaf: all.remove(0), intermediates: all, ca }
    }

    fn verify_client(&self) -> Result<UnixTime, rustls::Error> {
        TrustedCas::new([self.ca.clone()]).verify_client(&self.leaf, &self.intermediates, NOW)
    }

    fn verify_server(&self, name: &'static str) -> Result<(), rustls::Error> {
        let name = ServerName::try_from(name).unwrap();
        let verifier = tls::bundle_verifier(vec![self.ca.clone()]);
        verifier.verify_server_cert(&self.leaf, &self.intermediates, &name, &[], NOW).map(drop)
    }
}

/// `Certificate.Verify` of Go 1.26 accepts each of these.
#[test]
fn accepts_what_go_accepts_but_only_with_its_name_and_ca() {
    let other_ca = Chain::read("expired-ca").ca;

    for case in [
        "any-usage",
        "any-usage-intermediate",
        "critical-policy",
        "marked-as-ca",
        "p256-sha512",
        "p384-sha512",
        "p521-key",
        "p521-sha256",
        "p521-sha384",
        "p521-sha512",
    ] {
        let chain = Chain::read(case);
        assert_eq!(chain.verify_server("localhost"), Ok(()), "{case}");
        assert_eq!(chain.verify_client().map(drop), Ok(()), "{case}");

        assert!(chain.verify_server("example.com").is_err(), "{case}");
        let with_other_ca = Chain { ca: other_ca.clone(), ..chain };
        assert_eq!(with_other_ca.verify_client(), Err(rustls::CertificateError::BadSignature.into()), "{case}");
    }
}

/// Such a certificate has no extensions, so Go accepts it only from a client.
#[test]
fn version_1_identifies_a_client_but_no_server() {
    for case in ["version-1", "version-1-indirect"] {
        let chain = Chain::read(case);
        assert_eq!(chain.verify_client().map(drop), Ok(()), "{case}");

        let error = chain.verify_server("localhost").unwrap_err().to_string();
        assert!(error.contains("relies on legacy Common Name field, use SANs instead"), "{case}: {error}");
    }
}

/// Go refuses each of these too, except for the short keys.
#[test]
fn a_refusal_names_its_cause() {
    for (case, cause) in [
        ("excluded-name", "not authorized to sign for this name"),
        ("expired-ca", "certificate expired"),
        ("intermediate-is-no-ca", "not authorized to sign other certificates"),
        ("other-usage", "incompatible key usage"),
        ("sha1", r#""CN=localhost" is signed with SHA-1"#),
        ("unknown-critical", "unhandled critical extension"),
        ("rsa1024-ca", r#""CN=ca" has an RSA-1024 key"#),
        ("rsa1024-key", r#""CN=localhost" has an RSA-1024 key"#),
    ] {
        let chain = Chain::read(case);
        for error in [chain.verify_server("localhost").unwrap_err(), chain.verify_client().unwrap_err()] {
            assert!(error.to_string().contains(cause), "{case}: {error}");
        }
    }
}

/// That includes the bytes that webpki does not get to see.
#[test]
fn no_byte_of_a_certificate_can_be_changed() {
    for case in ["version-1", "marked-as-ca", "critical-policy"] {
        let mut chain = Chain::read(case);
        let original = chain.leaf.to_vec();

        for position in 0..original.len() {
            let mut changed = original.clone();
            changed[position] ^= 1;
            chain.leaf = changed.into();
            assert!(chain.verify_client().is_err(), "{case}: byte {position}");

            chain.leaf = original[..position].to_vec().into();
            assert!(chain.verify_client().is_err(), "{case}: {position} bytes");
        }
    }
}

/// Whether both sides complete a handshake.
async fn handshake(client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> Result<(), String> {
    let (client_end, server_end) = tokio::io::duplex(64 << 10);
    let connect = TlsConnector::from(client).connect("localhost".try_into().unwrap(), client_end);
    match tokio::join!(connect, TlsAcceptor::from(server).accept(server_end)) {
        (Ok(_), Ok(_)) => Ok(()),
        (client, server) => Err(format!("client: {:?}; server: {:?}", client.err(), server.err())),
    }
}

#[tokio::test]
async fn a_version_1_client_must_prove_that_it_has_the_key() {
    let server_ca = Ca::new("servers");
    let pem = read("version-1.pem");
    let ca_pem = &pem[pem.windows(10).rposition(|window| window == b"-----BEGIN").unwrap()..];
    let client_auth = ClientAuth::Required(CaBundle::from_pem(ca_pem).unwrap());
    let server = tls::server_config(&server_ca.identity("server"), &client_auth, &[]).unwrap();

    let identity = Identity::from_pem(&pem, &read("version-1.key")).unwrap();
    let client = tls::client_config(&server_ca.bundle(), Some(&identity), &[]).unwrap();
    assert_eq!(handshake(client.clone(), server.clone()).await, Ok(()));

    let other_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    assert!(Identity::from_pem(&pem, other_key.serialize_pem().as_bytes()).is_err());

    let other_key = other_key.serialize_der().try_into().unwrap();
    let other_key = tls::provider().key_provider.load_private_key(other_key).unwrap();
    let stolen = CertifiedKey::new(vec![Chain::read("version-1").leaf], other_key);
    let mut impostor = ClientConfig::clone(&client);
    impostor.resumption = rustls::client::Resumption::disabled();
    impostor.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(stolen));
    assert!(handshake(Arc::new(impostor), server).await.unwrap_err().contains("BadSignature"));
}

#[tokio::test]
async fn a_client_with_a_short_key_is_logged_but_cannot_flood_the_log() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let _subscriber =
        tracing::subscriber::set_default(tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish());
    let warning =
        r#"refused a TLS client: the certificate of "CN=localhost" has an RSA-1024 key; use at least 2048 bits"#;
    let count_warnings = || std::fs::read_to_string(log.path()).unwrap().matches(warning).count();

    // ring cannot sign with a short key. The server refuses the certificate whatever the signature is.
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_der().try_into().unwrap();
    let key = tls::provider().key_provider.load_private_key(key).unwrap();
    let certified_key = CertifiedKey::new(vec![Chain::read("rsa1024-key").leaf], key);

    let ca = Ca::new("servers");
    let mut client = ClientConfig::clone(&tls::client_config(&ca.bundle(), None, &[]).unwrap());
    client.resumption = rustls::client::Resumption::disabled();
    client.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certified_key));
    let client = Arc::new(client);

    // The first server fails at the signature, and the second at the certificate.
    let servers = [ClientAuth::Request, ClientAuth::Required(ca.bundle())]
        .map(|client_auth| tls::server_config(&ca.identity("server"), &client_auth, &[]).unwrap());
    for (earlier, server) in servers.iter().enumerate() {
        assert!(handshake(client.clone(), server.clone()).await.is_err());
        assert_eq!(count_warnings(), earlier + 1);
    }

    for _ in 0..30 {
        assert!(handshake(client.clone(), servers[0].clone()).await.is_err());
    }
    assert!(count_warnings() < 20, "{} warnings", count_warnings());
}

/// The key of `p521-key`, with which ring cannot sign.
#[derive(Debug)]
struct P521Key;

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        if offered.contains(&self.scheme()) { Some(Box::new(Self)) } else { None }
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let key = p521::ecdsa::SigningKey::from_slice(&hex::decode(read("p521-key.hex")).unwrap()).unwrap();
        let signature: p521::ecdsa::Signature = key.sign(message);
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}

#[tokio::test]
async fn a_server_may_use_p521_for_its_key_and_for_key_exchange() {
    let chain = Chain::read("p521-key");
    let mut provider = (*tls::provider()).clone();
    provider.kx_groups.retain(|group| group.name() == NamedGroup::secp521r1);

    for version in [&version::TLS12, &version::TLS13] {
        let identity = CertifiedKey::new(vec![chain.leaf.clone()], Arc::new(P521Key));
        let server = ServerConfig::builder_with_provider(Arc::new(provider.clone()))
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        let client = tls::client_config_with(tls::bundle_verifier(vec![chain.ca.clone()]), None, &[]).unwrap();
        assert_eq!(handshake(client, Arc::new(server)).await, Ok(()), "{version:?}");
    }
}
