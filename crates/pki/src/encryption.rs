//! Generates the EncryptionConfiguration with which the API server encrypts Secrets. kube-apiserver accepts it too.

use std::path::Path;

use base64::{Engine as _, engine::general_purpose::STANDARD};

use crate::{
    Error,
    files::{self, Visibility},
};

const HEAD: &str = "apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources:
  - secrets
  providers:
  - aesgcm:
      keys:
";
const TAIL: &str = "  - identity: {}\n";

/// Writes an `EncryptionConfiguration` with a new key named `key1`, unless the file exists.
pub(crate) fn ensure_config(path: &Path) -> Result<(), Error> {
    if path.exists() {
        return Ok(());
    }
    files::write(path, render(&[generate_key("key1")]).as_bytes(), Visibility::Secret)
}

/// The two lines of a new AES-256-GCM key.
pub(crate) fn generate_key(name: &str) -> String {
    format!("      - name: {name}\n        secret: {}\n", STANDARD.encode(rand::random::<[u8; 32]>()))
}

pub(crate) fn render(keys: &[String]) -> String {
    format!("{HEAD}{}{TAIL}", keys.concat())
}

/// The keys of a file that [`render`] wrote, unless a user has added one.
pub(crate) fn parse(text: &str) -> Option<Vec<String>> {
    let lines = Vec::from_iter(text.strip_prefix(HEAD)?.strip_suffix(TAIL)?.split_inclusive('\n'));
    let is_generated = |name: &str| name == "      - name: key1\n" || name.starts_with("      - name: rotated-");
    let is_key = |lines: &[&str]| matches!(lines, [name, secret] if is_generated(name) && secret.starts_with("        secret: "));
    lines.chunks(2).map(|lines| is_key(lines).then(|| lines.concat())).collect()
}
