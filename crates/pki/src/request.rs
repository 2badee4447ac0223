//! Signs certificate requests (PKCS#10).
//!
//! The subject and the key are copied byte for byte, since a member of several groups has several organizations.

use std::fmt::Display;
use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rcgen::{KeyPair, SigningKey as _};
use time::OffsetDateTime;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::{FromDer as _, GeneralName, ParsedExtension, X509Certificate, X509Error};
use x509_parser::public_key::PublicKey;
use yasna::models::{GeneralizedTime, ObjectIdentifier, UTCTime};
use yasna::{DERWriter, Tag};

use crate::ca::{attribute_strings, backdate};
use crate::{Ca, Error, Usage};

/// Certificates with a shorter lifetime get their full lifetime from now; backdating does not shorten it.
const SHORT_VALIDITY: Duration = Duration::from_secs(8 * 3600);
/// The size of the shortest RSA key that can be used.
const MIN_RSA_BYTES: usize = 2048 / 8;

/// A request whose signature has been verified.
#[derive(Debug, Clone)]
pub struct Request {
    /// The subject's CN, or empty. As in Go, the last one wins.
    pub common_name: String,
    /// The subject's O.
    pub organizations: Vec<String>,
    /// The subject alternative names.
    pub names: Vec<Name>,
    /// The subject as sent, in DER.
    subject: Vec<u8>,
    /// The public key as sent, in DER.
    key: Vec<u8>,
}

/// A subject alternative name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Name {
    /// A DNS name.
    Dns(String),
    /// An IP address, as its bytes.
    Address(Vec<u8>),
    /// An email address.
    Email(String),
    /// A URI.
    Uri(String),
}

/// A certificate's usages and lifetime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SigningOptions {
    /// The extended key usage.
    pub usage: Usage,
    /// Whether to set the `digitalSignature` key usage.
    pub signs: bool,
    /// Whether to set the `keyEncipherment` key usage.
    pub key_encipherment: bool,
    /// The validity period, limited by the CA's.
    pub lifetime: Duration,
}

fn request_error(reason: impl Display) -> Error {
    Error::Request(reason.to_string())
}

impl Request {
    /// Parses a PEM request and verifies its signature.
    ///
    /// # Errors
    /// The request is malformed, its signature does not match its key, or its subject cannot be decoded.
    pub fn parse(pem: &[u8]) -> Result<Self, Error> {
        let der = Self::decode_pem(pem)?;
        let (_, request) = X509CertificationRequest::from_der(&der).map_err(request_error)?;
        verify_signature(&request)?;
        let info = &request.certification_request_info;
        let read =
            |attributes| attribute_strings(attributes).ok_or_else(|| request_error("failed to decode the subject"));
        let names = request.requested_extensions().into_iter().flatten().filter_map(|extension| match extension {
            ParsedExtension::SubjectAlternativeName(names) => Some(&names.general_names),
            _ => None,
        });
        Ok(Self {
            common_name: read(info.subject.iter_common_name().collect())?.pop().unwrap_or_default(),
            organizations: read(info.subject.iter_organization().collect())?,
            names: names.flatten().filter_map(Name::from_general_name).collect(),
            subject: info.subject.as_raw().to_vec(),
            key: info.subject_pki.raw.to_vec(),
        })
    }

    /// The DER of the request in a PEM text, found as Go finds it. Whatever inspects a request must use this, or it
    /// may see another block than the one that is signed.
    ///
    /// # Errors
    /// The first well-formed block is not a request.
    pub fn decode_pem(pem: &[u8]) -> Result<Vec<u8>, Error> {
        match trireme_machinery::pem::blocks(&String::from_utf8_lossy(pem)).into_iter().next() {
            Some(block) if block.label == "CERTIFICATE REQUEST" => Ok(block.contents),
            _ => Err(request_error("PEM block type must be CERTIFICATE REQUEST")),
        }
    }

