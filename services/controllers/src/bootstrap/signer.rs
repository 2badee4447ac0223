//! Signs `kube-public/cluster-info` with each bootstrap token that has the signing usage.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use ring::hmac;
use serde_json::json;
use trireme_client::{Action, Client, Clock, Controller, ObjectKey, PostParams, ReconcileError, Reconciler, Store};

use super::{PREFIX, data_value, remaining_lifetime};
use crate::cluster::Cluster;

const NAME: &str = "bootstrap-signer";
/// The ConfigMap's namespace and name, its signed key, and the prefix of the signatures' keys.
pub(crate) const NAMESPACE: &str = "kube-public";
pub(crate) const CONFIG_MAP: &str = "cluster-info";
const KUBECONFIG_KEY: &str = "kubeconfig";
const SIGNATURE_PREFIX: &str = "jws-kubeconfig-";

struct Signer {
    client: Client,
    config_maps: Store<ConfigMap>,
    tokens: Store<Secret>,
    clock: Clock,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (config_maps, tokens) = (cluster.cluster_info(), cluster.bootstrap_tokens());
    let keys = || vec![ObjectKey::new(NAMESPACE, CONFIG_MAP)];
    let controller =
        cluster.leader_controller(NAME).watch(&config_maps, move |_| keys()).watch(&tokens, move |_| keys());
    let reconciler = Signer {
        client: cluster.client.clone(),
        config_maps: config_maps.store(),
        tokens: tokens.store(),
        clock: cluster.clock.clone(),
    };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for Signer {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(config_map) = self.config_maps.get(key) else { return Ok(Action::Done) };
        let (tokens, now) = (self.tokens.list(), self.clock.now());
        let data = config_map.data.clone().unwrap_or_default();
        let Some(signed) = with_signatures(&data, tokens.iter().map(|token| &**token), now) else {
            return Ok(Action::Done);
        };
        if signed != data {
            let config_map = ConfigMap { data: Some(signed), ..(*config_map).clone() };
            self.client.namespaced::<ConfigMap>(NAMESPACE).update(&PostParams::default(), &config_map).await?;
        }
        // A token's signature is removed when it expires.
        let next = tokens
            .iter()
            .filter_map(|token| remaining_lifetime(token, now))
            .filter(|remaining| !remaining.is_zero())
            .min();
        Ok(next.map_or(Action::Done, Action::RequeueAfter))
    }
}

/// The data with exactly the desired signatures, or `None` if there is nothing to sign.
fn with_signatures<'a>(
    data: &BTreeMap<String, String>,
    tokens: impl Iterator<Item = &'a Secret>,
    now: Timestamp,
) -> Option<BTreeMap<String, String>> {
    let content = data.get(KUBECONFIG_KEY)?;
    let mut signed = data.clone();
    signed.retain(|key, _| !key.starts_with(SIGNATURE_PREFIX));
    for (id, secret) in tokens.filter_map(|token| signing_key(token, now)) {
        signed.insert(format!("{SIGNATURE_PREFIX}{id}"), signature(content, id, secret));
    }
    Some(signed)
}

/// The ID and secret of a token that may sign.
fn signing_key(token: &Secret, now: Timestamp) -> Option<(&str, &str)> {
    let id = token.metadata.name.as_deref()?.strip_prefix(PREFIX)?;
    let is_valid_id = id.len() == 6 && id.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    let secret = data_value(token, "token-secret");
    let is_unexpired = remaining_lifetime(token, now).is_none_or(|remaining| !remaining.is_zero());
    let can_sign = is_valid_id
        && is_unexpired
        && data_value(token, "token-id") == id
        && data_value(token, "usage-bootstrap-signing") == "true";
    (can_sign && !secret.is_empty()).then_some((id, secret))
}

/// A detached JSON Web Signature (HS256).
fn signature(content: &str, id: &str, secret: &str) -> String {
    let header = URL_SAFE_NO_PAD.encode(json!({"alg": "HS256", "kid": id}).to_string());
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let tag = hmac::sign(&key, format!("{header}.{}", URL_SAFE_NO_PAD.encode(content)).as_bytes());
    format!("{header}..{}", URL_SAFE_NO_PAD.encode(tag))
}

#[cfg(test)]
mod tests {
    use super::super::tests::token;
    use super::*;

    /// Upstream's own examples (`cluster-bootstrap/token/jws`).
    #[test]
    fn signatures_match_upstream() {
        let header = "eyJhbGciOiJIUzI1NiIsImtpZCI6Impvc2h1YSJ9";
        let (content, secret) =
            ("Hello from the other side. I must have called a thousand times.", "my voice is my passcode");
        assert_eq!(
            signature(content, "joshua", secret),
            format!("{header}..VShe2taLd-YTrmWuRkcL_8QTNDHYxQIEBsAYYiIj1_8")
        );
        assert_eq!(signature("", "joshua", secret), format!("{header}..7Ui1ALizW4jXphVUB7xUqC9vLYLL9RZeOFfVLoB7Tgk"));
    }

    #[test]
    fn signing_tokens_sign_and_stale_signatures_are_removed() {
        let now = "2026-01-01T00:00:00Z".parse().unwrap();
        let new_token = |id: &str, change: (&str, &str)| {
            let mut data =
                BTreeMap::from([("token-id", id), ("token-secret", "s"), ("usage-bootstrap-signing", "true")]);
            data.insert(change.0, change.1);
            token(&format!("bootstrap-token-{id}"), &data.into_iter().collect::<Vec<_>>())
        };
        let tokens = [
            new_token("aaaaaa", ("expiration", "2026-01-02T00:00:00Z")),
            new_token("bbbbbb", ("expiration", "2025-01-02T00:00:00Z")),
            new_token("cccccc", ("usage-bootstrap-signing", "false")),
            new_token("dddddd", ("token-id", "aaaaaa")),
            new_token("eeeeee", ("token-secret", "")),
            new_token("long-id", ("a", "b")),
        ];
        let data =
            |keys: &[&str]| keys.iter().map(|key| ((*key).to_owned(), "x".to_owned())).collect::<BTreeMap<_, _>>();
        let signed = |keys: &[&str]| {
            let signed = with_signatures(&data(keys), tokens.iter(), now)?;
            Some(signed.into_keys().collect::<Vec<_>>())
        };
        assert_eq!(signed(&["kubeconfig", "jws-kubeconfig-zzzzzz"]).unwrap(), ["jws-kubeconfig-aaaaaa", "kubeconfig"]);
        assert_eq!(signed(&["other"]), None);
    }
}
