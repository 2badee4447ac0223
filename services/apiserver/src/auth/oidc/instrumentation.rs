//! Upstream's metrics for JWT authenticators and their configuration. Their labels are hashed.

use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

type Labels = Vec<(&'static str, String)>;

/// Records the authentication of a token from this issuer.
pub(super) fn record_authentication(issuer: &str, is_good: bool, took: Duration) {
    let labels = [("result", result(is_good).to_owned()), ("jwt_issuer_hash", hash(issuer))];
    metrics::histogram!("apiserver_authentication_jwt_authenticator_latency_seconds", &labels)
        .record(took.as_secs_f64());
}

/// Metrics for an issuer's key fetches.
pub(super) struct Fetches {
    labels: Labels,
    last: Last,
}

impl Fetches {
    pub(super) fn new(issuer: &str, server: &str) -> Self {
        Self {
            labels: vec![("jwt_issuer_hash", hash(issuer)), ("apiserver_id_hash", hash(server))],
            last: Last::default(),
        }
    }

    /// Records a fetch, with the keys if it succeeded.
    pub(super) fn count(&self, keys: Option<&[u8]>) {
        let labels = with(&self.labels, "result", result(keys.is_some()));
        metrics::gauge!("apiserver_authentication_jwt_authenticator_jwks_fetch_last_timestamp_seconds", &labels)
            .set(now());
        if let Some(keys) = keys {
            let metric = "apiserver_authentication_jwt_authenticator_jwks_fetch_last_key_set_info";
            self.last.show(metric, &self.labels, keys);
        }
    }
}

/// Metrics for configuration reloads.
pub(super) struct Reloads {
    labels: Labels,
    last: Last,
}

impl Reloads {
    /// The initial configuration does not count as a reload.
    pub(super) fn new(server: &str, text: &[u8]) -> Self {
        let reloads = Self { labels: vec![("apiserver_id_hash", hash(server))], last: Last::default() };
        reloads.show(text);
        reloads
    }

    /// Records a reload, with the text if it succeeded.
    pub(super) fn count(&self, text: Option<&[u8]>) {
        let labels = with(&self.labels, "status", result(text.is_some()));
        metrics::counter!("apiserver_authentication_config_controller_automatic_reloads_total", &labels).increment(1);
        metrics::gauge!("apiserver_authentication_config_controller_automatic_reload_last_timestamp_seconds", &labels)
            .set(now());
        if let Some(text) = text {
            self.show(text);
        }
    }

    fn show(&self, text: &[u8]) {
        self.last.show("apiserver_authentication_config_controller_last_config_info", &self.labels, text);
    }
}

/// A metric that is 1 for the current hash. The previous hash is set to 0, because series cannot be removed.
#[derive(Default)]
struct Last(Mutex<Option<String>>);

impl Last {
    fn show(&self, metric: &'static str, labels: &Labels, content: &[u8]) {
        let new = hash(content);
        let old = self.0.lock().replace(new.clone());
        for (hash, value) in old.filter(|old| *old != new).map(|old| (old, 0.0)).into_iter().chain([(new, 1.0)]) {
            metrics::gauge!(metric, &with(labels, "hash", &hash)).set(value);
        }
    }
}

fn with(labels: &Labels, name: &'static str, value: &str) -> Labels {
    labels.iter().cloned().chain([(name, value.to_owned())]).collect()
}

fn result(is_good: bool) -> &'static str {
    if is_good { "success" } else { "failure" }
}

fn hash(content: impl AsRef<[u8]>) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(content)))
}

fn now() -> f64 {
    Timestamp::now().as_millisecond() as f64 / 1000.0
}
