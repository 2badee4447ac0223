//! The hash that pins a cluster's CA: SHA-256 of its public key, as kubeadm prints it.

use std::{fmt, str::FromStr};

use anyhow::Context as _;
use sha2::{Digest as _, Sha256};
use x509_parser::pem::Pem;

const PREFIX: &str = "sha256:";

/// In lowercase hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CaHash(String);

impl CaHash {
    /// The hash of a bundle's only certificate. A second one would be trusted without being pinned.
    pub(super) fn of(bundle: &[u8]) -> anyhow::Result<Self> {
        let blocks = Pem::iter_from_buffer(bundle).collect::<Result<Vec<_>, _>>().context("the CA is not valid PEM")?;
        let [block] = blocks.as_slice() else { anyhow::bail!("expected one CA certificate, found {}", blocks.len()) };
        let certificate = block.parse_x509().context("the CA is not a certificate")?;
        Ok(Self(Sha256::digest(certificate.public_key().raw).iter().map(|byte| format!("{byte:02x}")).collect()))
    }
}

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
    use super::*;

    const CERTIFICATE: &str = include_str!("../../../crates/pki/testdata/rsa.crt");

    /// From `openssl x509 -pubkey | openssl pkey -pubin -outform der | sha256sum`, as in kubeadm's documentation.
    #[test]
    fn hash_matches_kubeadm() {
        let expected = "sha256:47b9c4887491044e25f68c5ae8056f81442192c55a53eff4b2dcbadeebd81735";
        assert_eq!(CaHash::of(CERTIFICATE.as_bytes()).unwrap(), expected.parse().unwrap());
        assert!(CaHash::of(CERTIFICATE.repeat(2).as_bytes()).is_err());
        assert!(expected[..70].parse::<CaHash>().is_err());
    }
}
