//! Establishes mutual trust: the machine verifies the cluster's CA by its hash, and only then presents the token.

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use http::Uri;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use trireme_client::{Client, Config, Error};
use trireme_lifecycle::{
    membership::enrollment::{self, Enrollment},
    worker::address,
};
use trireme_machine::state::{
    ca_hash::{CaHash, ClusterCa},
    joined::{CONFIG_KEY, CONFIG_MAP, ClusterSettings, SERVER_NAME},
};
use trireme_service::kubeconfig;

use crate::machines::token::Token;

const TIMEOUT: Duration = Duration::from_secs(20);

/// A verified cluster that has accepted the token.
pub(super) struct Cluster {
    /// Authenticates with the token.
    pub(super) client: Client,
    pub(super) ca: String,
    pub(super) settings: ClusterSettings,
}

pub(super) async fn discover(server: &Uri, token: &Token, pinned: &CaHash) -> anyhow::Result<Cluster> {
    let name = address::authority(server);
    let unverified = Config { insecure_skip_tls_verify: true, ..Config::for_server(&server.to_string())? };
    let cluster_info =
        read_config_map(&Client::new(unverified.clone())?, "kube-public", "cluster-info", "kubeconfig").await;
    let cluster_info = cluster_info.map_err(|error| match error {
        Error::Api(_) => {
            anyhow!("{name} does not accept new nodes; run `trireme token create` on its cluster: {error}")
        }
        error => anyhow!("failed to reach the API server at {name}: {error}"),
    })?;
    let ca = inline_ca(&cluster_info).with_context(|| format!("{name} publishes no valid CA"))?;
    let ClusterCa { pem: ca, hash, .. } = ClusterCa::parse(&ca)?;
    ensure!(
        hash == *pinned,
        "the CA of {name} does not match --ca-hash, so this is another cluster or the connection is intercepted. The token was \
         not sent. Copy the whole command from `trireme token create` again"
    );

    let client = Client::new(Config {
        insecure_skip_tls_verify: false,
        certificate_authority: Some(ca.clone().into_bytes()),
        tls_server_name: Some(SERVER_NAME.to_owned()),
        token: Some(trireme_client::Token::Fixed(token.bearer())),
        ..unverified
    })?;
    let settings =
        read_config_map(&client, "kube-system", CONFIG_MAP, CONFIG_KEY).await.map_err(|error| match error {
            Error::Api(status) if status.code() == 401 => {
                anyhow!("token {} is invalid or has expired; create another with `trireme token create`", token.id)
            }
            error => anyhow!("failed to read the cluster's settings: {error}"),
        })?;
    let settings = serde_json::from_str(&settings).with_context(|| format!("invalid ConfigMap {CONFIG_MAP}"))?;
    Ok(Cluster { client, ca, settings })
}

/// Fetches and decrypts what a machine needs to join the control plane.
pub(super) async fn enrollment(cluster: &Cluster, token_id: &str, key: &str) -> anyhow::Result<Enrollment> {
    let (secrets, name) = (cluster.client.namespaced::<Secret>("kube-system"), enrollment::object_name(token_id));
    let secret = tokio::time::timeout(TIMEOUT, secrets.get(&name)).await.context("no response from the API server")?;
    let secret = secret.map_err(|error| match error {
        Error::Api(status) if matches!(status.code(), 403 | 404) => {
            anyhow!("token {token_id} is not for the control plane")
        }
        error => anyhow!("failed to read the cluster's keys: {error}"),
    })?;
    let data = secret.data.and_then(|mut data| data.remove(enrollment::SECRET_KEY)).unwrap_or_default();
    Enrollment::decrypt(data.0, key)
}

async fn read_config_map(client: &Client, namespace: &str, name: &str, key: &str) -> Result<String, Error> {
    let config_map = tokio::time::timeout(TIMEOUT, client.namespaced::<ConfigMap>(namespace).get(name)).await;
    let config_map = config_map.map_err(|_| Error::Config(format!("no response within {} s", TIMEOUT.as_secs())))??;
    Ok(config_map.data.and_then(|mut data| data.remove(key)).unwrap_or_default())
}

/// Only inline data: the document is not trusted yet, and must not reference a local file.
fn inline_ca(document: &str) -> Option<String> {
    let cluster = kubeconfig::File::parse(document.as_bytes()).ok()?.clusters.pop()?.cluster;
    String::from_utf8(kubeconfig::load_data_or_file(&cluster.certificate_authority_data, "", "/".as_ref()).ok()??).ok()
}
