//! A peer's own certificate, in a form that webpki reads.
//!
//! webpki is made for the public web, and refuses certificates that Go accepts and private CAs issue: those of X.509
//! version 1, which `openssl x509 -req` writes, and those that are marked as a CA. So webpki gets a copy with the same
//! names, key, validity and usages. The issuer's signature is verified over the original.

use rustls::CertificateError;
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};
use x509_parser::asn1_rs::{Any, FromDer as _};

const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const UNIQUE_IDS: [u8; 2] = [0x81, 0x82];
const EXTENSIONS: u8 = 0xa3;
const VERSION_3: &[u8] = &[VERSION, 3, 2, 1, 2];

/// The encoded OIDs of basicConstraints and certificatePolicies. Neither restricts a leaf in Go, even if it is critical.
const IGNORED_EXTENSIONS: [&[u8]; 2] = [&[6, 3, 0x55, 0x1d, 19], &[6, 3, 0x55, 0x1d, 32]];

/// A certificate at the start of a chain, and its copy for webpki.
#[derive(Debug)]
pub(super) struct Leaf<'a> {
    /// The `tbsCertificate` that the issuer has signed.
    signed: &'a [u8],
    /// The `tbsCertificate` of the copy.
    rewritten: Vec<u8>,
    pub(super) copy: CertificateDer<'static>,
}

impl<'a> Leaf<'a> {
    pub(super) fn parse(certificate: &'a [u8]) -> Result<Self, CertificateError> {
        let [signed, algorithm, signature] = children(certificate, SEQUENCE)?[..] else {
            return Err(CertificateError::BadEncoding);
        };

        let mut fields = VERSION_3.to_vec();
        for field in children(signed, SEQUENCE)? {
            match field[0] {
                VERSION => {}
                tag if UNIQUE_IDS.contains(&tag) => {}
                EXTENSIONS => fields.extend(without_ignored_extensions(field)?),
                _ => fields.extend(field),
            }
        }

        let rewritten = encode(SEQUENCE, &fields);
        let copy = encode(SEQUENCE, &[&rewritten[..], algorithm, signature].concat()).into();
        Ok(Self { signed, rewritten, copy })
    }

    /// Adapts an algorithm to the copy, whose signature belongs to the original.
    pub(super) fn adapt(&'a self, algorithm: &'static dyn SignatureVerificationAlgorithm) -> OverOriginal<'a> {
        OverOriginal { leaf: self, algorithm }
    }
}

/// Verifies the signature of a leaf's copy over the original's bytes, and every other signature as usual.
#[derive(Debug)]
pub(super) struct OverOriginal<'a> {
    leaf: &'a Leaf<'a>,
    algorithm: &'static dyn SignatureVerificationAlgorithm,
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let message = if message == self.leaf.rewritten { self.leaf.signed } else { message };
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

fn without_ignored_extensions(field: &[u8]) -> Result<Vec<u8>, CertificateError> {
    let [list] = children(field, EXTENSIONS)?[..] else { return Err(CertificateError::BadEncoding) };

    let mut retained = Vec::new();
    for extension in children(list, SEQUENCE)? {
        let is_ignored = children(extension, SEQUENCE)?.first().is_some_and(|oid| IGNORED_EXTENSIONS.contains(oid));
        if !is_ignored {
            retained.extend(extension);
        }
    }
    Ok(encode(EXTENSIONS, &encode(SEQUENCE, &retained)))
}

/// The elements inside a DER element that must have this tag, each with its own tag and length.
fn children(element: &[u8], tag: u8) -> Result<Vec<&[u8]>, CertificateError> {
    let (trailing, parsed) = Any::from_der(element).map_err(|_| CertificateError::BadEncoding)?;
    if element[0] != tag || !trailing.is_empty() {
        return Err(CertificateError::BadEncoding);
    }

    let mut children = Vec::new();
    let mut content = parsed.data;
    while !content.is_empty() {
        let (rest, _) = Any::from_der(content).map_err(|_| CertificateError::BadEncoding)?;
        children.push(&content[..content.len() - rest.len()]);
        content = rest;
    }
    Ok(children)
}

/// Encodes a DER element.
fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut element = vec![tag];
    if content.len() < 0x80 {
        element.push(content.len() as u8);
    } else {
        let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
        element.push(0x80 | length.len() as u8);
        element.extend(length);
    }

    element.extend(content);
    element
}
