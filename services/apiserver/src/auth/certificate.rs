//! Client certificate authentication: CN is the user and O the groups, as [`Peer`] parses them.
//!
//! The TLS layer only requests a certificate and checks possession of its key
//! ([`ClientAuth::Request`](trireme_service::tls::ClientAuth::Request)). The chain is verified here, so an untrusted or
//! expired certificate gets a 401 Status instead of a TLS alert. Signatures are verified once and the validity period
//! on every request.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, UnixTime};
use trireme_service::Error;
use trireme_service::tls::{Peer, Reloading, TrustedCas};

use crate::types::user::extra;
use crate::types::{ClientChain, UserInfo};
use trireme_service::cache::LookupCache;

/// The number of verified chains to cache, which exceeds the node count of a large cluster.
const MAX_CACHED: usize = 16_384;

/// Verifies chains against the CAs in a file such as `--client-ca-file`. The file is reloaded when it changes.
#[derive(Clone)]
pub(crate) struct CertificateAuthority {
    chain_verifier: Arc<Reloading<ChainVerifier>>,
}

/// The verification state for one set of CAs.
struct ChainVerifier {
    trusted: TrustedCas,
    /// Verified chains by digest. The cache belongs to these CAs, so entries are invalidated only by expiry.
    verified: LookupCache<VerifiedChain>,
}

/// The cached result of verifying a chain.
#[derive(Clone)]
struct VerifiedChain {
    user: UserInfo,
    /// From verification until the earliest certificate expiry, in seconds since the epoch.
    valid: RangeInclusive<i64>,
    /// The expiry of the client's own certificate.
    not_after: i64,
}

impl CertificateAuthority {
    /// Trusts the CA certificates of a PEM file for client certificates.
    pub(crate) fn from_file(path: &Path) -> Result<Self, Error> {
        let file = path.to_owned();
        let load = move || {
            let text = std::fs::read(&file).map_err(|source| Error::Read { path: file.clone(), source })?;
            let invalid = |reason: String| Error::Content { path: file.clone(), reason };
            let roots: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
            ChainVerifier::new(&roots.map_err(|error| invalid(format!("{error:?}")))?).map_err(invalid)
        };
        Ok(Self { chain_verifier: Reloading::new(vec![path.to_owned()], load)? })
    }

    /// Trusts a fixed set of CAs.
    #[cfg(test)]
    pub(crate) fn new(roots: &[CertificateDer<'static>]) -> Result<Self, Error> {
        let roots = roots.to_vec();
        Ok(Self {
            chain_verifier: Reloading::new(Vec::new(), move || ChainVerifier::new(&roots).map_err(Error::Certificate))?,
        })
    }

    /// Verifies the chain and returns its user.
    pub(crate) fn authenticate(&self, chain: &ClientChain) -> Result<UserInfo, String> {
        self.authenticate_at(chain, now())
    }

    fn authenticate_at(&self, chain: &ClientChain, now: i64) -> Result<UserInfo, String> {
        let (chain_verifier, digest) = (self.chain_verifier.get(), chain.digest());
        if let Some(verified) = chain_verifier.verified.get(&digest).filter(|verified| verified.valid.contains(&now)) {
            record_expiration(verified.not_after - now);
            return Ok(verified.user);
        }

        let [leaf, intermediates @ ..] = chain.certificates() else { return Err("no certificate".into()) };
        let time = UnixTime::since_unix_epoch(Duration::from_secs(now.max(0).unsigned_abs()));
        let expiry = chain_verifier.trusted.verify_client(leaf, intermediates, time).map_err(|e| e.to_string())?;

        let user = user_of(leaf)?;
        let not_after = Peer::from_certificate(leaf).map_err(|e| e.to_string())?.not_after;
        record_expiration(not_after - now);

        let valid = now..=expiry.as_secs().cast_signed();
        chain_verifier.verified.put_without_ttl(digest, VerifiedChain { user: user.clone(), valid, not_after });
        Ok(user)
    }
}

impl ChainVerifier {
    fn new(roots: &[CertificateDer<'static>]) -> Result<Self, String> {
        let trusted = TrustedCas::new(roots.iter().cloned());
        if trusted.is_empty() {
            return Err("holds no valid client CA certificate".to_owned());
        }
        Ok(Self { trusted, verified: LookupCache::new(MAX_CACHED) })
    }
}

fn record_expiration(remaining_seconds: i64) {
    metrics::histogram!("apiserver_client_certificate_expiration_seconds").record(remaining_seconds as f64);
}

/// The identity in a certificate's subject. This does not verify the certificate.
pub(crate) fn user_of(certificate: &CertificateDer<'_>) -> Result<UserInfo, String> {
    let peer = Peer::from_certificate(certificate).map_err(|e| e.to_string())?;
    let extra = [(extra::CREDENTIAL_ID.to_owned(), vec![format!("X509SHA256={}", peer.fingerprint)])].into();
    Ok(UserInfo { name: peer.common_name, uid: peer.uid.unwrap_or_default(), groups: peer.organizations, extra })
}

/// The current time in seconds since the epoch.
fn now() -> i64 {
    jiff::Timestamp::now().as_second()
}

#[cfg(test)]
mod tests {
    use std::slice;

