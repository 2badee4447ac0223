//! TLS bootstrapping: the kubelet uses the limited credentials of `--bootstrap-kubeconfig` to request its own client
//! certificate, and writes a kubeconfig that refers to it. An existing valid certificate is reused.

use crate::config::Config;
use crate::error::{Error, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::json;
use std::io::Write as _;
use std::os::unix::fs::{OpenOptionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;
use trireme_client::{Client, Informer, ObjectKey, PostParams, Tasks};
use trireme_service::tls::Identity;

const SIGNER: &str = "kubernetes.io/kube-apiserver-client-kubelet";
/// The timeout for a CSR to be approved and signed, as upstream. The bootstrap credentials may have expired by then.
const SIGNING_TIMEOUT: Duration = Duration::from_secs(3600);

/// Creates the file of `--kubeconfig`, unless a valid one exists. Waits until the CSR is approved and signed.
pub(crate) async fn join(config: &Config, tasks: &Tasks) -> Result<()> {
    let (Some(bootstrap), Some(kubeconfig)) = (&config.bootstrap_kubeconfig, &config.client.kubeconfig) else {
        return Ok(());
    };
    if is_good(kubeconfig) {
        return Ok(());
    }
    tracing::info!(kubeconfig = %kubeconfig.display(), "no valid node certificate; requesting one");
    let way = trireme_client::Config::from_kubeconfig(bootstrap, None)
        .map_err(|error| Error::Config(format!("--bootstrap-kubeconfig: {error}")))?;
    let client = Client::new(way.clone())?;
    client.wait_until_reachable().await;
    let key = KeyPair::generate().map_err(|error| Error::Config(format!("failed to generate a key: {error}")))?;
    let chain = certificate(&client, tasks, &config.node_name, &key).await?;
    // The path must be absolute, since relative paths are resolved against the kubeconfig's directory.
    let directory = std::path::absolute(config.root_dir.join("pki"));
    let directory = directory.map_err(|error| Error::io("find", &config.root_dir, error))?;
    let current = keep(&directory, &chain, &key)?;
    write(kubeconfig, text(&way, &current).as_bytes())?;
    tracing::info!(certificate = %current.display(), "received the node certificate");
    Ok(())
}

/// Whether a kubeconfig has an unexpired client certificate.
fn is_good(kubeconfig: &Path) -> bool {
    let config = trireme_client::Config::from_kubeconfig(kubeconfig, None).ok();
    let Some((certificate, key)) = config.and_then(|config| config.identity) else { return false };
    let peer = Identity::from_pem(&certificate, &key).and_then(|identity| identity.subject());
    peer.is_ok_and(|peer| peer.not_after > Timestamp::now().as_second())
}

/// Requests a certificate for the key from the cluster's signer, and returns it as PEM.
async fn certificate(client: &Client, tasks: &Tasks, node: &str, key: &KeyPair) -> Result<Vec<u8>> {
    let request = CertificateSigningRequest {
        metadata: ObjectMeta { generate_name: Some("node-csr-".into()), ..ObjectMeta::default() },
        spec: CertificateSigningRequestSpec {
            request: ByteString(request(node, key)?.into_bytes()),
            signer_name: SIGNER.into(),
            usages: Some(vec!["digital signature".into(), "client auth".into()]),
            ..CertificateSigningRequestSpec::default()
        },
        status: None,
    };
    let made = client.api::<CertificateSigningRequest>().create(&PostParams::default(), &request).await?;
    let name = made.metadata.name.unwrap_or_default();
    let informer =
        Informer::<CertificateSigningRequest>::builder(client).fields(format!("metadata.name={name}")).start(tasks);
    let place = ObjectKey::cluster(&name);
    let answered = async {
        informer.synced().await;
        informer.until(&place, is_over).await;
    };
    if tokio::time::timeout(SIGNING_TIMEOUT, answered).await.is_err() {
        return Err(Error::Api(format!("certificatesigningrequest \"{name}\" was not signed within an hour")));
    }
    let answered = informer.store().get(&place);
    let gone = || Err(Error::NotFound(format!("certificatesigningrequest \"{name}\" not found")));
    answered.as_deref().and_then(answer).unwrap_or_else(gone)
}

fn request(node: &str, key: &KeyPair) -> Result<String> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    params.distinguished_name.push(DnType::CommonName, format!("system:node:{node}"));
    let request = params.serialize_request(key).and_then(|request| request.pem());
    request.map_err(|error| Error::Config(format!("failed to create a certificate signing request: {error}")))
}

/// Whether the wait is over: the CSR has an outcome, or was deleted and will never get one.
fn is_over(request: Option<&CertificateSigningRequest>) -> bool {
    request.is_none_or(|request| answer(request).is_some())
}

/// The outcome of a CSR, or `None` while it is pending.
fn answer(request: &CertificateSigningRequest) -> Option<Result<Vec<u8>>> {
    let status = request.status.as_ref()?;
    if let Some(certificate) = &status.certificate {
        return Some(Ok(certificate.0.clone()));
    }
    let mut conditions = status.conditions.iter().flatten();
    let refusal = conditions.find(|condition| matches!(condition.type_.as_str(), "Denied" | "Failed"))?;
    let (what, why) = (&refusal.type_, refusal.message.as_deref().unwrap_or_default());
    Some(Err(Error::Refused(format!("the request for this node's certificate: {what}: {why}"))))
}

/// Writes the certificate and key to a new file, and returns the path of the symlink to the newest one.
fn keep(directory: &Path, chain: &[u8], key: &KeyPair) -> Result<PathBuf> {
    let name = Timestamp::now().strftime("kubelet-client-%Y-%m-%d-%H-%M-%S.pem").to_string();
    let current = directory.join("kubelet-client-current.pem");
    write(&directory.join(&name), &[chain, b"\n", key.serialize_pem().as_bytes()].concat())?;
    let new = current.with_extension("tmp");
    let link = || -> std::io::Result<()> {
        let _ = std::fs::remove_file(&new);
        symlink(&name, &new)?;
        std::fs::rename(&new, &current)
    };
    link().map_err(|error| Error::io("write", &current, error))?;
    Ok(current)
}

/// Renders a kubeconfig for the same API server that authenticates with this certificate.
fn text(way: &trireme_client::Config, certificate: &Path) -> String {
    let mut cluster = json!({"server": way.server.as_str().trim_end_matches('/')});
    if let Some(authority) = &way.certificate_authority {
        cluster["certificate-authority-data"] = json!(STANDARD.encode(authority));
    }
    if let Some(name) = &way.tls_server_name {
        cluster["tls-server-name"] = json!(name);
    }
    if way.insecure_skip_tls_verify {
        cluster["insecure-skip-tls-verify"] = json!(true);
    }
    let certificate = certificate.to_string_lossy();
    let user = json!({"client-certificate": certificate, "client-key": certificate});
    let context = json!({"cluster": "default-cluster", "user": "default-auth", "namespace": "default"});
    // JSON is YAML.
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "default-context",
        "clusters": [{"name": "default-cluster", "cluster": cluster}],
        "users": [{"name": "default-auth", "user": user}],
        "contexts": [{"name": "default-context", "context": context}],
    });
    format!("{config:#}\n")
}

