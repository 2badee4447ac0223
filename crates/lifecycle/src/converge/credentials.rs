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
    let document =
        if previous.as_ref().is_some_and(fs::Metadata::is_file) { read_or_move_aside(path)? } else { Value::Null };
    let own = admin_kubeconfig(pki, server)?;
    match with_other_entries(&manifests::yaml_document(&own.to_string())?, document) {
        Some(merged) => replace(path, &yaml::write(&merged)).with_context(|| path.display().to_string())?,
        None => own.write(path)?,
    }
    let Some(previous) = previous.filter(|_| Uid::effective().is_root()) else { return Ok(()) };
    lchown(path, Some(previous.uid()), Some(previous.gid())).with_context(|| path.display().to_string())
}

/// A file that cannot be parsed may still have another tool's credentials.
fn read_or_move_aside(path: &Path) -> anyhow::Result<Value> {
    let text = fs::read_to_string(path).ok();
    if let Some(document) = text.and_then(|text| manifests::yaml_document(&text).ok()) {
        return Ok(document);
    }
    fs::rename(path, path.with_extension("invalid")).with_context(|| path.display().to_string())?;
    Ok(Value::Null)
}

/// Gives the context of another cluster its own copy of a user that has the administrator's name.
fn separate_user(own: &Value, previous: &mut Value) {
    let own_user = &own["users"][0];
    let user = items(&previous["users"]).find(|user| user["name"] == own_user["name"] && *user != own_user);
    let Some(mut user) = user.cloned() else { return };
    let mut copies = Vec::new();
    for entry in previous.get_mut("contexts").and_then(Value::as_array_mut).into_iter().flatten() {
        if entry["context"]["user"] == own_user["name"] && entry["context"]["cluster"] != own["clusters"][0]["name"] {
            user["name"] = format!("{}@{}", tree::text(own_user, &["name"]), tree::text(entry, &["name"])).into();
            entry["context"]["user"] = user["name"].clone();
            copies.push(user.clone());
        }
    }
    copies.into_iter().for_each(|copy| tree::push(&mut previous["users"], copy));
}

/// Appends the clusters, users and contexts of `previous` that have other names. Returns `None` if it has none.
fn with_other_entries(own: &Value, mut previous: Value) -> Option<Value> {
    separate_user(own, &mut previous);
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
