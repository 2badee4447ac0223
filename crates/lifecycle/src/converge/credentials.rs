//! The administrator's kubeconfig, and the files with which an API server sends its audit events to the recorder.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, lchown},
    path::Path,
};

use anyhow::Context as _;
use nix::unistd::Uid;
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

/// Replaces the administrator's kubeconfig. It keeps its owner, who may be the user who started the cluster with sudo.
pub(super) fn write_admin_kubeconfig(pki: &Pki, server: &str, path: &Path) -> anyhow::Result<()> {
    let previous = path.symlink_metadata().ok().filter(|_| Uid::effective().is_root());
    admin_kubeconfig(pki, server)?.write(path)?;
    let Some(previous) = previous else { return Ok(()) };
    lchown(path, Some(previous.uid()), Some(previous.gid())).with_context(|| path.display().to_string())
}
