//! The kubelet's certificates from the cluster's signers: TLS bootstrapping, and rotation of the client and serving
//! certificates.

use crate::config::Config;
use crate::error::{Error, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use trireme_certificates::Certificate;
use trireme_client::{Client, ClientArgs, Tasks};
use trireme_pki::Identity;

/// The timeout for the first request to be approved and signed, as upstream.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(3600);
const BOOTSTRAP_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The names of a rotated certificate's metrics: its remaining lifetime, and its failed renewals.
const CLIENT_METRICS: [&str; 2] =
    ["kubelet_certificate_manager_client_ttl_seconds", "kubelet_certificate_manager_client_expiration_renew_errors"];
const SERVER_METRICS: [&str; 2] =
    ["kubelet_certificate_manager_server_ttl_seconds", "kubelet_server_expiration_renew_errors"];
/// How often the remaining lifetime is updated.
const TTL_INTERVAL: Duration = Duration::from_secs(15);

/// Performs TLS bootstrapping: requests a client certificate with `--bootstrap-kubeconfig` and writes the
/// `--kubeconfig` file, unless a valid certificate exists.
///
/// A static Pod may be the API server that issues the certificate. A node that has any therefore bootstraps in the
/// background, and this returns a client that can authenticate once that has finished.
pub(crate) async fn bootstrap(config: &Config, tasks: &Tasks) -> Result<Option<Client>> {
    let (Some(bootstrap), Some(kubeconfig)) = (&config.bootstrap_kubeconfig, &config.client.kubeconfig) else {
        return Ok(None);
    };
    let certificate = client_certificate(config)?;
    let has_rotated_certificate = config.rotate_certificates && kubeconfig.exists() && certificate.is_valid();
    if has_rotated_certificate || has_valid_certificate(kubeconfig) {
        return Ok(None);
    }
    tracing::info!(kubeconfig = %kubeconfig.display(), "no valid node certificate; requesting one");
    let server = trireme_client::Config::from_kubeconfig(bootstrap, None)
        .map_err(|error| Error::Config(format!("--bootstrap-kubeconfig: {error}")))?;
    let requester = Client::new(server)?;
    if !config.manifests.as_deref().is_some_and(has_files) {
        return request_first(&certificate, &requester, kubeconfig).await.map(|()| None);
    }
    certificate.ensure_placeholder().map_err(|error| Error::Config(error.to_string()))?;
    let flags = ClientArgs { kubeconfig: Some(bootstrap.clone()), ..config.client.clone() };
    let node = trireme_client::Config::from_args(&flags, "kubelet")?.with_certificate_file(&certificate.file)?;
    let kubeconfig = kubeconfig.clone();
    tasks.spawn("TLS bootstrap", async move {
        while let Err(error) = request_first(&certificate, &requester, &kubeconfig).await {
            tracing::warn!(%error, "failed to obtain the node certificate; retrying");
            tokio::time::sleep(BOOTSTRAP_RETRY_DELAY).await;
        }
    });
    Ok(Some(Client::new(node)?))
}

/// kubeadm's packages leave a hidden file in the directory of every node.
fn has_files(path: &Path) -> bool {
    let mut entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    path.is_file() || entries.any(|entry| !entry.file_name().to_string_lossy().starts_with('.'))
}

async fn request_first(certificate: &Certificate, client: &Client, kubeconfig: &Path) -> Result<()> {
    client.wait_until_reachable().await;
    certificate.obtain(client, BOOTSTRAP_TIMEOUT).await.map_err(|error| Error::Api(error.to_string()))?;
    write(kubeconfig, render_kubeconfig(client.config(), &certificate.file).as_bytes())?;
    tracing::info!(certificate = %certificate.file.display(), "received the node certificate");
    Ok(())
}

/// Switches a client to the certificate file that rotation writes. As upstream, the kubeconfig's certificate only seeds
/// that file.
pub(crate) fn with_rotated_certificate(
    config: &Config,
    client: trireme_client::Config,
) -> Result<trireme_client::Config> {
    let Some((chain, key)) = client.identity.as_ref().filter(|_| config.rotate_certificates) else { return Ok(client) };
    let certificate = client_certificate(config)?;
    let is_same_file = client.identity_files.as_ref().is_some_and(|(file, _)| *file == certificate.file);
    if !is_same_file && !certificate.is_valid() {
        certificate.store(chain, key).map_err(|error| Error::Config(error.to_string()))?;
    }
    Ok(client.with_certificate_file(&certificate.file)?)
}

/// Starts the enabled rotations. Serving certificate rotation points `config.tls` at the rotated file.
pub(crate) fn start_rotation(
    config: &mut Config,
    addresses: &[String],
    client: Option<&Client>,
    tasks: &Tasks,
) -> Result<()> {
    let Some(client) = client else {
        if config.rotate_certificates || config.rotate_server_certificates {
            tracing::warn!("ignoring certificate rotation, since there is no API server in standalone mode");
        }
        return Ok(());
    };
    if config.rotate_certificates && client.config().identity.is_some() {
        tasks.spawn("client certificate", rotate(client_certificate(config)?, client.clone(), CLIENT_METRICS));
    } else if config.rotate_certificates {
        tracing::warn!("ignoring --rotate-certificates, since the kubeconfig has no client certificate");
    }
    if config.rotate_server_certificates {
        let identity = Identity::kubelet_server(&config.node_name, addresses);
        let certificate = Certificate { identity, file: pki_file(config, "kubelet-server-current.pem")? };
        certificate.ensure_placeholder().map_err(|error| Error::Config(error.to_string()))?;
        config.tls = Some((certificate.file.clone(), certificate.file.clone()));
        tasks.spawn("serving certificate", rotate(certificate, client.clone(), SERVER_METRICS));
    }
    Ok(())
}

async fn rotate(certificate: Certificate, client: Client, [ttl, errors]: [&'static str; 2]) {
    let errors = metrics::counter!(errors);
    let report_ttl = async {
        loop {
            if let Some(expiry) = certificate.expiry() {
                metrics::gauge!(ttl).set(expiry.duration_since(k8s_openapi::jiff::Timestamp::now()).as_secs() as f64);
            }
            tokio::time::sleep(TTL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = certificate.keep_renewed(&client, || errors.increment(1)) => {}
        () = report_ttl => {}
    }
}

fn client_certificate(config: &Config) -> Result<Certificate> {
    let file = pki_file(config, "kubelet-client-current.pem")?;
    Ok(Certificate { identity: Identity::kubelet(&config.node_name), file })
}

/// The path is absolute, since a kubeconfig's relative paths start at its own directory.
fn pki_file(config: &Config, name: &str) -> Result<PathBuf> {
    let file = config.root_dir.join("pki").join(name);
    std::path::absolute(&file).map_err(|error| Error::io("resolve", &file, error))
}

fn has_valid_certificate(kubeconfig: &Path) -> bool {
    let config = trireme_client::Config::from_kubeconfig(kubeconfig, None).ok();
    let Some((certificate, key)) = config.and_then(|config| config.identity) else { return false };
    let peer = trireme_service::tls::Identity::from_pem(&certificate, &key).and_then(|identity| identity.subject());
    peer.is_ok_and(|peer| peer.not_after > k8s_openapi::jiff::Timestamp::now().as_second())
}

/// Renders a kubeconfig for the same API server that authenticates with this certificate.
fn render_kubeconfig(server: &trireme_client::Config, certificate: &Path) -> String {
    let mut cluster = json!({"server": server.server.as_str().trim_end_matches('/')});
    if let Some(ca) = &server.certificate_authority {
        cluster["certificate-authority-data"] = json!(STANDARD.encode(ca));
    }
    if let Some(name) = &server.tls_server_name {
        cluster["tls-server-name"] = json!(name);
    }
    if server.insecure_skip_tls_verify {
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
    let temp_path = path.with_extension("tmp");
    let write_atomically = || -> std::io::Result<()> {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let mut file =
            std::fs::OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&temp_path)?;
        file.write_all(content)?;
        file.sync_all()?;
        std::fs::rename(&temp_path, path)
    };
    write_atomically().map_err(|error| Error::io("write", path, error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Flags;
    use clap::Parser as _;
    use trireme_pki::Pki;

    #[test]
    fn kubeconfig_certificate_only_seeds_rotation() {
        let directory = tempfile::tempdir().unwrap();
        let (bootstrap, kubeconfig) = (directory.path().join("bootstrap"), directory.path().join("new/kubelet.conf"));
        let token_kubeconfig = "{current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}], clusters: [{name: c, \
                     cluster: {server: 'https://192.0.2.1:6443', certificate-authority-data: Y2E=}}], users: [{name: u, \
                     user: {token: a.b}}]}";
        std::fs::write(&bootstrap, token_kubeconfig).unwrap();
        assert!(!has_valid_certificate(&bootstrap) && !has_valid_certificate(&kubeconfig));
        let server = trireme_client::Config::from_kubeconfig(&bootstrap, None).unwrap();
        let root = format!("--root-dir={}", directory.path().display());
        let flags = Flags::parse_from(["kubelet", "--hostname-override=n1", "--rotate-certificates", &root]);
        let config = Config::resolve(&flags).unwrap();

        let connect = |ca: &str| {
            let pair = Pki::open(&directory.path().join(ca)).unwrap().issue(&Identity::kubelet("n1")).unwrap();
            let issued = Certificate { identity: Identity::kubelet("n1"), file: directory.path().join("issued.pem") };
            issued.store(&std::fs::read(pair.cert).unwrap(), &std::fs::read(pair.key).unwrap()).unwrap();
            write(&kubeconfig, render_kubeconfig(&server, &issued.file).as_bytes()).unwrap();
            with_rotated_certificate(&config, trireme_client::Config::from_kubeconfig(&kubeconfig, None).unwrap())
                .unwrap()
        };
        let (first, second) = (connect("first"), connect("second"));
        assert!(has_valid_certificate(&kubeconfig));
        assert_eq!((&first.server, first.certificate_authority), (&server.server, Some(b"ca".to_vec())));
        assert_eq!(first.identity_files.unwrap().0, directory.path().join("pki/kubelet-client-current.pem"));
        assert_eq!(first.identity, second.identity);
    }
}
