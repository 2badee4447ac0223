//! Encryption with a KMS v2 plugin.
//!
//! Each provider has one task ([`Kms::poll`]), which polls the plugin's status and has it encrypt a new seed whenever
//! its key ID changes. Writers use the latest seed. If the plugin stays unresponsive, writes fail, so that a revoked
//! key is not used indefinitely. The seeds of other replicas and earlier runs are decrypted on first use
//! ([`Kms::fetch_key`]).

mod envelope;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use rand::Rng as _;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use trireme_proto::kms::v2::key_management_service_client::KeyManagementServiceClient;
use trireme_proto::kms::v2::{DecryptRequest, EncryptRequest, StatusRequest};
use uuid::Uuid;

use crate::error::ValueError;
use envelope::{DekSource, SEED_LEN, Secret};
use trireme_service::cache::LookupCache;

/// The polling intervals for a healthy and an unhealthy plugin.
const HEALTHY_INTERVAL: Duration = Duration::from_secs(20);
const UNHEALTHY_INTERVAL: Duration = Duration::from_secs(3);
/// How long a seed may be used for writes after the plugin last confirmed its key id.
const SEED_TTL: Duration = Duration::from_secs(180);
/// How long a decrypted key is cached.
const KEY_CACHE_TTL: Duration = Duration::from_secs(24 * 3600);

/// A KMS provider of an EncryptionConfiguration.
pub(crate) struct Kms {
    name: String,
    prefix: String,
    client: KeyManagementServiceClient<Channel>,
    /// The timeout of plugin calls.
    call_timeout: Duration,
    current: ArcSwapOption<CurrentKey>,
    /// The plugin's responses to decryption requests. Entries expire but are never evicted, because the watch cache
    /// needs all keys at once.
    secrets: LookupCache<Result<Arc<Secret>, String>, DekSource>,
    /// The plugin's error, or `None` if it is healthy.
    health_error: ArcSwap<Option<String>>,
    /// Notified when the plugin responds, after which unreadable values may be readable.
    plugin_healthy: Arc<watch::Sender<()>>,
    /// Notified when a call fails.
    failed: Notify,
}

/// The key material currently used for encryption.
struct CurrentKey {
    source: DekSource,
    secret: Arc<Secret>,
    expires_at: Instant,
}

/// Why a call failed.
struct CallError {
    reason: String,
    /// Whether the plugin did not respond.
    unresponsive: bool,
}

// === impl Kms ===

impl Kms {
    /// Creates a provider. The plugin need not be running yet. `plugin_healthy` changes whenever the plugin reports
    /// that it is healthy.
    pub(crate) fn new(
        name: &str,
        socket: PathBuf,
        call_timeout: Duration,
        plugin_healthy: Arc<watch::Sender<()>>,
    ) -> Arc<Self> {
        // The address is unused, except by plugins that expect this one.
        let channel = trireme_service::connect::unix_channel(&Endpoint::from_static("http://localhost"), socket);
        Arc::new(Self {
            name: name.to_owned(),
            prefix: format!("k8s:enc:kms:v2:{name}:"),
            client: KeyManagementServiceClient::new(channel),
            call_timeout,
            current: ArcSwapOption::empty(),
            secrets: LookupCache::new(usize::MAX),
            health_error: ArcSwap::from_pointee(Some("the plugin has not been checked yet".to_owned())),
            plugin_healthy,
            failed: Notify::new(),
        })
    }

    /// Its name in the configuration.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The prefix of the values that it encrypted.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns an error if the plugin is unhealthy.
    pub(crate) fn health(&self) -> Result<(), String> {
        self.health_error.load().as_ref().clone().map_or(Ok(()), Err)
    }

    /// Polls the plugin forever.
    pub(crate) async fn poll(self: Arc<Self>) {
        loop {
            if self.health().is_ok() {
                let _ = timeout(HEALTHY_INTERVAL, self.failed.notified()).await;
            }
            if self.health().is_err() {
                sleep(UNHEALTHY_INTERVAL).await;
            }
            self.refresh_status().await;
        }
    }

    /// Checks the plugin's health and key id, and generates a new seed if the key id changed.
    pub(crate) async fn refresh_status(&self) {
        let outcome = self
            .refresh()
            .await
            .map_err(|reason| format!("kmsv2 Provider {} is not healthy, error: {reason}", self.name));
        match &outcome {
            Ok(()) => tracing::debug!(provider = self.name, "the KMS plugin is healthy"),
            Err(reason) => tracing::warn!("{reason}"),
        }
        let is_healthy = outcome.is_ok();
        self.health_error.store(Arc::new(outcome.err()));
        if is_healthy {
            self.plugin_healthy.send_replace(());
        }
    }

    async fn refresh(&self) -> Result<(), String> {
        // Measured from before the response, because this is an upper bound.
        let expires_at = Instant::now() + SEED_TTL;
        let mut client = self.client.clone();
        let status = self.call("Status", client.status(StatusRequest {})).await?;
        if status.healthz != "ok" {
            return Err(format!("got unexpected healthz status: {}", status.healthz));
        }
        if !matches!(status.version.as_str(), "v2" | "v2beta1") {
            return Err(format!("expected KMSv2 API version v2, got {}", status.version));
        }
        envelope::check_key_id(&status.key_id)?;
        if let Some(current) = self.current.load_full().filter(|current| current.source.key_id == status.key_id) {
            let (source, secret) = (current.source.clone(), current.secret.clone());
            self.cache_secret(source.clone(), Ok(secret.clone()));
            self.current.store(Some(Arc::new(CurrentKey { source, secret, expires_at })));
            return Ok(());
        }
        let mut seed = [0; SEED_LEN];
        rand::rng().fill_bytes(&mut seed);
        let request = EncryptRequest { plaintext: Bytes::copy_from_slice(&seed), uid: Uuid::new_v4().to_string() };
        let encrypted = self.call("Encrypt", client.encrypt(request)).await?;
        let source = DekSource::new(true, encrypted.ciphertext, encrypted.key_id, encrypted.annotations)?;
        if source.key_id != status.key_id {
            return Err(
                "failed to rotate DEK: the plugin encrypted with a different key ID than it reported".to_owned()
            );
        }
        let secret = Arc::new(Secret::new(true, &seed)?);
        self.cache_secret(source.clone(), Ok(secret.clone()));
        self.current.store(Some(Arc::new(CurrentKey { source, secret, expires_at })));
        tracing::info!(provider = self.name, "encrypting with a new KMS key");
        Ok(())
    }

