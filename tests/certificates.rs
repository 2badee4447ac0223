//! A user who requests a client certificate from a cluster and authenticates with it.

use std::{fs, path::Path};

use anyhow::bail;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rcgen::{CertificateParams, DnType, KeyPair};
use serde_json::{Value, json};

/// A user with a private key.
pub struct User {
    key: KeyPair,
    request: String,
}

impl User {
    /// Creates a user with this name and group, and a new key.
    ///
    /// # Errors
    /// A name cannot be encoded in a certificate.
    pub fn new(name: &str, group: &str) -> anyhow::Result<Self> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut subject = CertificateParams::default();
        subject.distinguished_name.push(DnType::OrganizationName, group);
        subject.distinguished_name.push(DnType::CommonName, name);
        let request = STANDARD.encode(subject.serialize_request(&key)?.pem()?);
        Ok(Self { key, request })
    }

    /// The CertificateSigningRequest `name` for an API server client certificate with this key usage.
    #[must_use]
    pub fn request(&self, name: &str, usage: &str) -> Value {
        json!({
            "apiVersion": "certificates.k8s.io/v1",
            "kind": "CertificateSigningRequest",
            "metadata": {"name": name},
            "spec": {
                "signerName": "kubernetes.io/kube-apiserver-client",
                "request": self.request,
                "usages": [usage],
            },
        })
    }

    /// The kubectl flags that authenticate as this user. The files that they name are written into `directory`.
    ///
    /// # Errors
    /// The request has no certificate yet, in which case the error has its status, or the files cannot be written.
    pub fn flags(&self, request: &Value, directory: &Path) -> anyhow::Result<String> {
        let Some(certificate) = request["status"]["certificate"].as_str() else { bail!("{}", request["status"]) };
        let (certificate_file, key_file) = (directory.join("user.crt"), directory.join("user.key"));
        fs::write(&certificate_file, STANDARD.decode(certificate)?)?;
        fs::write(&key_file, self.key.serialize_pem())?;
        Ok(format!("--client-certificate={} --client-key={}", certificate_file.display(), key_file.display()))
    }
}
