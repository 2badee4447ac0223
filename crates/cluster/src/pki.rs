//! The paths in a directory of keys and certificates, and identities as a stored plan has them.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use trireme_pki::{CaName, Identity, Pair, Usage};

pub(crate) fn pair(pki: &Path, identity: &Identity) -> Pair {
    Pair { cert: pki.join(format!("{}.crt", identity.file)), key: pki.join(format!("{}.key", identity.file)) }
}

pub(crate) fn ca_file(pki: &Path, ca: CaName) -> PathBuf {
    pki.join(format!("{}.crt", ca.file()))
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredIdentity(#[serde(with = "IdentityFormat")] pub(crate) Identity);

#[derive(Serialize, Deserialize)]
#[serde(remote = "Identity", rename_all = "camelCase")]
pub(crate) struct IdentityFormat {
    file: String,
    #[serde(rename = "authority", with = "CaNameFormat")]
    ca: CaName,
    common_name: String,
    organization: Option<String>,
    addresses: Vec<String>,
    #[serde(with = "UsageFormat")]
    usage: Usage,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "CaName")]
enum CaNameFormat {
    Cluster,
    Store,
    FrontProxy,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Usage")]
enum UsageFormat {
    Client,
    Server,
    Both,
}