    use rcgen::{
        BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, date_time_ymd,
    };
    use trireme_testkit::poll;

    use super::*;

    /// `openssl req -x509 -subj /CN=alice/O=ops/CN=admin`
    const TWO_NAMES: &str = "\
-----BEGIN CERTIFICATE-----
MIIBtDCCAVmgAwIBAgIURRF4sf04yJvfAP+jV2eq43SaqkEwCgYIKoZIzj0EAwIw
LjEOMAwGA1UEAwwFYWxpY2UxDDAKBgNVBAoMA29wczEOMAwGA1UEAwwFYWRtaW4w
IBcNMjYxMjAxMTY0NTU0WhgPMjEyNjExMDcxNjQ1NTRaMC4xDjAMBgNVBAMMBWFs
aWNlMQwwCgYDVQQKDANvcHMxDjAMBgNVBAMMBWFkbWluMFkwEwYHKoZIzj0CAQYI
KoZIzj0DAQcDQgAEoiRTEYn9zZMTAq4XXxNfIWrqjgRSyyiVhzzsFXvhgqzxuQL8
1KO2I2niiXZqFlhG4vA+e0ufWvEfwpRCl4sEXaNTMFEwHQYDVR0OBBYEFD4gTfj7
YZwlRBL0if58neXdV9a4MB8GA1UdIwQYMBaAFD4gTfj7YZwlRBL0if58neXdV9a4
MA8GA1UdEwEB/wQFMAMBAf8wCgYIKoZIzj0EAwIDSQAwRgIhALkghvIht0fMY/L1
2qzHl4YsLNsJ7fVBCfiumFzJzXGiAiEA3QW79+OFUU2/7Ubk6i7brOOr73PwCm19
8JwbEIPpyDQ=
-----END CERTIFICATE-----
";

    #[test]
    fn certificate_identity_is_the_same_on_all_listeners() {
        let certificate = CertificateDer::from_pem_slice(TWO_NAMES.as_bytes()).unwrap();
        let user = user_of(&certificate).unwrap();
        assert_eq!((user.name.as_str(), user.groups.as_slice()), ("admin", &["ops".to_owned()][..]));
        assert_eq!(user.name, Peer::from_certificate(&certificate).unwrap().common_name);
        let mut without_cn = certificate.to_vec();
        // Turn CN (2.5.4.3) into C (2.5.4.6), which leaves no name.
        while let Some(at) = without_cn.windows(3).position(|window| window == [0x55, 4, 3]) {
            without_cn[at + 2] = 6;
        }
        assert_eq!(user_of(&CertificateDer::from(without_cn)).unwrap().name, "");
    }

