//! Obtains certificates from the cluster's signers, and renews them before they expire.
//!
//! A [`Certificate`] is one PEM file with the chain and its key. The file is the only state. It is replaced atomically,
//! with a new key each time, and servers and clients reload it, so a renewal restarts nothing.

mod request;
mod validity;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use trireme_client::Client;
use trireme_pki::Identity;
use trireme_service::backoff::Backoff;

use self::validity::Validity;

/// The longest sleep between checks of the clock, which may be corrected, and advances while a machine is suspended.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
const INITIAL_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(120);
/// How long a renewal waits for approval before it submits a new request, as in Kubernetes.
const APPROVAL_TIMEOUT: Duration = Duration::from_secs(900);

/// Why a certificate was not obtained.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to the API server failed.
    #[error(transparent)]
    Api(#[from] trireme_client::Error),
    /// The key or the request could not be generated.
    #[error("failed to generate a certificate signing request: {0}")]
    Generate(#[from] rcgen::Error),
    /// The request was denied, failed, was deleted or was not approved in time.
    #[error("certificatesigningrequest {name:?} {outcome}")]
    NotIssued {
        /// The name of the CertificateSigningRequest.
        name: String,
        /// What happened to it.
        outcome: String,
    },
    /// The file could not be written.
    #[error("failed to write {path}: {source}", path = path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
}

/// Why a certificate cannot be used. The message continues a sentence about the certificate.
#[derive(Debug, thiserror::Error)]
pub enum Invalid {
    /// The file holds no certificate that a CA has issued for the identity.
    #[error("is missing")]
    Missing,
    /// The certificate's period has not begun.
    #[error("is not valid before {not_before}, and this machine's clock shows {now:.0}")]
    NotYetValid {
        /// The start of the period.
        not_before: Timestamp,
        /// The time of the check.
        now: Timestamp,
    },
    /// The certificate's period has ended.
    #[error("expired at {not_after}, and this machine's clock shows {now:.0}")]
    Expired {
        /// The end of the period.
        not_after: Timestamp,
        /// The time of the check.
        now: Timestamp,
    },
}

/// A certificate and its key in one file.
#[derive(Debug, Clone)]
pub struct Certificate {
    /// The subject, names and usage, which also select the signer.
    pub identity: Identity,
    /// The PEM file.
    pub file: PathBuf,
}

impl Certificate {
    /// Whether the file holds an unexpired certificate that a CA has issued for the identity.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.validity().is_some_and(|validity| Timestamp::now() < validity.not_after)
    }

    /// Checks the certificate against this machine's clock. Unlike [`Self::is_valid`], it also requires that the
    /// certificate's period has begun.
    ///
    /// # Errors
    /// The reason why the certificate cannot be used now.
    pub fn check(&self) -> Result<(), Invalid> {
        self.validity().ok_or(Invalid::Missing)?.check(Timestamp::now())
    }

    /// When the certificate expires, if the file holds one that a CA has issued for the identity.
    #[must_use]
    pub fn expiry(&self) -> Option<Timestamp> {
        self.validity().map(|validity| validity.not_after)
    }

    /// Requests a certificate for a new key, waits up to `timeout` for it, and replaces the file.
    ///
    /// # Errors
    /// No certificate was issued, or the file cannot be written. The previous certificate is left in place.
    pub async fn obtain(&self, client: &Client, timeout: Duration) -> Result<(), Error> {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let chain = request::submit(client, &self.identity, &key, timeout).await?;
        self.store(&chain, key.serialize_pem().as_bytes())
    }

    /// Obtains a certificate whenever the current one is invalid or has used 70 to 90 % of its lifetime. Never returns.
    /// Calls `on_failure` after each failed attempt.
    pub async fn keep_renewed(&self, client: &Client, on_failure: impl Fn()) {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        // Spreads the renewals of nodes that joined together.
        let fraction = rand::random_range(0.7..0.9);
        // The last certificate, if it was not valid yet when it arrived.
        let mut premature = None;
        loop {
            let until_renewal = |it: Validity| it.until_renewal(Timestamp::now(), fraction, premature == Some(it));
            if let Some(remaining) = self.validity().and_then(until_renewal) {
                backoff.reset();
                tokio::time::sleep(remaining.min(CHECK_INTERVAL)).await;
                continue;
            }
            let file = self.file.display();
            if let Err(invalid @ (Invalid::NotYetValid { .. } | Invalid::Expired { .. })) = self.check() {
                tracing::warn!(%file, "the certificate {invalid}");
            }
            match self.obtain(client, APPROVAL_TIMEOUT).await {
                Ok(()) => {
                    tracing::info!(%file, "renewed certificate");
                    premature = self.validity().filter(|validity| validity.check(Timestamp::now()).is_err());
                }
                Err(error) => {
                    tracing::warn!(%file, %error, "failed to renew certificate");
                    on_failure();
                }
            }
            // Also after a success: with a wrong clock, every new certificate is due at once.
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Replaces the file with a PEM chain and key, readable only by its owner.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn store(&self, chain: &[u8], key: &[u8]) -> Result<(), Error> {
        let write = || {
            let directory = self.file.parent().unwrap_or(Path::new("."));
            std::fs::create_dir_all(directory)?;
            let mut temp_file = tempfile::NamedTempFile::new_in(directory)?;
            temp_file.write_all(&[chain, b"\n", key].concat())?;
            temp_file.as_file().sync_all()?;
            temp_file.persist(&self.file)?;
            Ok(())
        };
        write().map_err(|source| Error::Write { path: self.file.clone(), source })
    }

    /// Writes a self-signed certificate unless the file exists, so that a server can start before its request is
    /// approved.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn ensure_placeholder(&self) -> Result<(), Error> {
        if self.file.exists() {
            return Ok(());
        }
        let generated = rcgen::generate_simple_self_signed(self.identity.addresses.clone())?;
        self.store(generated.cert.pem().as_bytes(), generated.signing_key.serialize_pem().as_bytes())
    }

    fn validity(&self) -> Option<Validity> {
        Validity::parse(&std::fs::read(&self.file).ok()?, &self.identity)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use trireme_pki::Pki;

    use super::*;

    #[test]
    fn only_a_certificate_for_the_same_subject_and_names_is_valid() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("node/server.pem");
        let certificate_for = |node: &str, address: &str| Certificate {
            identity: Identity::kubelet_server(node, &[address.to_owned()]),
            file: file.clone(),
        };
        let certificate = certificate_for("n1", "192.0.2.1");
        assert!(!certificate.is_valid(), "missing");
        certificate.ensure_placeholder().unwrap();
        assert!(!certificate.is_valid(), "self-signed");
        assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

        let pair = Pki::open(&directory.path().join("pki")).unwrap().issue(&certificate.identity).unwrap();
        certificate.store(&std::fs::read(pair.cert).unwrap(), &std::fs::read(pair.key).unwrap()).unwrap();
        certificate.ensure_placeholder().unwrap();
        assert!(certificate.is_valid() && certificate.check().is_ok());
        assert!(!certificate_for("n1", "192.0.2.2").is_valid(), "the node has moved");
        assert!(!certificate_for("n2", "192.0.2.1").is_valid(), "the node was renamed");
    }
}
