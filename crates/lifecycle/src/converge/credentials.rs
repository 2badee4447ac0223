//! The administrator's kubeconfig, and the files with which an API server sends its audit events to the recorder.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, lchown},
    path::Path,
};

use anyhow::Context as _;
use nix::unistd::Uid;
use serde_json::Value;
use tempfile::NamedTempFile;
use trireme_inspect::manifests;
use trireme_machinery::{
    codec::yaml,
    tree::{self, items},
};
use trireme_pki::{CaName, Credentials, Identity, Kubeconfig, Pair, Pki};

const AUDIT_POLICY: &str = include_str!("audit-policy.yaml");

/// Writes the audit policy and the webhook's kubeconfig into `dir`.
pub fn configure_audit(pki: &Pki, dir: &Path, host: &str, port: u16) -> anyhow::Result<()> {
    let (policy, webhook) = (dir.join("audit-policy.yaml"), dir.join("audit-webhook.kubeconfig"));
    fs::write(&policy, AUDIT_POLICY).with_context(|| policy.display().to_string())?;
    // The recorder already trusts this certificate to assert a user's identity.
    let identity = Identity::front_proxy_client();
    let Pair { cert, key } = pki.issue(&identity)?;
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    Kubeconfig {
        cluster: "recorder".to_owned(),
        server: format!("https://{host}:{port}/audit"),
        authority: pki.ca(CaName::Cluster).certificate().to_owned(),
        user: identity.common_name,
        credentials: Credentials::Certificate { cert, key },
    }
    .write(&webhook)?;
    Ok(())
}

/// The kubeconfig of the user `admin` (system:masters), which authenticates with a token.
pub fn admin_kubeconfig(pki: &Pki, server: &str) -> anyhow::Result<Kubeconfig> {
    Ok(Kubeconfig {
        cluster: "trireme".to_owned(),
        server: server.to_owned(),
        authority: pki.ca(CaName::Cluster).certificate().to_owned(),
        user: "admin".to_owned(),
        credentials: Credentials::Token(pki.admin_token()?),
    })
}

/// Replaces the administrator's kubeconfig. It keeps its owner, who may be the user who started the cluster with sudo, and
/// the entries that other tools have added because `KUBECONFIG` names it.
pub(super) fn write_admin_kubeconfig(pki: &Pki, server: &str, path: &Path) -> anyhow::Result<()> {
    let previous = path.symlink_metadata().ok();
    let text = previous.as_ref().filter(|file| file.is_file()).and_then(|_| fs::read_to_string(path).ok());
    let document = text.and_then(|text| manifests::yaml_document(&text).ok()).unwrap_or_default();
    let own = admin_kubeconfig(pki, server)?;
    match with_other_entries(&manifests::yaml_document(&own.to_string())?, &document) {
        Some(merged) => replace(path, &yaml::write(&merged)).with_context(|| path.display().to_string())?,
        None => own.write(path)?,
    }
    let Some(previous) = previous.filter(|_| Uid::effective().is_root()) else { return Ok(()) };
    lchown(path, Some(previous.uid()), Some(previous.gid())).with_context(|| path.display().to_string())
}

/// Appends the clusters, users and contexts of `previous` that have other names. Returns `None` if it has none.
fn with_other_entries(own: &Value, previous: &Value) -> Option<Value> {
    let mut merged = own.clone();
    for list in ["clusters", "users", "contexts"] {
        for entry in items(&previous[list]).filter(|entry| entry["name"] != own[list][0]["name"]) {
            tree::push(&mut merged[list], entry.clone());
        }
    }
    (merged != *own).then_some(merged)
}

/// Replaces a file atomically. Only its owner can read it.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    fs::write(&file, text)?;
    file.as_file().sync_all()?;
    Ok(file.persist(path).map(drop)?)
}