    /// 1 January 2030, when [`alice`]'s certificate expires.
    const EXPIRY: i64 = 1_893_456_000;

    /// A CA, and a certificate for alice signed by it.
    fn ca_and_leaf() -> (rcgen::Certificate, CertificateDer<'static>) {
        ca_and_leaf_until(4000)
    }

    /// Like [`ca_and_leaf`], with a CA that expires at the start of `year`.
    fn ca_and_leaf_until(year: i32) -> (rcgen::Certificate, CertificateDer<'static>) {
        let mut root = CertificateParams::default();
        root.not_after = date_time_ymd(year, 1, 1);
        root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = root.self_signed(&key).unwrap();
        let mut alice = CertificateParams::default();
        alice.distinguished_name.push(DnType::CommonName, "alice");
        alice.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        alice.not_after = date_time_ymd(2030, 1, 1);
        let alice = alice
            .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), &Issuer::new(root, key))
            .unwrap();
        (certificate, alice.der().clone())
    }

    fn alice() -> (CertificateAuthority, CertificateDer<'static>) {
        let (root, alice) = ca_and_leaf();
        (CertificateAuthority::new(&[root.der().clone()]).unwrap(), alice)
    }

    #[tokio::test]
    async fn reloads_the_ca_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ca.crt");
        let ((old, old_leaf), (new, new_leaf)) = (ca_and_leaf(), ca_and_leaf());
        std::fs::write(&file, old.pem()).unwrap();
        let ca = CertificateAuthority::from_file(&file).unwrap();
        let is_trusted = |leaf: &CertificateDer<'static>| {
            ca.authenticate_at(&ClientChain::new(slice::from_ref(leaf)), EXPIRY - 10).is_ok()
        };
        assert!(is_trusted(&old_leaf) && !is_trusted(&new_leaf));
        std::fs::write(&file, new.pem()).unwrap();
        poll::until_true("the new CA", || is_trusted(&new_leaf)).await.unwrap();
        assert!(!is_trusted(&old_leaf), "a chain from the old CA is still cached");
    }

    #[test]
    fn cached_certificate_expires() {
        let (ca, alice) = alice();
        let chain = ClientChain::new(&[alice]);
        for time in [EXPIRY - 10, EXPIRY - 5, EXPIRY] {
            assert_eq!(ca.authenticate_at(&chain, time).unwrap().name, "alice");
        }
        assert_eq!(ca.chain_verifier.get().verified.count(), 1);
        assert!(ca.authenticate_at(&chain, EXPIRY + 1).is_err());
    }

    /// As Go's `Certificate.Verify`, which checks the whole chain.
    #[test]
    fn cached_chain_expires_with_its_ca() {
        const YEAR: i64 = 365 * 24 * 60 * 60;
        let (root, alice) = ca_and_leaf_until(2029);
        let ca = CertificateAuthority::new(&[root.der().clone()]).unwrap();
        let chain = ClientChain::new(&[alice]);
        assert!(ca.authenticate_at(&chain, EXPIRY - YEAR).is_ok());
        assert!(ca.authenticate_at(&chain, EXPIRY - YEAR + 1).is_err());
    }

    #[test]
    fn cached_chain_does_not_validate_other_certificates() {
        let (ca, certificate) = alice();
        assert!(ca.authenticate_at(&ClientChain::new(slice::from_ref(&certificate)), EXPIRY - 10).is_ok());
        // The last byte belongs to the signature.
        let mut changed = certificate.to_vec();
        *changed.last_mut().unwrap() ^= 1;
        assert!(ca.authenticate_at(&ClientChain::new(&[CertificateDer::from(changed)]), EXPIRY - 10).is_err());
        let (other, _) = alice();
        assert!(other.authenticate_at(&ClientChain::new(&[certificate]), EXPIRY - 10).is_err());
    }
}
