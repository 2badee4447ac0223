//! The TLS settings of both listeners: versions, cipher suites, key exchanges, and certificate selection by SNI.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ServerConfig, SupportedProtocolVersion, version};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use trireme_service::tls::{self, ClientAuth, Identity, Peer};
use x509_parser::extensions::GeneralName;

use crate::config::{Config, ListenerArgs};
use crate::error::Error;

/// Go's names for the TLS 1.2 and 1.3 cipher suites. Insecure ones are accepted in flags but never offered.
const CIPHERS: [&str; 27] = [
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// The TLS handshake settings from the flags.
pub(crate) struct TlsSettings {
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    certificates: Arc<Certificates>,
}

/// The serving certificates, selected by SNI.
#[derive(Debug)]
struct Certificates {
    default: Arc<dyn ResolvesServerCert>,
    by_name: HashMap<String, Arc<dyn ResolvesServerCert>>,
}

// === impl TlsSettings ===

impl TlsSettings {
    /// Builds the settings from the flags. Certificates are reloaded when their files change.
    pub(crate) fn new(config: &Config) -> Result<Self, Error> {
        let (Some(cert), Some(key)) = (&config.tls_cert_file, &config.tls_private_key_file) else {
            let reason = "--tls-cert-file and --tls-private-key-file are required (`trireme pki` generates them)";
            return Err(Error::InvalidFlag(reason.to_owned()));
        };
        let listeners = &config.listeners;
        let mut versions = vec![&version::TLS13];
        if listeners.tls_min_version == "VersionTLS12" {
            versions.push(&version::TLS12);
        }
        Ok(Self {
            provider: Arc::new(provider(listeners)?),
            versions,
            certificates: Arc::new(Certificates {
                default: resolver(cert, key)?,
                by_name: sni_certificates(listeners)?,
            }),
        })
    }

    /// Returns the TLS configuration of a listener that offers these ALPN protocols.
    pub(crate) fn server_config(&self, alpn: &[&str]) -> Result<Arc<ServerConfig>, Error> {
        let builder = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&self.versions)
            .map_err(|reason| Error::InvalidFlag(format!("--tls-cipher-suites, --tls-curve-preferences: {reason}")))?;
        let mut config = builder
            // The client certificate is verified later, during authentication.
            .with_client_cert_verifier(tls::accept_any_client())
            .with_cert_resolver(self.certificates.clone());
        config.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
        Ok(Arc::new(config))
    }
}

/// The process's crypto provider, restricted by the flags.
fn provider(listeners: &ListenerArgs) -> Result<CryptoProvider, Error> {
    let mut provider = (*tls::provider()).clone();
    let ciphers = &listeners.tls_cipher_suites;
    if let Some(unknown) = ciphers.iter().find(|name| !CIPHERS.contains(&name.as_str())) {
        return Err(Error::InvalidFlag(format!("Cipher suite {unknown} not supported or doesn't exist")));
    }
    if !ciphers.is_empty() {
        provider.cipher_suites.retain(|suite| {
            let name = suite.suite().as_str().unwrap_or_default();
            // Some suites also have an older, shorter name.
            let is_match =
                |configured: &String| *configured == name || Some(configured.as_str()) == name.strip_suffix("_SHA256");
            suite.tls13().is_some() || ciphers.iter().any(is_match)
        });
    }
    let curves = &listeners.tls_curve_preferences;
    if !curves.is_empty() {
        provider.kx_groups.retain(|group| curves.contains(&u16::from(group.name())));
    }
    Ok(provider)
}

fn resolver(cert: &Path, key: &Path) -> Result<Arc<dyn ResolvesServerCert>, Error> {
    let identity = Identity::from_files(cert, key)?;
    Ok(tls::server_config(&identity, &ClientAuth::None, &[])?.cert_resolver.clone())
}

/// The SNI certificates by name. An explicitly given name takes precedence over a name in a certificate, and an earlier
/// certificate over a later one.
fn sni_certificates(listeners: &ListenerArgs) -> Result<HashMap<String, Arc<dyn ResolvesServerCert>>, Error> {
    let mut by_name = HashMap::new();
    let pairs = || listeners.tls_sni_cert_key.iter().rev();
    let (implicit, explicit) =
        (pairs().filter(|pair| pair.names.is_empty()), pairs().filter(|pair| !pair.names.is_empty()));
    for pair in implicit.chain(explicit) {
        let certificate = resolver(&pair.cert, &pair.key)?;
        let names = if pair.names.is_empty() { certificate_names(&pair.cert)? } else { pair.names.clone() };
        by_name.extend(names.into_iter().map(|name| (name.to_lowercase(), certificate.clone())));
    }
    Ok(by_name)
}

/// The names in a certificate.
fn certificate_names(path: &Path) -> Result<Vec<String>, Error> {
    let invalid = |reason: String| Error::InvalidConfig { path: path.to_owned(), reason };
    let certificate = CertificateDer::from_pem_file(path).map_err(|reason| invalid(reason.to_string()))?;
    let (_, parsed) =
        x509_parser::parse_x509_certificate(&certificate).map_err(|reason| invalid(reason.to_string()))?;
    let san = parsed.subject_alternative_name().map_err(|reason| invalid(reason.to_string()))?;
    let mut names = vec![Peer::from_certificate(&certificate)?.common_name];
    for name in san.iter().flat_map(|san| &san.value.general_names) {
        if let GeneralName::DNSName(name) = name {
            names.push((*name).to_owned());
        }
    }
    Ok(names)
}

// === impl Certificates ===

