//! A certificate authority: its key, its certificate, and the signing of identities.

use std::{net::IpAddr, path::Path};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PublicKeyData as _, SanType,
};
use time::{Duration, OffsetDateTime};
use x509_parser::prelude::{AttributeTypeAndValue, X509Certificate, X509Name};

use crate::{
    CaName, Error, Identity, Usage,
    files::{self, Visibility},
    keys,
    rotation::CROSS_CERTIFICATE_FILE,
};

const CA_VALIDITY: Duration = Duration::days(3650);
const CERTIFICATE_VALIDITY: Duration = Duration::days(365);
/// A certificate that expires sooner than this is reissued.
const RENEW_BEFORE: Duration = Duration::days(30);
/// How far a certificate is backdated, to allow for clock skew.
pub(crate) const CLOCK_SKEW: Duration = Duration::minutes(5);

/// A CA with its signing key.
pub struct Ca {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
    /// What follows a server's certificate in its file.
    chain: String,
}

impl std::fmt::Debug for Ca {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ca").finish_non_exhaustive()
    }
}

impl Ca {
    /// Loads `<name>.crt` and `<name>.key` from `dir`, or generates them.
    ///
    /// # Errors
    /// A file cannot be read or written, or holds no certificate or key.
    pub fn open(dir: &Path, name: CaName) -> Result<Self, Error> {
        let (crt, key_file) = paths(dir, name.file());
        let key = load_or_generate_key(&key_file)?;
        let certificate = match files::read(&crt)? {
            Some(pem) => pem,
            None => {
                let pem = self_sign(name.common_name(), &key)?;
                files::write(&crt, pem.as_bytes(), Visibility::Public)?;
                pem
            }
        };
        let issuer = Issuer::from_ca_cert_pem(&certificate, key).map_err(|e| Error::certificate(name.file(), e))?;
        let chain = files::read(&dir.join(CROSS_CERTIFICATE_FILE))?.filter(|_| name == CaName::Cluster);
        Ok(Self { certificate, issuer, chain: chain.unwrap_or_default() })
    }

    /// Loads an existing CA's certificate and key.
    ///
    /// # Errors
    /// A file cannot be read or holds no certificate, or the key does not match.
    pub fn load(certificate: &Path, key: &Path) -> Result<Self, Error> {
        let read = |path: &Path| std::fs::read_to_string(path).map_err(|e| Error::file(path, e));
        let (pem, name) = (read(certificate)?, key.display().to_string());
        let key = keys::parse_pem(&read(key)?).map_err(|e| Error::certificate(&name, e))?;
        let unreadable = |reason: String| Error::Unreadable { path: certificate.to_owned(), reason };
        let (_, block) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).map_err(|e| unreadable(e.to_string()))?;
        let parsed = block.parse_x509().map_err(|e| unreadable(e.to_string()))?;
        if parsed.public_key().subject_public_key.data.as_ref() != key.der_bytes() {
            return Err(unreadable(format!("{name} does not match the certificate")));
        }
        let issuer = Issuer::from_ca_cert_pem(&pem, key).map_err(|e| Error::certificate(&name, e))?;
        Ok(Self { certificate: pem, issuer, chain: String::new() })
    }

    pub(crate) fn key(&self) -> &KeyPair {
        self.issuer.key()
    }

    /// The CA's certificate, as PEM.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Ensures that `dir` holds a valid certificate for `identity`. An existing one is retained if this CA signed it,
    /// it is valid for another thirty days, and it has the desired subject, usage and addresses; otherwise it is
    /// reissued. The key is replaced only together with the CA.
    ///
    /// # Errors
    /// A file cannot be read or written, or a name cannot be certified.
    pub fn issue(&self, dir: &Path, identity: &Identity) -> Result<(), Error> {
        let (crt, key_file) = paths(dir, &identity.file);
        if let Some(pem) = files::read(&crt)?.filter(|_| key_file.exists()) {
            match inspect(&crt, &pem, &self.certificate, identity)? {
                Existing::Reusable => return load_or_generate_key(&key_file).map(drop),
                Existing::Outdated => {}
                // The CA may have been replaced because this directory was disclosed.
                Existing::Foreign => drop(generate_key(&key_file)?),
            }
        }
        let key = load_or_generate_key(&key_file)?;
        let signed = certificate_params(identity)?
            .signed_by(&key, &self.issuer)
            .map_err(|e| Error::certificate(&identity.common_name, e))?;
        let chain = if identity.usage == Usage::Server { self.chain.as_str() } else { "" };
        files::write(&crt, (signed.pem() + chain).as_bytes(), Visibility::Public)
    }
}

fn paths(dir: &Path, stem: &str) -> (std::path::PathBuf, std::path::PathBuf) {
    (dir.join(format!("{stem}.crt")), dir.join(format!("{stem}.key")))
}

/// Loads the ECDSA P-256 key in a file, generating it if it is missing.
pub(crate) fn load_or_generate_key(path: &Path) -> Result<KeyPair, Error> {
    match files::read(path)? {
        Some(pem) => keys::parse_pem(&pem).map_err(|e| Error::certificate(&path.display().to_string(), e)),
        None => generate_key(path),
    }
}

fn generate_key(path: &Path) -> Result<KeyPair, Error> {
    let key = KeyPair::generate().map_err(|e| Error::certificate(&path.display().to_string(), e))?;
    files::write(path, key.serialize_pem().as_bytes(), Visibility::Secret)?;
    Ok(key)
}

