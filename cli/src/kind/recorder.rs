//! The recorder of a kind cluster: a static Pod on the first node of the control plane.

use std::{fs, path::Path};

use anyhow::Context as _;
use serde_json::json;
use trireme_pki::{Ca, Identity};

/// kubeadm mounts its directory of certificates into the API server's Pod, so the files for auditing are there too.
const PKI: &str = "/etc/kubernetes/pki";
pub(super) const AUDIT_POLICY: &str = "/etc/kubernetes/pki/trireme-audit-policy.yaml";
pub(super) const AUDIT_WEBHOOK: &str = "/etc/kubernetes/pki/trireme-audit-webhook.conf";
/// The only certificates that the recorder's Pod mounts.
const CREDENTIALS: &str = "/etc/kubernetes/pki/trireme-recorder";
const MANIFEST: &str = "/etc/kubernetes/manifests/trireme-recorder.yaml";

/// Writes the files with which an API server on this node sends its audit events to the recorder.
pub(super) fn configure_audit() -> anyhow::Result<()> {
    fs::create_dir_all(PKI).context(PKI)?;
    let policy = include_str!("../../../crates/lifecycle/src/converge/audit-policy.yaml");
    fs::write(AUDIT_POLICY, policy).context(AUDIT_POLICY)?;
    let webhook = kubeconfig(&format!("https://{}:4444/audit", first_node()?), PKI, "front-proxy-client");
    fs::write(AUDIT_WEBHOOK, webhook).context(AUDIT_WEBHOOK)
}

/// Issues the recorder's certificates with kubeadm's CA, and starts it.
pub(super) fn install() -> anyhow::Result<()> {
    let pki = Path::new(PKI);
    let credentials = Path::new(CREDENTIALS);
    let node = first_node()?;
    fs::create_dir_all(credentials).context(CREDENTIALS)?;
    for name in ["ca.crt", "front-proxy-ca.crt"] {
        fs::copy(pki.join(name), credentials.join(name)).context(name)?;
    }
    let client = Identity::recorder();
    let config = kubeconfig(&format!("https://{node}:6443"), CREDENTIALS, &client.file);
    fs::write(credentials.join("recorder.conf"), config).context(CREDENTIALS)?;
    let ca = Ca::load(&pki.join("ca.crt"), &pki.join("ca.key"))?;
    ca.issue(credentials, &client)?;
    ca.issue(credentials, &Identity::recorder_serving(&[node]))?;
    fs::copy("/kind/manifests/trireme-recorder.yaml", MANIFEST).context(MANIFEST).map(drop)
}

/// kind names the nodes `NAME-control-plane`, `NAME-control-plane2` and so on.
fn first_node() -> anyhow::Result<String> {
    Ok(trireme_service::hostname()?.trim_end_matches(|c: char| c.is_ascii_digit()).to_owned())
}

/// It names its files, which may not exist yet.
fn kubeconfig(server: &str, directory: &str, client: &str) -> String {
    trireme_machinery::codec::yaml::write(&json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "default", "cluster": {"server": server, "certificate-authority": format!("{directory}/ca.crt")}}],
        "users": [{"name": "default", "user": {
            "client-certificate": format!("{directory}/{client}.crt"),
            "client-key": format!("{directory}/{client}.key"),
        }}],
        "contexts": [{"name": "default", "context": {"cluster": "default", "user": "default"}}],
        "current-context": "default",
    }))
}