/// Writes a file atomically, readable only by its owner. Creates the parent directory if it is missing.
fn write(path: &Path, content: &[u8]) -> Result<()> {
    let new = path.with_extension("tmp");
    let put = || -> std::io::Result<()> {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let mut file = std::fs::OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&new)?;
        file.write_all(content)?;
        file.sync_all()?;
        std::fs::rename(&new, path)
    };
    put().map_err(|error| Error::io("write", path, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_leads_to_the_api_server_and_is_good() {
        let dir = tempfile::tempdir().unwrap();
        let (bootstrap, kubeconfig) = (dir.path().join("bootstrap.conf"), dir.path().join("new/kubelet.conf"));
        let token = "{current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}], clusters: [{name: c, \
                     cluster: {server: 'https://10.0.0.1:6443', certificate-authority-data: Y2E=}}], users: [{name: u, \
                     user: {token: a.b}}]}";
        std::fs::write(&bootstrap, token).unwrap();
        assert!(!is_good(&bootstrap) && !is_good(&kubeconfig), "a token is no certificate");
        let way = trireme_client::Config::from_kubeconfig(&bootstrap, None).unwrap();
        let made = rcgen::generate_simple_self_signed(["n1".to_owned()]).unwrap();
        let current = keep(&dir.path().join("pki"), made.cert.pem().as_bytes(), &made.signing_key).unwrap();
        write(&kubeconfig, text(&way, &current).as_bytes()).unwrap();
        assert!(is_good(&kubeconfig));
        assert!(std::fs::read_link(&current).unwrap().is_relative(), "it leads there wherever the directory is");
        let kept = trireme_client::Config::from_kubeconfig(&kubeconfig, None).unwrap();
        assert_eq!((kept.server, kept.certificate_authority), (way.server, Some(b"ca".to_vec())));
    }

    #[test]
    fn a_request_waits_until_it_is_signed_or_refused() {
        let answer = |status: serde_json::Value| {
            let request = json!({"metadata": {}, "spec": {"request": "", "signerName": SIGNER}, "status": status});
            answer(&serde_json::from_value(request).unwrap())
        };
        let condition = |kind: &str| json!([{"type": kind, "status": "True", "message": "not you"}]);
        assert!(is_over(None) && !is_over(Some(&CertificateSigningRequest::default())));
        assert!(answer(json!({})).is_none() && answer(json!({"conditions": condition("Approved")})).is_none());
        assert!(answer(json!({"certificate": "YQ=="})).is_some_and(|answer| answer.is_ok_and(|pem| pem == b"a")));
        let denied = answer(json!({"conditions": condition("Denied")})).unwrap().unwrap_err().to_string();
        assert!(denied.ends_with("Denied: not you"), "{denied}");
    }
}
