//! Reloads the issuers when the configuration file changes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval, timeout};

use super::instrumentation::ReloadMetrics;
use super::settings::{AnonymousAuthConfig, Settings};
use super::{Issuers, are_ready, build_issuers};

/// How often the file is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for discovery of new issuers, and the retry interval.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Runs issuer discovery before the first token arrives, and reloads the file when it changes.
pub(crate) struct Reloader {
    issuers: Arc<Issuers>,
    file: Option<File>,
}

struct File {
    path: PathBuf,
    /// The contents last read, whether valid or not.
    last_contents: Vec<u8>,
    is_readable: bool,
    /// The anonymous access setting, which cannot change at runtime.
    anonymous: Option<AnonymousAuthConfig>,
    metrics: ReloadMetrics,
}

impl Reloader {
    /// Maintains `issuers`, which were built from `settings`.
    pub(super) fn new(issuers: Arc<Issuers>, file: Option<&Path>, settings: Settings) -> Self {
        let Settings { text: last_contents, anonymous, .. } = settings;
        let file = file.map(|path| {
            let metrics = ReloadMetrics::new(&issuers.server_settings.server, &last_contents);
            File { path: path.to_owned(), last_contents, is_readable: true, anonymous, metrics }
        });
        Self { issuers, file }
    }

    /// Polls the file forever. Without a file, returns once discovery has succeeded for all issuers.
    pub(crate) async fn run(mut self) {
        let mut ticker = interval(POLL_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticker.tick().await;
            let ready = are_ready(&self.issuers.issuers.load_full()).await;
            match &mut self.file {
                Some(file) => file.reload(&self.issuers).await,
                None if ready => return,
                None => {}
            }
        }
    }
}

impl File {
    async fn reload(&mut self, issuers: &Issuers) {
        let text = match tokio::fs::read(&self.path).await {
            Ok(text) => text,
            Err(error) => {
                // Log once, but keep polling.
                if std::mem::replace(&mut self.is_readable, false) {
                    tracing::error!(%error, "failed to read the authentication configuration; keeping the previous one");
                    self.metrics.record(None);
                }
                return;
            }
        };
        self.is_readable = true;
        if text == self.last_contents {
            return;
        }
        let new = match self.read(&text, issuers) {
            Ok(new) => new,
            Err(reason) => {
                tracing::error!(%reason, "invalid authentication configuration; keeping the previous one");
                self.metrics.record(None);
                self.last_contents = text;
                return;
            }
        };
        let discovery = async {
            while !are_ready(&new).await {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        if timeout(DISCOVERY_TIMEOUT, discovery).await.is_err() {
            tracing::error!(
                "the new authentication configuration's issuers are unreachable; keeping the previous one for now"
            );
            self.metrics.record(None);
            return;
        }
        issuers.issuers.store(Arc::new(new));
        tracing::info!("reloaded the authentication configuration");
        self.metrics.record(Some(&text));
        self.last_contents = text;
    }

    fn read(&self, text: &[u8], issuers: &Issuers) -> Result<Vec<super::Issuer>, String> {
        let settings = Settings::parse(text)?;
        let new_issuers = build_issuers(&settings, &issuers.server_settings)?;
        if settings.anonymous != self.anonymous {
            return Err("anonymous: Forbidden: changed from initial configuration file".to_owned());
        }
        Ok(new_issuers)
    }
}
