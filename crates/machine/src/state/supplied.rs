//! Records the CAs and keys that a user has put into `pki` before a cluster's first start, so that `delete` keeps them.

use std::{collections::BTreeMap, fs, path::Path};

use sha2::{Digest as _, Sha256};

use super::{foreign::PKI_INPUTS, read_json, write_json};

/// The record in the PKI directory. It has the digest of each file, because a rotation replaces them.
pub(crate) const FILE: &str = "supplied.json";
/// The certificate and the key of each CA that may be supplied, and the subject that Trireme gives its own.
const CAS: [([&str; 2], &str); 2] =
    [(["ca.crt", "ca.key"], "CN=kubernetes"), (["front-proxy-ca.crt", "front-proxy-ca.key"], "CN=front-proxy-ca")];

/// Records the files, unless Trireme has generated keys there already.
pub(super) fn record(pki: &Path) -> anyhow::Result<()> {
    if pki.join("store-ca.key").exists() {
        return Ok(());
    }

    let digests = BTreeMap::from_iter(PKI_INPUTS.into_iter().filter_map(|name| Some((name, digest(&pki.join(name))?))));
    if digests.is_empty() {
        return Ok(());
    }
    write_json(&pki.join(FILE), &digests)
}

/// The names of the files that the user has supplied.
pub(crate) fn keys(pki: &Path) -> Vec<&'static str> {
    let recorded: BTreeMap<String, String> = match read_json(&pki.join(FILE)) {
        Ok(recorded) => recorded.unwrap_or_default(),
        // Any of them may be the user's.
        Err(_) => return PKI_INPUTS.into(),
    };
    let mut names = Vec::from(PKI_INPUTS);
    names.retain(|name| recorded.contains_key(*name) && recorded.get(*name) == digest(&pki.join(name)).as_ref());

    // Releases up to 0.1.4 kept no record.
    for (files, own_subject) in CAS {
        if subject(&pki.join(files[0])).is_some_and(|subject| !subject.starts_with(own_subject)) {
            names.extend(files);
        }
    }
    names
}

fn digest(file: &Path) -> Option<String> {
    Some(hex::encode(Sha256::digest(fs::read(file).ok()?)))
}

fn subject(certificate: &Path) -> Option<String> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(&fs::read(certificate).ok()?).ok()?;
    let subject = pem.parse_x509().ok()?.subject().to_string();
    Some(subject)
}
