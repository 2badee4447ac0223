//! Replaces the keys that a cluster's machines share. No I/O.
//!
//! Each file is a list whose first entry signs or encrypts, while all entries are accepted. A rotation adds a new entry,
//! moves it to the front, and drops the old one. Machines that are one stage apart therefore work together.

use std::{collections::BTreeMap, io, path::Path};

use rcgen::{Issuer, KeyPair};

use crate::{CaName, Error, ca, encryption, keys, layout};

/// The contents of the shared files, by name.
pub type Files = BTreeMap<String, String>;

/// The file that names the [`Stage`].
pub const STAGE_FILE: &str = "rotation";
/// The cluster's CA, certified by its predecessor. Servers send it, for the clients that know only the predecessor.
pub const CROSS_CERTIFICATE_FILE: &str = "ca-cross.crt";

/// Holds all new files while they replace the old ones, since a CA's certificate and key must change together.
pub const JOURNAL_FILE: &str = "pending.json";

/// How far a rotation has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// There is one key of each kind.
    Settled,
    /// The new keys are accepted.
    Added,
    /// The new keys are used, and the old ones still accepted.
    Switched,
}

impl Stage {
    /// The stage of these files.
    #[must_use]
    pub fn of(files: &Files) -> Self {
        match files.get(STAGE_FILE).map(|text| text.trim()) {
            Some("added") => Self::Added,
            Some("switched") => Self::Switched,
            _ => Self::Settled,
        }
    }
}

/// Whether the encryption key is rotated. It is not if its file was edited, as for a KMS.
#[must_use]
pub fn covers_encryption(files: &Files) -> bool {
    files.get("encryption.yaml").and_then(|text| encryption::parse(text)).is_some()
}

/// The files of the next stage.
///
/// # Errors
/// A file is missing or malformed, or a CA is not a single certificate.
pub fn advance(files: &Files) -> Result<Files, Error> {
    let (stage, mut next) = (Stage::of(files), files.clone());
    let read = |name: &str| files.get(name).map(String::as_str).ok_or_else(|| invalid(name, "it is missing"));
    let read_keys = |name: &str| match stage {
        // A supplied key may be in another format, or have a block of parameters.
        Stage::Settled => {
            Ok(vec![keys::parse_pem(read(name)?).map_err(|e| Error::certificate(name, e))?.serialize_pem()])
        }
        _ => read(name).map(pem_blocks),
    };
    let generate = || {
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(|error| Error::certificate("a new key", error))
    };
    let suffix = format!("{:08x}", rand::random::<u32>());

    for ca in CaName::ALL {
        let [certificate_file, key_file] = ["crt", "key"].map(|extension| format!("{}.{extension}", ca.file()));
        let (certificates, keys) = (pem_blocks(read(&certificate_file)?), read_keys(&key_file)?);
        if certificates.len() != keys.len() {
            return Err(invalid(&certificate_file, "it has other CAs' certificates, which a rotation would drop"));
        }
        if (ca, stage) == (CaName::Cluster, Stage::Added) {
            next.insert(CROSS_CERTIFICATE_FILE.to_owned(), cross_sign(&certificates, &keys)?);
        }
        let key = generate()?;
        let certificate = ca::self_sign(&format!("{}@{suffix}", ca.common_name()), &key)?;
        next.insert(certificate_file, step(stage, certificates, certificate).concat());
        next.insert(key_file, step(stage, keys, key.serialize_pem()).concat());
    }
    next.insert("sa.key".to_owned(), step(stage, read_keys("sa.key")?, generate()?.serialize_pem()).concat());
    let tokens = read("tokens.csv")?.lines().map(|line| format!("{line}\n")).collect();
    next.insert("tokens.csv".to_owned(), step(stage, tokens, layout::admin_token_line()).concat());
    if let Some(keys) = encryption::parse(read("encryption.yaml")?) {
        let keys = step(stage, keys, encryption::generate_key(&format!("rotated-{suffix}")));
        next.insert("encryption.yaml".to_owned(), encryption::render(&keys));
    }
    let name = match stage {
        Stage::Settled => "added",
        Stage::Added => "switched",
        Stage::Switched => "settled",
    };
    next.insert(STAGE_FILE.to_owned(), format!("{name}\n"));
    Ok(next)
}

/// Changes only the first two entries, since a user may have added tokens after them.
fn step(stage: Stage, mut entries: Vec<String>, new: String) -> Vec<String> {
    match stage {
        Stage::Settled => entries.insert(entries.len().min(1), new),
        _ if entries.len() < 2 => {}
        Stage::Added => entries.swap(0, 1),
        Stage::Switched => drop(entries.remove(1)),
    }
    entries
}