    /// Adds Kubernetes' attribute for a user's UID to the subject.
    ///
    /// # Errors
    /// The subject is malformed.
    pub fn with_uid(self, uid: &str) -> Result<Self, Error> {
        let mut names = yasna::parse_der(&self.subject, |reader| reader.collect_sequence_of(|name| name.read_der()))
            .map_err(request_error)?;
        names.push(yasna::construct_der(|writer| {
            writer.write_set(|writer| {
                writer.next().write_sequence(|writer| {
                    writer.next().write_oid(&ObjectIdentifier::from_slice(&[1, 3, 6, 1, 4, 1, 57683, 2]));
                    writer.next().write_utf8_string(uid);
                });
            });
        }));
        let subject = yasna::construct_der(|writer| {
            writer.write_sequence(|writer| names.iter().for_each(|name| writer.next().write_der(name)));
        });
        Ok(Self { subject, ..self })
    }
}

/// Checks that a request is signed with its own key.
fn verify_signature(request: &X509CertificationRequest<'_>) -> Result<(), Error> {
    match (request.verify_signature(), request.certification_request_info.subject_pki.parsed()) {
        (Ok(()), _) => Ok(()),
        (Err(X509Error::SignatureUnsupportedAlgorithm), _) => verify_with_tls_algorithms(request),
        (Err(_), Ok(PublicKey::RSA(key))) if key.modulus.len() < MIN_RSA_BYTES => {
            Err(request_error("RSA keys of less than 2048 bits are not supported"))
        }
        (Err(error), _) => Err(request_error(error)),
    }
}

/// Verifies the ECDSA signatures that ring lacks, such as those of P-521 keys.
fn verify_with_tls_algorithms(request: &X509CertificationRequest<'_>) -> Result<(), Error> {
    let info = &request.certification_request_info;
    let key_algorithm = yasna::parse_der(info.subject_pki.raw, |reader| {
        reader.read_sequence(|reader| {
            let algorithm = reader.next().read_tagged_der()?;
            reader.next().read_der()?;
            Ok(algorithm)
        })
    });
    let key_algorithm = key_algorithm.map_err(request_error)?;
    let signature_oid = &request.signature_algorithm.algorithm;

    let supported = trireme_service::tls::provider().signature_verification_algorithms.all;
    let algorithm = supported.iter().find(|algorithm| {
        // The identifier of an ECDSA signature is only an OID, after two bytes for its tag and length.
        algorithm.public_key_alg_id().as_ref() == key_algorithm.value()
            && algorithm.signature_alg_id().get(2..) == Some(signature_oid.as_bytes())
    });
    let Some(algorithm) = algorithm else {
        return Err(request_error(format!(
            "the key type or the signature algorithm ({signature_oid}) is not supported; use RSA, P-256, P-384 or \
             P-521 with SHA-256, SHA-384 or SHA-512, or Ed25519"
        )));
    };

    algorithm
        .verify_signature(&info.subject_pki.subject_public_key.data, info.raw, &request.signature_value.data)
        .map_err(|_| request_error(X509Error::SignatureVerificationError))
}

impl Name {
    /// Converts a GeneralName. Other kinds of name are dropped.
    fn from_general_name(name: &GeneralName<'_>) -> Option<Self> {
        match name {
            GeneralName::IPAddress(bytes) => Some(Self::Address(bytes.to_vec())),
            GeneralName::DNSName(name) if name.is_ascii() => Some(Self::Dns((*name).to_owned())),
            GeneralName::RFC822Name(name) if name.is_ascii() => Some(Self::Email((*name).to_owned())),
            GeneralName::URI(name) if name.is_ascii() => Some(Self::Uri((*name).to_owned())),
            _ => None,
        }
    }

    /// A GeneralName (RFC 5280, 4.2.1.6).
    fn write(&self, writer: DERWriter<'_>) {
        let (tag, name) = match self {
            Self::Address(bytes) => {
                return writer.write_tagged_implicit(Tag::context(7), |writer| writer.write_bytes(bytes));
            }
            Self::Email(name) => (1, name),
            Self::Dns(name) => (2, name),
            Self::Uri(name) => (6, name),
        };
        writer.write_tagged_implicit(Tag::context(tag), |writer| writer.write_ia5_string(name));
    }
}

