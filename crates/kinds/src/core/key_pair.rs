//! Checks that a certificate matches its key, with the messages of Go's `tls.X509KeyPair`.

use x509_parser::pem::Pem;
use x509_parser::public_key::PublicKey;

const CERTIFICATE: &str = "CERTIFICATE";
const KEY: &str = "PRIVATE KEY";
const SKIPPED: &str = "after skipping PEM blocks of the following types";

/// Checks two PEM files. No key is derived: a private key is compared by its embedded public key, if it has one.
pub(super) fn validate(certificates: &[u8], keys: &[u8]) -> Result<(), String> {
    let [certificates, keys] =
        [certificates, keys].map(|file| Vec::from_iter(Pem::iter_from_buffer(file).map_while(Result::ok)));
    let leaf = certificates
        .iter()
        .find(|block| block.label == CERTIFICATE)
        .ok_or_else(|| no_certificate_error(&certificates))?;
    let key = &keys.iter().find(|block| block.label.ends_with(KEY)).ok_or_else(|| no_key_error(&keys))?.contents;
    let leaf = leaf.parse_x509().map_err(|_| "x509: malformed certificate")?;
    let key_contains = |public: &[u8]| !public.is_empty() && key.windows(public.len()).any(|part| part == public);
    let is_match = match leaf.public_key().parsed() {
        Ok(PublicKey::RSA(public)) => key_contains(public.modulus),
        // The private scalar is half as long as the public point, which is optional in the key.
        Ok(PublicKey::EC(point)) => key.len() < point.data().len() * 3 / 2 || key_contains(point.data()),
        _ => true,
    };
    if is_match { Ok(()) } else { Err("tls: private key does not match public key".to_owned()) }
}

fn no_certificate_error(blocks: &[Pem]) -> String {
    let missing = match blocks {
        [] => "any PEM data in certificate input",
        [only] if only.label.ends_with(KEY) => {
            "certificate PEM data in certificate input, but did find a private key; PEM inputs may have been switched"
        }
        _ => &format!("{CERTIFICATE:?} PEM block in certificate input {SKIPPED}: [{}]", labels(blocks)),
    };
    format!("tls: failed to find {missing}")
}

fn no_key_error(blocks: &[Pem]) -> String {
    let reason = match blocks {
        [] => "failed to find any PEM data in key input",
        [only] if only.label == CERTIFICATE => "found a certificate rather than a key in the PEM for the private key",
        _ => &format!(
            "failed to find PEM block with type ending in {KEY:?} in key input {SKIPPED}: [{}]",
            labels(blocks)
        ),
    };
    format!("tls: {reason}")
}

fn labels(blocks: &[Pem]) -> String {
    Vec::from_iter(blocks.iter().map(|block| block.label.as_str())).join(" ")
}
