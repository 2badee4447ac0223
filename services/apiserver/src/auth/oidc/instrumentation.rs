//! Upstream's metrics for JWT authenticators and their configuration. Their labels are hashed.

use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

type Labels = Vec<(&'static str, String)>;

/// Records the authentication of a token from this issuer.
pub(super) fn record_authentication(issuer: &str, success: bool, elapsed: Duration) {
    let labels = [("result", result(success).to_owned()), ("jwt_issuer_hash", hash(issuer))];
    metrics::histogram!("apiserver_authentication_jwt_authenticator_latency_seconds", &labels)
        .record(elapsed.as_secs_f64());
}

/// Metrics for an issuer's key fetches.
pub(super) struct FetchMetrics {
    labels: Labels,
    last_hash: HashGauge,
}

impl FetchMetrics {
    pub(super) fn new(issuer: &str, server: &str) -> Self {
        Self {
            labels: vec![("jwt_issuer_hash", hash(issuer)), ("apiserver_id_hash", hash(server))],
            last_hash: HashGauge::default(),
        }
    }

    /// Records a fetch, with the keys if it succeeded.
    pub(super) fn record(&self, keys: Option<&[u8]>) {
        let labels = with_label(&self.labels, "result", result(keys.is_some()));
        metrics::gauge!("apiserver_authentication_jwt_authenticator_jwks_fetch_last_timestamp_seconds", &labels)
            .set(now());
        if let Some(keys) = keys {
            let metric = "apiserver_authentication_jwt_authenticator_jwks_fetch_last_key_set_info";
            self.last_hash.set(metric, &self.labels, keys);
        }
    }
}

/// Metrics for configuration reloads.
pub(super) struct ReloadMetrics {
    labels: Labels,
    last_hash: HashGauge,
}

impl ReloadMetrics {
    /// The initial configuration does not count as a reload.
    pub(super) fn new(server: &str, text: &[u8]) -> Self {
        let reloads = Self { labels: vec![("apiserver_id_hash", hash(server))], last_hash: HashGauge::default() };
        reloads.set_config_hash(text);
        reloads
    }

    /// Records a reload, with the text if it succeeded.
    pub(super) fn record(&self, text: Option<&[u8]>) {
        let labels = with_label(&self.labels, "status", result(text.is_some()));
        metrics::counter!("apiserver_authentication_config_controller_automatic_reloads_total", &labels).increment(1);
        metrics::gauge!("apiserver_authentication_config_controller_automatic_reload_last_timestamp_seconds", &labels)
            .set(now());
        if let Some(text) = text {
            self.set_config_hash(text);
        }
    }

    fn set_config_hash(&self, text: &[u8]) {
        self.last_hash.set("apiserver_authentication_config_controller_last_config_info", &self.labels, text);
    }
}

/// A metric that is 1 for the current hash. The previous hash is set to 0, because series cannot be removed.
#[derive(Default)]
struct HashGauge(Mutex<Option<String>>);

impl HashGauge {
    fn set(&self, metric: &'static str, labels: &Labels, content: &[u8]) {
        let new = hash(content);
        let old = self.0.lock().replace(new.clone());
        for (hash, value) in old.filter(|old| *old != new).map(|old| (old, 0.0)).into_iter().chain([(new, 1.0)]) {
            metrics::gauge!(metric, &with_label(labels, "hash", &hash)).set(value);
        }
    }
}

fn with_label(labels: &Labels, name: &'static str, value: &str) -> Labels {
    labels.iter().cloned().chain([(name, value.to_owned())]).collect()
}

fn result(success: bool) -> &'static str {
    if success { "success" } else { "failure" }
}

fn hash(content: impl AsRef<[u8]>) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(content)))
}

fn now() -> f64 {
    Timestamp::now().as_millisecond() as f64 / 1000.0
}
