//! The files with which an API server sends its audit events to the recorder.

use std::{fs, path::Path};

use anyhow::Context as _;
use trireme_pki::{CaName, Credentials, Identity, Kubeconfig, Pair, Pki};

/// The default of the recorder's `--secure-port`.
pub(super) const RECORDER_PORT: u16 = 4444;

/// Writes the audit policy and the webhook's kubeconfig into `dir`.
pub(crate) fn configure(pki: &Pki, dir: &Path, host: &str, port: u16) -> anyhow::Result<()> {
    let (policy, webhook) = (dir.join("audit-policy.yaml"), dir.join("audit-webhook.kubeconfig"));
    fs::write(&policy, trireme_recorder::AUDIT_POLICY).with_context(|| policy.display().to_string())?;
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