impl Ca {
    /// Signs a request, and returns the certificate as PEM. The subject, key and names come from the request, and the
    /// rest from `options`.
    ///
    /// # Errors
    /// The CA's certificate has expired, or its key type cannot sign.
    pub fn sign(&self, request: &Request, options: &SigningOptions) -> Result<String, Error> {
        let (_, block) = x509_parser::pem::parse_x509_pem(self.certificate().as_bytes()).map_err(request_error)?;
        let ca_certificate = block.parse_x509().map_err(request_error)?;
        let now = OffsetDateTime::now_utc().truncate_to_second();
        let not_before = backdate(now);
        let not_after = if options.lifetime < SHORT_VALIDITY { now } else { not_before } + options.lifetime;
        let not_after = not_after.min(ca_certificate.validity().not_after.to_datetime());
        if not_after <= now {
            return Err(request_error("the CA certificate has expired"));
        }
        let algorithm = signature_algorithm(self.key())?;
        let tbs = tbs(request, options, &ca_certificate, &algorithm, [not_before, not_after]);
        let signature = self.key().sign(&tbs).map_err(request_error)?;
        let certificate = yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_der(&tbs);
                writer.next().write_der(&algorithm);
                writer.next().write_bitvec_bytes(&signature, signature.len() * 8);
            });
        });
        Ok(encode_pem(&certificate))
    }
}

/// The key's signature algorithm (AlgorithmIdentifier, RFC 5280, 4.1.1.2).
fn signature_algorithm(key: &KeyPair) -> Result<Vec<u8>, Error> {
    let supported: [(_, &[u64], bool); 4] = [
        (&rcgen::PKCS_ECDSA_P256_SHA256, &[1, 2, 840, 10045, 4, 3, 2], false),
        (&rcgen::PKCS_ECDSA_P384_SHA384, &[1, 2, 840, 10045, 4, 3, 3], false),
        (&rcgen::PKCS_RSA_SHA256, &[1, 2, 840, 113_549, 1, 1, 11], true),
        (&rcgen::PKCS_ED25519, &[1, 3, 101, 112], false),
    ];
    let (_, id, has_null) = supported
        .into_iter()
        .find(|(algorithm, ..)| *algorithm == key.algorithm())
        .ok_or_else(|| request_error("the CA key has an unsupported type"))?;
    Ok(yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            writer.next().write_oid(&ObjectIdentifier::from_slice(id));
            if has_null {
                writer.next().write_null();
            }
        });
    }))
}

/// The certificate without its signature (TBSCertificate, RFC 5280, 4.1).
fn tbs(
    request: &Request,
    options: &SigningOptions,
    ca: &X509Certificate<'_>,
    algorithm: &[u8],
    validity: [OffsetDateTime; 2],
) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            writer.next().write_tagged(Tag::context(0), |writer| writer.write_u8(2));
            writer.next().write_bigint_bytes(&rand::random::<[u8; 16]>(), true);
            writer.next().write_der(algorithm);
            writer.next().write_der(ca.subject().as_raw());
            writer
                .next()
                .write_sequence(|writer| validity.into_iter().for_each(|time| write_time(writer.next(), time)));
            writer.next().write_der(&request.subject);
            writer.next().write_der(&request.key);
            writer.next().write_tagged(Tag::context(3), |writer| {
                writer.write_sequence(|writer| {
                    let mut add = |id, is_critical, value| write_extension(writer.next(), id, is_critical, value);
                    add_extensions(request, options, ca, &mut add);
                });
            });
        });
    })
}

/// The year determines a time's encoding.
fn write_time(writer: DERWriter<'_>, time: OffsetDateTime) {
    if time.year() < 2050 {
        writer.write_utctime(&UTCTime::from_datetime(time));
    } else {
        writer.write_generalized_time(&GeneralizedTime::from_datetime(time));
    }
}

fn write_extension(writer: DERWriter<'_>, id: u64, is_critical: bool, value: Vec<u8>) {
    writer.write_sequence(|writer| {
        writer.next().write_oid(&ObjectIdentifier::from_slice(&[2, 5, 29, id]));
        if is_critical {
            writer.next().write_bool(true);
        }
        writer.next().write_bytes(&value);
    });
}

