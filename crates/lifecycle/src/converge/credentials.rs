//! The administrator's kubeconfig, and the files with which an API server sends its audit events to the recorder.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, lchown},
    path::Path,
};

use anyhow::Context as _;
use nix::unistd::Uid;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use trireme_inspect::manifests;
use trireme_pki::{CaName, Credentials, Identity, Kubeconfig, Pair, Pki};

use crate::kubeconfig;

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
        ca_pem: pki.ca(CaName::Cluster).certificate().to_owned(),
        user: identity.common_name,
        credentials: Credentials::Certificate { cert, key },
    }
    .write(&webhook)?;
    Ok(())
}

/// The kubeconfig of the user `admin` (system:masters), which authenticates with a token. Its entry has a name of its own,
/// because kubectl merges the users of several files by name.
pub fn admin_kubeconfig(pki: &Pki, server: &str) -> anyhow::Result<Kubeconfig> {
    let ca = pki.ca(CaName::Cluster).certificate();
    Ok(Kubeconfig {
        cluster: kubeconfig::OWN_NAME.to_owned(),
        server: server.to_owned(),
        ca_pem: ca.to_owned(),
        user: kubeconfig::new_user_name(ca),
        credentials: Credentials::Token(pki.admin_token()?),
    })
}

/// Updates the administrator's kubeconfig. It keeps its owner, who may be the user who started the cluster with sudo, that
/// user's edits, and the entries that other tools have added because `KUBECONFIG` names it.
pub(super) fn write_admin_kubeconfig(pki: &Pki, server: &str, path: &Path) -> anyhow::Result<()> {
    let previous = path.symlink_metadata().ok();
    let existing = if previous.as_ref().is_some_and(fs::Metadata::is_file) { read_or_move_aside(path)? } else { None };

    let own = admin_kubeconfig(pki, server)?;
    match existing {
        Some((text, mut document)) => {
            kubeconfig::update(&mut document, &manifests::yaml_document(&own.to_string())?);
            replace(path, &kubeconfig::rewrite(&text, &document)).with_context(|| path.display().to_string())?;
        }
        None => own.write(path)?,
    }

    let Some(previous) = previous.filter(|_| Uid::effective().is_root()) else { return Ok(()) };
    lchown(path, Some(previous.uid()), Some(previous.gid())).with_context(|| path.display().to_string())
}

/// The file's text and its document. A file that cannot be parsed may still have another tool's credentials.
fn read_or_move_aside(path: &Path) -> anyhow::Result<Option<(String, Value)>> {
    if let Ok(text) = fs::read_to_string(path) {
        match manifests::yaml_document(&text) {
            Ok(Value::Null) => return Ok(Some((text, json!({})))),
            Ok(document) if is_kubeconfig(&document) => return Ok(Some((text, document))),
            _ => {}
        }
    }

    // So may one that was moved aside earlier.
    let mut target = path.with_extension("invalid");
    for n in 2.. {
        if target.symlink_metadata().is_err() {
            break;
        }
        target = path.with_extension(format!("invalid-{n}"));
    }
    fs::rename(path, target).with_context(|| path.display().to_string())?;
    Ok(None)
}

fn is_kubeconfig(document: &Value) -> bool {
    let lists = ["clusters", "users", "contexts"].map(|key| &document[key]);
    document.is_object() && lists.iter().all(|list| list.is_null() || list.is_array())
}

/// Replaces a file atomically. Only its owner can read it.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    fs::write(&file, text)?;
    file.as_file().sync_all()?;
    Ok(file.persist(path).map(drop)?)
}
