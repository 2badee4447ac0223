//! A cluster's CA, and the hash that pins it: SHA-256 of its public key, as kubeadm prints it.

use std::{fmt, str::FromStr};

use anyhow::{Context as _, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use sha2::{Digest as _, Sha256};
use x509_parser::pem::Pem;

const PREFIX: &str = "sha256:";
const PEM_LINE_LENGTH: usize = 64;

/// One certificate and its hash.
pub struct ClusterCa {
    /// Encoded anew. PEM parsers disagree, on line endings for one, so the original text may hold further certificates
    /// that were not hashed.
    pub pem: String,
    /// The hash that pins it.
    pub hash: CaHash,
}

impl ClusterCa {
    /// Parses a bundle's only certificate. A second one would be trusted without being pinned.
    pub fn parse(bundle: &str) -> anyhow::Result<Self> {
        let blocks = Pem::iter_from_buffer(bundle.as_bytes()).collect::<Result<Vec<_>, _>>();
        let blocks = blocks.context("the CA is not valid PEM")?;
        let [block] = blocks.as_slice() else { anyhow::bail!("expected one CA certificate, found {}", blocks.len()) };
        let certificate = block.parse_x509().context("the CA is not a certificate")?;
        let key = certificate.public_key().raw;
        // TLS has its own DER parser. The key that it will trust, which lacks the outer tag, must be the hashed one.
        let mut trusted = rustls::RootCertStore::empty();
        trusted.add(block.contents.as_slice().into()).context("the CA is not a certificate")?;
        let is_hashed = trusted.roots.iter().all(|root| key.ends_with(&root.subject_public_key_info));
        ensure!(is_hashed, "the CA's certificate is malformed");

        let base64 = STANDARD.encode(&block.contents);
        let lines: Vec<_> = base64.as_bytes().chunks(PEM_LINE_LENGTH).map(String::from_utf8_lossy).collect();
        Ok(Self {
            pem: format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n")),
            hash: CaHash(hex::encode(Sha256::digest(key))),
        })
    }
}

/// In lowercase hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaHash(String);

impl FromStr for CaHash {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits =
            text.strip_prefix(PREFIX).filter(|hex| hex.len() == 64 && hex.bytes().all(|b| b.is_ascii_hexdigit()));
        digits.map(|hex| Self(hex.to_lowercase())).ok_or("expected sha256: and 64 hexadecimal digits")
    }
}

impl fmt::Display for CaHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use rustls_pki_types::{CertificateDer, pem::PemObject as _};

    use super::*;

    const CERTIFICATE: &str = include_str!("../../../pki/testdata/rsa.crt");

    /// From `openssl x509 -pubkey | openssl pkey -pubin -outform der | sha256sum`, as in kubeadm's documentation.
    #[test]
    fn hash_matches_kubeadm() {
        let expected = "sha256:47b9c4887491044e25f68c5ae8056f81442192c55a53eff4b2dcbadeebd81735";
        assert_eq!(ClusterCa::parse(CERTIFICATE).unwrap().hash, expected.parse().unwrap());
        assert!(ClusterCa::parse(&CERTIFICATE.repeat(2)).is_err());
        assert!(expected[..70].parse::<CaHash>().is_err());
    }

    #[test]
    fn a_certificate_that_only_tls_would_read_is_not_trusted() {
        let directory = tempfile::tempdir().unwrap();
        let other = trireme_pki::Ca::open(directory.path(), trireme_pki::CaName::Cluster).unwrap();
        let hidden = format!("\r{}\n", other.certificate().replace('\n', "\r"));
        for bundle in [format!("{CERTIFICATE}{hidden}"), format!("{hidden}{CERTIFICATE}")] {
            assert_eq!(CertificateDer::pem_slice_iter(bundle.as_bytes()).flatten().count(), 2);
            assert_eq!(ClusterCa::parse(&bundle).unwrap().pem, CERTIFICATE);
        }
    }
}