/// Adds extensions, each with the last number of its OID, whether it is critical, and its value.
fn add_extensions(
    request: &Request,
    options: &SigningOptions,
    ca: &X509Certificate<'_>,
    add: &mut dyn FnMut(u64, bool, Vec<u8>),
) {
    let sequence = |ids: &[&[u64]]| {
        yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                ids.iter().for_each(|id| writer.next().write_oid(&ObjectIdentifier::from_slice(id)));
            });
        })
    };
    // The key usage bits, up to the last one that is set.
    let bits = match (options.signs, options.key_encipherment) {
        (false, false) => None,
        (true, false) => Some((0x80, 1)),
        (signs, true) => Some((if signs { 0xa0 } else { 0x20 }, 3)),
    };
    if let Some((byte, count)) = bits {
        add(15, true, yasna::construct_der(|writer| writer.write_bitvec_bytes(&[byte], count)));
    }
    let (server, client): (&[u64], &[u64]) = (&[1, 3, 6, 1, 5, 5, 7, 3, 1], &[1, 3, 6, 1, 5, 5, 7, 3, 2]);
    add(
        37,
        false,
        match options.usage {
            Usage::Client => sequence(&[client]),
            Usage::Server => sequence(&[server]),
            Usage::Both => sequence(&[server, client]),
        },
    );
    // Basic constraints: not a CA.
    add(19, true, sequence(&[]));
    let identifier = ca.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(identifier) => Some(identifier.0),
        _ => None,
    });
    if let Some(identifier) = identifier {
        let write = |writer: DERWriter<'_>| {
            writer.write_sequence(|writer| {
                writer.next().write_tagged_implicit(Tag::context(0), |writer| writer.write_bytes(identifier));
            });
        };
        add(35, false, yasna::construct_der(write));
    }
    if !request.names.is_empty() {
        let write = |writer: DERWriter<'_>| {
            writer.write_sequence(|writer| request.names.iter().for_each(|name| name.write(writer.next())));
        };
        let has_empty_subject = request.common_name.is_empty() && request.organizations.is_empty();
        add(17, has_empty_subject, yasna::construct_der(write));
    }
}