pub(crate) fn self_sign(name: &str, key: &KeyPair) -> Result<String, Error> {
    Ok(ca_params(name).self_signed(key).map_err(|e| Error::certificate(name, e))?.pem())
}

pub(crate) fn ca_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    let now = OffsetDateTime::now_utc();
    params.not_before = now - CLOCK_SKEW;
    params.not_after = now + CA_VALIDITY;
    params
}

fn certificate_params(identity: &Identity) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, identity.common_name.as_str());
    if let Some(organization) = &identity.organization {
        params.distinguished_name.push(DnType::OrganizationName, organization.as_str());
    }
    for address in &identity.addresses {
        params.subject_alt_names.push(match address.parse::<IpAddr>() {
            Ok(ip) => SanType::IpAddress(ip),
            Err(_) => {
                SanType::DnsName(address.as_str().try_into().map_err(|e| Error::certificate(&identity.common_name, e))?)
            }
        });
    }
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = match identity.usage {
        Usage::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
        Usage::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
        Usage::Both => vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth],
    };
    params.use_authority_key_identifier_extension = true;
    let now = OffsetDateTime::now_utc();
    params.not_before = now - CLOCK_SKEW;
    params.not_after = now + CERTIFICATE_VALIDITY;
    Ok(params)
}

enum Existing {
    Reusable,
    Outdated,
    /// Another CA has signed it.
    Foreign,
}

fn inspect(path: &Path, pem: &str, ca_pem: &str, identity: &Identity) -> Result<Existing, Error> {
    let unreadable = |reason: String| Error::Unreadable { path: path.to_owned(), reason };
    let block = x509_parser::pem::parse_x509_pem(pem.as_bytes()).map_err(|e| unreadable(e.to_string()))?.1;
    let ca_block = x509_parser::pem::parse_x509_pem(ca_pem.as_bytes()).map_err(|e| unreadable(e.to_string()))?.1;
    let certificate = block.parse_x509().map_err(|e| unreadable(e.to_string()))?;
    let ca = ca_block.parse_x509().map_err(|e| unreadable(e.to_string()))?;
    let outlasts_renewal_window =
        certificate.validity().not_after.timestamp() > (OffsetDateTime::now_utc() + RENEW_BEFORE).unix_timestamp();
    if certificate.verify_signature(Some(ca.public_key())).is_err() {
        return Ok(Existing::Foreign);
    }
    let addresses: Vec<String> = certificate
        .subject_alternative_name()
        .ok()
        .flatten()
        .map(|san| san.value.general_names.iter().filter_map(address_of).collect())
        .unwrap_or_default();
    let is_reusable = outlasts_renewal_window
        && has_subject(certificate.subject(), identity)
        && has_usage(&certificate, identity.usage)
        && identity.addresses.iter().all(|a| addresses.contains(a));
    Ok(if is_reusable { Existing::Reusable } else { Existing::Outdated })
}

/// Whether the subject has exactly the identity's name and group.
fn has_subject(subject: &X509Name<'_>, identity: &Identity) -> bool {
    let names = attribute_strings(subject.iter_common_name().collect());
    let groups = attribute_strings(subject.iter_organization().collect());
    names == Some(vec![identity.common_name.clone()]) && groups == Some(identity.organization.iter().cloned().collect())
}

/// The string values of subject attributes; `None` if one cannot be decoded.
pub(crate) fn attribute_strings(attributes: Vec<&AttributeTypeAndValue<'_>>) -> Option<Vec<String>> {
    attributes.into_iter().map(|attribute| attribute.as_str().ok().map(str::to_owned)).collect()
}

/// Whether the certificate has exactly the desired usage.
fn has_usage(certificate: &X509Certificate<'_>, usage: Usage) -> bool {
    let Ok(Some(allowed)) = certificate.extended_key_usage() else { return false };
    let allowed = allowed.value;
    let (client, server) = match usage {
        Usage::Client => (true, false),
        Usage::Server => (false, true),
        Usage::Both => (true, true),
    };
    !allowed.any && allowed.client_auth == client && allowed.server_auth == server
}

fn address_of(name: &x509_parser::extensions::GeneralName<'_>) -> Option<String> {
    match name {
        x509_parser::extensions::GeneralName::DNSName(dns) => Some((*dns).to_owned()),
        x509_parser::extensions::GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes).ok().map(|b| IpAddr::from(b).to_string()),
            16 => <[u8; 16]>::try_from(*bytes).ok().map(|b| IpAddr::from(b).to_string()),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::*;

    #[test]
    fn changed_identity_is_reissued() {
        let dir = tempfile::tempdir().unwrap();
        let ca = Ca::open(dir.path(), CaName::Cluster).unwrap();
        let read = || std::fs::read_to_string(dir.path().join("user-ann.crt")).unwrap();
        let issue = |identity: &Identity| {
            ca.issue(dir.path(), identity).unwrap();
            let first = read();
            ca.issue(dir.path(), identity).unwrap();
            assert_eq!(first, read(), "a valid certificate is not reissued");
            first
        };
        let ann = Identity::user("ann", Some("ops"));
        let mut seen = vec![issue(&ann)];
        for changed in [
            Identity { organization: Some("guests".to_owned()), ..ann.clone() },
            Identity { organization: None, ..ann.clone() },
            Identity { common_name: "anna".to_owned(), ..ann.clone() },
            Identity { usage: Usage::Both, ..ann.clone() },
            Identity { usage: Usage::Server, ..ann.clone() },
        ] {
            let issued = issue(&changed);
            assert!(!seen.contains(&issued), "{changed:?}");
            seen.push(issued);
        }
    }
}