impl Certificates {
    fn find(&self, name: &str) -> Option<&Arc<dyn ResolvesServerCert>> {
        let name = name.to_lowercase();
        let (_, domain) = name.split_once('.').unwrap_or_default();
        self.by_name.get(&name).or_else(|| self.by_name.get(&format!("*.{domain}")))
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let matched = hello.server_name().and_then(|name| self.find(name));
        matched.unwrap_or(&self.default).resolve(hello)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use rustls::{CipherSuite, ClientConfig, ProtocolVersion};
    use rustls_pki_types::ServerName;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    /// Writes certificates for these names to files named after them.
    fn write_certs(names: &[&str]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for name in names {
            let generated = rcgen::generate_simple_self_signed(vec![(*name).to_owned()]).unwrap();
            std::fs::write(dir.path().join(format!("{name}.crt")), generated.cert.pem()).unwrap();
            std::fs::write(dir.path().join(format!("{name}.key")), generated.signing_key.serialize_pem()).unwrap();
        }
        dir
    }

    /// A server whose default certificate is for `own`. In flags, `@x` expands to the files of `x`.
    fn settings(dir: &tempfile::TempDir, flags: &[&str]) -> Result<TlsSettings, String> {
        let file = |name: &str| dir.path().join(name).display().to_string();
        let pair = |name: &str| format!("{},{}", file(&format!("{name}.crt")), file(&format!("{name}.key")));
        let mut args = vec!["trireme-apiserver".to_owned()];
        args.push(format!("--tls-cert-file={}", file("own.crt")));
        args.push(format!("--tls-private-key-file={}", file("own.key")));
        for flag in flags {
            args.push(match flag.split_once('@') {
                Some((flag, name)) => {
                    let (name, names) =
                        name.split_once(':').map_or((name, String::new()), |(n, rest)| (n, format!(":{rest}")));
                    format!("{flag}{}{names}", pair(name))
                }
                None => (*flag).to_owned(),
            });
        }
        TlsSettings::new(&Config::try_parse_from(args).unwrap()).map_err(|error| error.to_string())
    }

    /// Connects with one TLS version and a server name. Returns the cipher suite and the certificate's names.
    async fn connect(
        server: &TlsSettings,
        client_version: &'static SupportedProtocolVersion,
        name: &str,
    ) -> Option<(ProtocolVersion, CipherSuite, Vec<String>)> {
        let client = ClientConfig::builder_with_provider(tls::provider())
            .with_protocol_versions(&[client_version])
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(tls::accept_any_server())
            .with_no_client_auth();
        let (client_io, server_io) = tokio::io::duplex(1 << 16);
        let accepting = TlsAcceptor::from(server.server_config(&["h2"]).unwrap()).accept(server_io);
        let connecting =
            TlsConnector::from(Arc::new(client)).connect(ServerName::try_from(name.to_owned()).unwrap(), client_io);
        let (accepted, connected) = tokio::join!(accepting, connecting);
        let (_server, connected) = (accepted.ok()?, connected.ok()?);
        let session = connected.get_ref().1;
        let certificate = &session.peer_certificates().unwrap()[0];
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).unwrap();
        let names = parsed.subject_alternative_name().unwrap().unwrap().value.general_names.iter();
        let names = names.map(|name| match name {
            GeneralName::DNSName(name) => (*name).to_owned(),
            other => panic!("{other:?}"),
        });
        let cipher = session.negotiated_cipher_suite().unwrap().suite();
        Some((session.protocol_version().unwrap(), cipher, names.collect()))
    }

    #[tokio::test]
    async fn flags_set_versions_and_ciphers() {
        let dir = write_certs(&["own"]);
        let defaults = settings(&dir, &[]).unwrap();
        assert_eq!(connect(&defaults, &version::TLS12, "own").await.unwrap().0, ProtocolVersion::TLSv1_2);
        let tls13_only = settings(&dir, &["--tls-min-version=VersionTLS13"]).unwrap();
        assert!(connect(&tls13_only, &version::TLS12, "own").await.is_none());
        assert_eq!(connect(&tls13_only, &version::TLS13, "own").await.unwrap().0, ProtocolVersion::TLSv1_3);

        // These tests use elliptic curve keys.
        for (name, cipher) in [
            ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
            ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305", CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
        ] {
            let single_cipher =
                settings(&dir, &[&format!("--tls-cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA,{name}")]).unwrap();
            assert_eq!(connect(&single_cipher, &version::TLS12, "own").await.unwrap().1, cipher);
            assert!(connect(&single_cipher, &version::TLS13, "own").await.is_some());
        }
        let rejected = settings(&dir, &["--tls-cipher-suites=x"]).err().unwrap();
        assert_eq!(rejected, "Cipher suite x not supported or doesn't exist");
        let single_curve = settings(&dir, &["--tls-curve-preferences=23"]).unwrap();
        assert!(connect(&single_curve, &version::TLS13, "own").await.is_some());
        assert!(settings(&dir, &["--tls-curve-preferences=7"]).unwrap().server_config(&["h2"]).is_err());
    }

    /// Based on upstream's `TestServerRunWithSNI`.
    #[tokio::test]
    async fn sni_selects_the_certificate() {
        let dir = write_certs(&["own", "a.example.com", "other"]);
        let flags = ["--tls-sni-cert-key=@a.example.com", "--tls-sni-cert-key=@other:*.example.com,b.test"];
        let server = settings(&dir, &flags).unwrap();
        for (requested, expected) in [
            ("a.example.com", "a.example.com"),
            ("A.Example.com", "a.example.com"),
            ("c.example.com", "other"),
            ("b.test", "other"),
            ("c.b.test", "own"),
            ("x.y.example.com", "own"),
        ] {
            assert_eq!(connect(&server, &version::TLS13, requested).await.unwrap().2, [expected], "{requested}");
        }
    }
}