fn encode_pem(certificate: &[u8]) -> String {
    let text = STANDARD.encode(certificate);
    let mut pem = "-----BEGIN CERTIFICATE-----\n".to_owned();
    for (at, character) in text.chars().enumerate() {
        if at > 0 && at.is_multiple_of(64) {
            pem.push('\n');
        }
        pem.push(character);
    }
    pem + "\n-----END CERTIFICATE-----\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CaName;

    /// Generated by `openssl req` for `/O=team-a/O=team-b/CN=jane`, with an alternative name of each kind.
    const REQUEST: &str = "-----BEGIN CERTIFICATE REQUEST-----
MIIBTTCB9AIBADAxMQ8wDQYDVQQKDAZ0ZWFtLWExDzANBgNVBAoMBnRlYW0tYjEN
MAsGA1UEAwwEamFuZTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABM+JfQA3uiWv
Bo13ewwLBpvFJ5y7q8R6axBk4RYqBBhwdrpW2Tb6FlLCNv9XncG867PrCspfdRQH
nYKp/bMmvLqgYTBfBgkqhkiG9w0BCQ4xUjBQME4GA1UdEQRHMEWCEGphbmUuZXhh
bXBsZS5jb22HBAoAAAmBEGphbmVAZXhhbXBsZS5jb22GGXNwaWZmZTovL2V4YW1w
bGUuY29tL2phbmUwCgYIKoZIzj0EAwIDSAAwRQIgcuU4RWey53FI0BPT8GyjAWhf
PLM0vyFja8TZTyY93zgCIQDeUtwNtpPPhe+gWQdD5yGAL072SkZcS/2dHFyRYreo
GQ==
-----END CERTIFICATE REQUEST-----
";

    #[test]
    fn certificate_matches_the_request() {
        let dir = tempfile::tempdir().unwrap();
        let ca = Ca::open(dir.path(), CaName::Cluster).unwrap();
        let request = Request::parse(REQUEST.as_bytes()).unwrap();
        assert_eq!(request.common_name, "jane");
        assert_eq!(request.organizations, ["team-a", "team-b"]);
        let names = [
            Name::Dns("jane.example.com".to_owned()),
            Name::Address(vec![10, 0, 0, 9]),
            Name::Email("jane@example.com".to_owned()),
            Name::Uri("spiffe://example.com/jane".to_owned()),
        ];
        assert_eq!(request.names, names);

        let year = Duration::from_secs(365 * 24 * 3600);
        let options = SigningOptions { usage: Usage::Client, signs: true, key_encipherment: true, lifetime: year };
        let signed = ca.sign(&request, &options).unwrap();
        let (_, block) = x509_parser::pem::parse_x509_pem(signed.as_bytes()).unwrap();
        let certificate = block.parse_x509().unwrap();
        let (_, ca_certificate) = x509_parser::pem::parse_x509_pem(ca.certificate().as_bytes()).unwrap();
        let ca_certificate = ca_certificate.parse_x509().unwrap();
        certificate.verify_signature(Some(ca_certificate.public_key())).unwrap();
        assert_eq!(certificate.issuer(), ca_certificate.subject());
        assert_eq!(certificate.subject().to_string(), "O=team-a, O=team-b, CN=jane");
        assert_eq!(certificate.public_key().raw, request.key);
        let validity = certificate.validity();
        assert!(validity.is_valid());
        assert_eq!(validity.not_after.timestamp() - validity.not_before.timestamp(), 365 * 24 * 3600);
        let usage = certificate.key_usage().unwrap().unwrap().value;
        assert!(usage.digital_signature() && usage.key_encipherment() && !usage.key_cert_sign());
        let usage = certificate.extended_key_usage().unwrap().unwrap().value;
        assert!(usage.client_auth && !usage.server_auth);
        assert!(!certificate.is_ca());
        let sans = certificate.subject_alternative_name().unwrap().unwrap().value;
        assert_eq!(sans.general_names.iter().filter_map(Name::from_general_name).collect::<Vec<_>>(), names);
    }

    #[test]
    fn certificate_does_not_outlive_its_ca() {
        let dir = tempfile::tempdir().unwrap();
        let ca = Ca::open(dir.path(), CaName::Cluster).unwrap();
        let request = Request::parse(REQUEST.as_bytes()).unwrap();
        let options =
            |lifetime| SigningOptions { usage: Usage::Server, signs: true, key_encipherment: false, lifetime };
        let not_after = |pem: &str| {
            let (_, block) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap();
            block.parse_x509().unwrap().validity().not_after.timestamp()
        };
        let century = options(Duration::from_secs(100 * 365 * 24 * 3600));
        assert_eq!(not_after(&ca.sign(&request, &century).unwrap()), not_after(ca.certificate()));
        // A short lifetime is not reduced by the allowance for clock skew.
        let now = OffsetDateTime::now_utc().unix_timestamp();
        assert!(not_after(&ca.sign(&request, &options(Duration::from_secs(600))).unwrap()) >= now + 600);
    }

    #[test]
    fn accepts_each_curve_and_rejects_a_forged_request() {
        for pem in [REQUEST, include_str!("../testdata/p521.csr"), include_str!("../testdata/p256-sha512.csr")] {
            assert_eq!(Request::parse(pem.as_bytes()).unwrap().common_name, "jane");

            let (_, block) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap();
            let at = block.contents.windows(4).position(|bytes| bytes == b"jane").unwrap();
            let mut forged = block.contents;
            forged[at..at + 4].copy_from_slice(b"root");
            let text = encode_pem(&forged);
            assert!(Request::parse(text.as_bytes()).unwrap_err().to_string().ends_with("must be CERTIFICATE REQUEST"));
            let text = text.replace(" CERTIFICATE-", " CERTIFICATE REQUEST-");
            assert!(Request::parse(text.as_bytes()).is_err());
        }
    }

    /// An approver that is written in Go sees the same request.
    #[test]
    fn skips_a_malformed_block() {
        let malformed = REQUEST.replace("END CERTIFICATE REQUEST", "END OTHER");
        let text = malformed + include_str!("../testdata/p521.csr");
        assert!(Request::parse(text.as_bytes()).unwrap().organizations.is_empty());
    }

    #[test]
    fn names_an_unsupported_key() {
        for (pem, reason) in [
            (include_str!("../testdata/rsa1024.csr"), "RSA keys of less than 2048 bits are not supported"),
            (
                include_str!("../testdata/secp256k1.csr"),
                "the key type or the signature algorithm (1.2.840.10045.4.3.2)",
            ),
        ] {
            let error = Request::parse(pem.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
