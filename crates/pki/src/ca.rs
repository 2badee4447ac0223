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
    rotation::{CROSS_CERTIFICATE_FILE, pem_blocks},
};

const CA_VALIDITY: Duration = Duration::days(3650);
const CERTIFICATE_VALIDITY: Duration = Duration::days(365);
/// A certificate that expires sooner than this is reissued.
const RENEW_BEFORE: Duration = Duration::days(30);
/// How far a certificate is backdated, to allow for clock skew.
const CLOCK_SKEW: Duration = Duration::minutes(5);
/// The start of 2026, which is before the first release. A clock that shows an earlier time is wrong.
const EARLIEST_PLAUSIBLE_TIME: OffsetDateTime = OffsetDateTime::UNIX_EPOCH.saturating_add(Duration::days(20_454));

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
    /// Loads `<name>.crt` and `<name>.key` from `dir`, or generates them. A certificate that an earlier release
    /// generated while the clock was wrong is replaced by one for the same name and key.
    ///
    /// # Errors
    /// A file cannot be read or written, or holds no certificate or key.
    pub fn open(dir: &Path, name: CaName) -> Result<Self, Error> {
        let (crt, key_file) = paths(dir, name.file());
        let key = load_or_generate_key(&key_file)?;
        let generate = |common_name: &str| -> Result<String, Error> {
            let pem = self_sign(common_name, &key)?;
            files::write(&crt, pem.as_bytes(), Visibility::Public)?;
            Ok(pem)
        };
        let certificate = match files::read(&crt)? {
            Some(pem) => match misdated_name(&pem, name, &key, OffsetDateTime::now_utc()) {
                Some(common_name) => generate(&common_name)?,
                None => pem,
            },
            None => generate(name.common_name())?,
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
    /// it is valid now and for another thirty days, and it has the desired subject, usage and addresses; otherwise it
    /// is reissued. The key is replaced only together with the CA.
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
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .map_err(|e| Error::certificate(&path.display().to_string(), e))?;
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
    (params.not_before, params.not_after) = ca_validity(OffsetDateTime::now_utc());
    params
}

/// The period includes the true time even if the clock is wrong, since a CA's copies in kubeconfigs cannot be replaced.
fn ca_validity(now: OffsetDateTime) -> (OffsetDateTime, OffsetDateTime) {
    (OffsetDateTime::UNIX_EPOCH, now.max(EARLIEST_PLAUSIBLE_TIME) + CA_VALIDITY)
}

/// The start of a certificate that is issued `now`. rustls rejects a certificate that starts before 1970.
pub(crate) fn backdate(now: OffsetDateTime) -> OffsetDateTime {
    (now - CLOCK_SKEW).max(OffsetDateTime::UNIX_EPOCH)
}

/// The common name of a generated CA that is invalid `now` because the clock was wrong when it was generated. A CA that
/// the user supplied, or that has reached the end of its ten years, has none.
fn misdated_name(pem: &str, name: CaName, key: &KeyPair, now: OffsetDateTime) -> Option<String> {
    let [only] = &pem_blocks(pem)[..] else { return None };
    let (_, block) = x509_parser::pem::parse_x509_pem(only.as_bytes()).ok()?;
    let certificate = block.parse_x509().ok()?;
    let not_before = certificate.validity().not_before.to_datetime();
    let not_after = certificate.validity().not_after.to_datetime();
    let [common_name] = &attribute_strings(certificate.subject().iter_attributes().collect())?[..] else { return None };
    // A rotation appends a suffix to the name. kubeadm's CA has the same name and lifetime, and also a SAN.
    let is_generated = common_name.split('@').next() == Some(name.common_name())
        && not_after - not_before == CA_VALIDITY + CLOCK_SKEW
        && certificate.subject_alternative_name().is_ok_and(|names| names.is_none())
        && certificate.issuer() == certificate.subject()
        && certificate.public_key().subject_public_key.data.as_ref() == key.der_bytes();
    let was_ahead = now < not_before;
    let was_behind = not_before < EARLIEST_PLAUSIBLE_TIME && not_after < now;
    (is_generated && now >= EARLIEST_PLAUSIBLE_TIME && (was_ahead || was_behind)).then(|| common_name.clone())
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
    params.not_before = backdate(now);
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
    let now = OffsetDateTime::now_utc();
    // It has not if it was issued while the clock was ahead.
    let has_begun = certificate.validity().not_before.timestamp() <= now.unix_timestamp();
    let outlasts_renewal_window = certificate.validity().not_after.timestamp() > (now + RENEW_BEFORE).unix_timestamp();
    if certificate.verify_signature(Some(ca.public_key())).is_err() {
        return Ok(Existing::Foreign);
    }
    let addresses: Vec<String> = certificate
        .subject_alternative_name()
        .ok()
        .flatten()
        .map(|san| san.value.general_names.iter().filter_map(address_of).collect())
        .unwrap_or_default();
    let is_reusable = has_begun
        && outlasts_renewal_window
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
    attributes.into_iter().map(|attribute| trireme_service::tls::decode_string(attribute.attr_value())).collect()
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

    const YEAR: Duration = Duration::days(365);

    fn with_certificate<T>(pem: &str, read: impl FnOnce(&X509Certificate<'_>) -> T) -> T {
        read(&x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap().1.parse_x509().unwrap())
    }

    /// A CA as release 0.1.2 generated it when its clock showed `time`.
    fn released_ca(name: &str, key: &KeyPair, time: OffsetDateTime) -> String {
        let mut params = ca_params(name);
        (params.not_before, params.not_after) = (time - Duration::minutes(5), time + YEAR * 10);
        params.self_signed(key).unwrap().pem()
    }

    #[test]
    fn a_certificate_from_a_wrong_clock_is_reissued_for_the_same_key() {
        let dir = tempfile::tempdir().unwrap();
        let ca = Ca::open(dir.path(), CaName::Cluster).unwrap();
        let ann = Identity::user("ann", None);
        let (crt, key_file) = paths(dir.path(), &ann.file);
        let key = generate_key(&key_file).unwrap();
        for time in [OffsetDateTime::now_utc() + YEAR * 2, OffsetDateTime::UNIX_EPOCH] {
            let mut params = certificate_params(&ann).unwrap();
            (params.not_before, params.not_after) = (time, time + YEAR);
            std::fs::write(&crt, params.signed_by(&key, &ca.issuer).unwrap().pem()).unwrap();
            ca.issue(dir.path(), &ann).unwrap();
            with_certificate(&std::fs::read_to_string(&crt).unwrap(), |certificate| {
                assert!(certificate.validity().is_valid(), "{time}");
                assert_eq!(certificate.public_key().subject_public_key.data.as_ref(), key.der_bytes());
            });
        }
    }

    #[test]
    fn a_new_ca_is_valid_once_the_clock_is_corrected() {
        let true_time = EARLIEST_PLAUSIBLE_TIME + YEAR;
        for time in [true_time + YEAR * 20, true_time, OffsetDateTime::UNIX_EPOCH] {
            let (not_before, not_after) = ca_validity(time);
            assert!(not_before <= time.min(true_time) && time.max(true_time) + YEAR * 8 < not_after, "{time}");
        }
        assert_eq!(backdate(OffsetDateTime::UNIX_EPOCH + Duration::seconds(9)), OffsetDateTime::UNIX_EPOCH);
    }

    #[test]
    fn a_released_ca_from_a_wrong_clock_keeps_its_name_and_key() {
        let dir = tempfile::tempdir().unwrap();
        let (crt, key_file) = paths(dir.path(), "ca");
        let key = generate_key(&key_file).unwrap();
        let identity = |pem: &str| with_certificate(pem, |ca| (ca.subject().to_string(), ca.public_key().raw.to_vec()));
        for time in [OffsetDateTime::now_utc() + YEAR * 2, OffsetDateTime::UNIX_EPOCH] {
            let misdated = released_ca("kubernetes@0a1b2c3d", &key, time);
            std::fs::write(&crt, &misdated).unwrap();
            Ca::open(dir.path(), CaName::Cluster).unwrap();
            let repaired = std::fs::read_to_string(&crt).unwrap();
            assert!(with_certificate(&repaired, |ca| ca.validity().is_valid()), "{time}");
            assert_eq!(identity(&repaired), identity(&misdated));
        }
    }

    #[test]
    fn other_cas_are_left_alone() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let created = EARLIEST_PLAUSIBLE_TIME + YEAR * 3;
        let is_replaced = |pem: &str, now| misdated_name(pem, CaName::Cluster, &key, now).is_some();
        let ca = released_ca("kubernetes", &key, created);
        assert!(is_replaced(&ca, created - YEAR));
        assert!(!is_replaced(&ca, created));
        assert!(!is_replaced(&ca, OffsetDateTime::UNIX_EPOCH), "the clock is wrong now");
        assert!(!is_replaced(&ca, created + YEAR * 11), "it has expired");
        assert!(!is_replaced(&ca.repeat(2), created - YEAR), "a bundle");
        assert!(!is_replaced(&released_ca("corporate", &key, created), created - YEAR));
        let mut kubeadm = ca_params("kubernetes");
        (kubeadm.not_before, kubeadm.not_after) = (created - Duration::minutes(5), created + YEAR * 10);
        kubeadm.subject_alt_names.push(SanType::DnsName("kubernetes".try_into().unwrap()));
        assert!(!is_replaced(&kubeadm.self_signed(&key).unwrap().pem(), created - YEAR));
    }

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
