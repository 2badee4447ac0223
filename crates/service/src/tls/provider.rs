//! The crypto provider: ring's, with the elliptic curve algorithms that Go has and ring lacks.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use p521::elliptic_curve::Generate as _;
use p521::elliptic_curve::sec1::ToSec1Point as _;
use rustls::crypto::{ActiveKeyExchange, CryptoProvider, SharedSecret, SupportedKxGroup, WebPkiSupportedAlgorithms};
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};
use rustls::{NamedGroup, PeerMisbehaved, SignatureScheme};
use sha2::{Digest as _, Sha256, Sha384, Sha512};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

const P256_SHA512: Algorithm = &Ecdsa { curve: Curve::P256, hash: Hash::Sha512 };
const P384_SHA512: Algorithm = &Ecdsa { curve: Curve::P384, hash: Hash::Sha512 };
const P521_SHA256: Algorithm = &Ecdsa { curve: Curve::P521, hash: Hash::Sha256 };
const P521_SHA384: Algorithm = &Ecdsa { curve: Curve::P521, hash: Hash::Sha384 };
const P521_SHA512: Algorithm = &Ecdsa { curve: Curve::P521, hash: Hash::Sha512 };

/// rustls' provider on ring, unchanged.
#[must_use]
#[expect(deprecated, reason = "it lacks post-quantum key exchange, but the alternative, aws-lc, is a second C library")]
pub fn ring_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// The process's installed crypto provider, or else ring's, with P-521 and with SHA-512 on every curve.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let mut provider = match CryptoProvider::get_default() {
            Some(installed) => CryptoProvider::clone(installed),
            None => ring_provider(),
        };
        provider.signature_verification_algorithms = extend(provider.signature_verification_algorithms);
        // In TLS 1.2, a server may use a P-521 certificate only if the client offers that curve for key exchange too.
        provider.kx_groups.push(&Secp521r1);
        Arc::new(provider)
    });
    Arc::clone(&PROVIDER)
}

/// Adds the signature algorithms of this module. rustls needs static lists, so this must run only once.
fn extend(base: WebPkiSupportedAlgorithms) -> WebPkiSupportedAlgorithms {
    let all = [base.all, &[P256_SHA512, P384_SHA512, P521_SHA256, P521_SHA384, P521_SHA512]].concat();

    // TLS 1.3 uses only a scheme's first algorithm. In TLS 1.2 a scheme names the hash, and allows any curve.
    let mut mapping = base.mapping.to_vec();
    for (scheme, algorithms) in &mut mapping {
        let with_p521 = match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => P521_SHA256,
            SignatureScheme::ECDSA_NISTP384_SHA384 => P521_SHA384,
            _ => continue,
        };
        *algorithms = [*algorithms, &[with_p521]].concat().leak();
    }
    mapping.push((SignatureScheme::ECDSA_NISTP521_SHA512, &[P521_SHA512, P384_SHA512, P256_SHA512]));

    WebPkiSupportedAlgorithms { all: all.leak(), mapping: mapping.leak() }
}

// === impl Ecdsa ===

#[derive(Debug)]
struct Ecdsa {
    curve: Curve,
    hash: Hash,
}

#[derive(Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl Ecdsa {
    fn verify(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), p521::ecdsa::Error> {
        let digest = match self.hash {
            Hash::Sha256 => Sha256::digest(message).to_vec(),
            Hash::Sha384 => Sha384::digest(message).to_vec(),
            Hash::Sha512 => Sha512::digest(message).to_vec(),
        };

        match self.curve {
            Curve::P256 => {
                let signature = p256::ecdsa::Signature::from_der(signature)?;
                p256::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify_prehash(&digest, &signature)
            }
            Curve::P384 => {
                let signature = p384::ecdsa::Signature::from_der(signature)?;
                p384::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify_prehash(&digest, &signature)
            }
            Curve::P521 => {
                let signature = p521::ecdsa::Signature::from_der(signature)?;
                p521::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify_prehash(&digest, &signature)
            }
        }
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.verify(key, message, signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.curve {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.hash {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

// === impl Secp521r1 ===

/// Key exchange on P-521. It comes last, so a handshake uses it only if the peer insists.
#[derive(Debug)]
struct Secp521r1;

struct Secp521r1Exchange {
    secret: p521::ecdh::EphemeralSecret,
    public_key: p521::Sec1Point,
}

impl SupportedKxGroup for Secp521r1 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, rustls::Error> {
        let secret = p521::ecdh::EphemeralSecret::try_generate().map_err(|_| rustls::Error::FailedToGetRandomBytes)?;
        let public_key = secret.public_key().to_sec1_point(false);
        Ok(Box::new(Secp521r1Exchange { secret, public_key }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

impl ActiveKeyExchange for Secp521r1Exchange {
    fn complete(self: Box<Self>, peer_key: &[u8]) -> Result<SharedSecret, rustls::Error> {
        // TLS allows only uncompressed points, which have the length of our own.
        if peer_key.len() != self.public_key.len() {
            return Err(PeerMisbehaved::InvalidKeyShare.into());
        }

        let peer_key = p521::PublicKey::from_sec1_bytes(peer_key).map_err(|_| PeerMisbehaved::InvalidKeyShare)?;
        Ok(SharedSecret::from(&self.secret.diffie_hellman(&peer_key).raw_secret_bytes()[..]))
    }

    fn pub_key(&self) -> &[u8] {
        self.public_key.as_bytes()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}