    /// Encrypts a value for its store key.
    pub(crate) fn encrypt(&self, store_key: &str, value: &[u8]) -> Result<Bytes, ValueError> {
        let Some(current) = self.current.load_full() else {
            let reason = self.health().err().unwrap_or_default();
            return Err(ValueError::Kms(format!("the KMS plugin has not provided a key yet: {reason}")));
        };
        if Instant::now() > current.expires_at {
            let reason = self.health().err().unwrap_or_default();
            return Err(ValueError::Kms(format!("encryptedDEKSource expired: {reason}")));
        }
        let data = current.secret.encrypt(store_key, value).ok_or(ValueError::Unencryptable)?;
        Ok([self.prefix.as_bytes(), &current.source.wrap(data)].concat().into())
    }

    /// Decrypts a value (without its prefix), and returns whether it is stale: encrypted with an earlier key of the
    /// plugin, or without a seed.
    pub(crate) fn decrypt(&self, store_key: &str, encrypted: &[u8]) -> Result<(Bytes, bool), ValueError> {
        let (source, data) = DekSource::parse(encrypted).map_err(ValueError::Kms)?;
        let secret = self.secret(&source).ok_or(ValueError::DekUnavailable)?;
        let is_current = self.current.load_full().is_some_and(|current| current.source.key_id == source.key_id);
        Ok((secret.decrypt(store_key, &data).ok_or(ValueError::NoProvider)?, !is_current || !source.is_seed))
    }

    /// Requests from the plugin the key of a value (without its prefix), unless it is cached. Skips the call if the
    /// plugin is known to be unresponsive, or has just rejected this key.
    pub(crate) async fn fetch_key(&self, encrypted: &[u8]) -> Result<(), String> {
        let (source, _) = DekSource::parse(encrypted)?;
        if let Some(cached) = self.secrets.get(&source) {
            return cached.map(|_| ());
        }
        self.health()?;
        let request = DecryptRequest {
            ciphertext: source.encrypted.clone(),
            uid: Uuid::new_v4().to_string(),
            key_id: source.key_id.clone(),
            annotations: source.annotations.clone().into_iter().collect(),
        };
        let mut client = self.client.clone();
        let response = match self.call("Decrypt", client.decrypt(request)).await {
            Err(CallError { reason, unresponsive: true }) => {
                // Mark the plugin unhealthy, so that later values fail fast until it passes a health check.
                self.health_error.store(Arc::new(Some(reason.clone())));
                self.failed.notify_one();
                return Err(reason);
            }
            response => response.map_err(String::from),
        };
        let secret = response.and_then(|decrypted| Secret::new(source.is_seed, &decrypted.plaintext));
        let outcome = secret.as_ref().map(|_| ()).map_err(Clone::clone);
        self.cache_secret(source, secret.map(Arc::new));
        outcome
    }

    /// Whether the key of a value (without its prefix) is cached. A malformed value has no key.
    pub(crate) fn has_key(&self, encrypted: &[u8]) -> bool {
        DekSource::parse(encrypted).map_or(true, |(source, _)| self.secret(&source).is_some())
    }

    fn secret(&self, source: &DekSource) -> Option<Arc<Secret>> {
        self.secrets.get(source)?.ok()
    }

    fn cache_secret(&self, source: DekSource, secret: Result<Arc<Secret>, String>) {
        // A rejection may be temporary.
        let ttl = if secret.is_ok() { KEY_CACHE_TTL } else { UNHEALTHY_INTERVAL };
        self.secrets.put(source, secret, ttl);
    }

    async fn call<T>(
        &self,
        method: &'static str,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, CallError> {
        let started = Instant::now();
        let response = match timeout(self.call_timeout, call).await {
            Ok(response) => response,
            Err(_) => Err(tonic::Status::deadline_exceeded("context deadline exceeded")),
        };
        let code = response.as_ref().err().map_or(tonic::Code::Ok, tonic::Status::code);
        let labels = [
            ("provider_name", self.name.clone()),
            ("method_name", format!("/v2.KeyManagementService/{method}")),
            ("grpc_status_code", format!("{code:?}")),
        ];
        metrics::histogram!("apiserver_envelope_encryption_kms_operations_latency_seconds", &labels)
            .record(started.elapsed().as_secs_f64());
        response.map(tonic::Response::into_inner).map_err(|status| CallError {
            reason: format!("failed to perform {method} of the KMS plugin: {code:?}: {}", status.message()),
            unresponsive: matches!(code, tonic::Code::DeadlineExceeded | tonic::Code::Unavailable),
        })
    }
}

// === impl CallError ===

impl From<CallError> for String {
    fn from(error: CallError) -> Self {
        error.reason
    }
}

impl std::fmt::Debug for Kms {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Kms({})", self.name)
    }
}