/// Certifies the second CA with the first.
fn cross_sign(certificates: &[String], keys: &[String]) -> Result<String, Error> {
    let ([old, new], [old_key, new_key]) = (certificates, keys) else {
        return Err(invalid("ca.crt", "it lacks the new CA"));
    };
    let name = x509_parser::pem::parse_x509_pem(new.as_bytes()).ok().and_then(|(_, block)| {
        Some(block.parse_x509().ok()?.subject().iter_common_name().next()?.as_str().ok()?.to_owned())
    });
    let mut params = ca::ca_params(&name.ok_or_else(|| invalid("ca.crt", "the new CA is malformed"))?);
    params.use_authority_key_identifier_extension = true;
    let sign =
        || params.signed_by(&keys::parse_pem(new_key)?, &Issuer::from_ca_cert_pem(old, keys::parse_pem(old_key)?)?);
    sign().map(|certificate| certificate.pem()).map_err(|error| Error::certificate("the new CA", error))
}

/// The blocks of a PEM file, each with a final newline.
#[must_use]
pub fn pem_blocks(text: &str) -> Vec<String> {
    text.split("-----BEGIN ").skip(1).map(|block| format!("-----BEGIN {}\n", block.trim_end())).collect()
}

fn invalid(file: &str, reason: &str) -> Error {
    Error::file(Path::new(file), io::Error::other(reason))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use std::fs;

    use x509_parser::pem::Pem;

    use super::*;
    use crate::{Identity, Pki};

    /// The files of a new cluster, and of each stage of a rotation.
    fn stages(edit: impl FnOnce(&mut Files)) -> [Files; 4] {
        let directory = tempfile::tempdir().unwrap();
        Pki::open(directory.path()).unwrap();
        let read =
            |entry: fs::DirEntry| (entry.file_name().into_string().unwrap(), fs::read_to_string(entry.path()).unwrap());
        let mut files: Files = fs::read_dir(&directory).unwrap().flatten().map(read).collect();
        files.remove("sa.pub");
        edit(&mut files);
        let mut stages = std::iter::successors(Some(files), |files| Some(advance(files).unwrap()));
        std::array::from_fn(|_| stages.next().unwrap())
    }

    fn serving_chain(files: &Files) -> String {
        let directory = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, text)| fs::write(directory.path().join(name), text).unwrap());
        let identity = Identity::apiserver(&[], "10.96.0.1", "cluster.local");
        fs::read_to_string(Pki::open(directory.path()).unwrap().issue(&identity).unwrap().cert).unwrap()
    }

    /// Whether the first certificate leads to one of the roots.
    fn is_trusted(chain: &str, roots: &str) -> bool {
        let [chain, roots] =
            [chain, roots].map(|text| Vec::from_iter(Pem::iter_from_buffer(text.as_bytes()).flatten()));
        let signs = |issuer: &Pem, subject: &Pem| {
            let (issuer, subject) = (issuer.parse_x509().unwrap(), subject.parse_x509().unwrap());
            subject.issuer() == issuer.subject() && subject.verify_signature(Some(issuer.public_key())).is_ok()
        };
        assert!(chain.windows(2).all(|pair| signs(&pair[1], &pair[0])));
        chain.iter().any(|certificate| roots.iter().any(|root| signs(root, certificate)))
    }

    #[test]
    fn every_key_is_replaced_and_neighboring_stages_trust_each_other() {
        let stages = stages(|_| {});
        assert_eq!(stages.each_ref().map(Stage::of), [Stage::Settled, Stage::Added, Stage::Switched, Stage::Settled]);
        let [first, .., last] = &stages;
        for (name, text) in first {
            assert_ne!(&last[name], text, "{name}");
            assert_eq!(
                last[name].lines().filter(|line| line.contains("BEGIN") || line.contains("secret:")).count(),
                1 - usize::from(name == "tokens.csv"),
                "{name}"
            );
        }
        assert!(!last["tokens.csv"].contains(&first["tokens.csv"]));
        for pair in stages.windows(2) {
            assert!(is_trusted(&serving_chain(&pair[0]), &pair[1]["ca.crt"]));
            assert!(is_trusted(&serving_chain(&pair[1]), &pair[0]["ca.crt"]));
        }
        assert!(is_trusted(&serving_chain(last), &first["ca.crt"]), "a Pod may never read its CA again");
        assert!(!is_trusted(&serving_chain(first), &last["ca.crt"]));
    }

    #[test]
    fn a_users_tokens_and_encryption_configuration_are_kept() {
        let [first, .., last] = stages(|files| {
            files.get_mut("tokens.csv").unwrap().push_str("secret,ann,1");
            files.get_mut("encryption.yaml").unwrap().push_str("- resources: [configmaps]\n");
            files.insert("ca.key".to_owned(), include_str!("../testdata/rsa.key").to_owned());
            files.insert("ca.crt".to_owned(), include_str!("../testdata/rsa.crt").to_owned());
        });
        assert_eq!(last["tokens.csv"].lines().skip(1).collect::<Vec<_>>(), ["secret,ann,1"]);
        assert!(!covers_encryption(&first) && last["encryption.yaml"] == first["encryption.yaml"]);
        assert!(is_trusted(&serving_chain(&last), &first["ca.crt"]), "kubeadm's CA can be replaced");

        let mut with_chain = first.clone();
        with_chain.get_mut("ca.crt").unwrap().push_str(&first["store-ca.crt"]);
        assert!(advance(&with_chain).unwrap_err().to_string().starts_with("ca.crt: it has other CAs'"));
    }
}
