//! OpenID Connect authentication.
//!
//! Issuers are configured by `--authentication-config` or the `--oidc-*` flags. An issuer's keys are fetched when no
//! cached key verifies a token; everything else is checked locally.

mod check;
mod compile;
mod distributed;
mod https_client;
mod instrumentation;
mod issuer;
mod jwks;
mod provider;
mod reloader;
mod rules;
pub(crate) mod settings;

use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use futures::future::join_all;

use super::remote::{AuthResult, RemoteAuthenticator};
use crate::types::Authenticated;
use issuer::Issuer;
pub(crate) use jwks::ALGORITHMS;
pub(crate) use reloader::Reloader;
pub(crate) use settings::Settings;

/// The server settings that issuers need.
pub(crate) struct ServerSettings {
    /// The server's own issuers, which no external issuer may use.
    pub(crate) issuers: Vec<String>,
    /// The server's audiences, for which an authenticated token is valid.
    pub(crate) audiences: Vec<String>,
    /// The allowed signing algorithms.
    pub(crate) algorithms: Vec<String>,
    /// The name of this replica.
    pub(crate) server: String,
}

/// The currently trusted issuers.
pub(crate) struct Issuers {
    issuers: ArcSwap<Vec<Issuer>>,
    server_settings: ServerSettings,
}

/// Trusts the issuers in `settings`, which were read from `file` if given. The caller must run the returned reloader.
pub(crate) fn init(
    settings: Settings,
    file: Option<&Path>,
    server_settings: ServerSettings,
) -> Result<(Arc<Issuers>, Reloader), String> {
    let issuers = Arc::new(Issuers {
        issuers: ArcSwap::from_pointee(build_issuers(&settings, &server_settings)?),
        server_settings,
    });
    let reloader = Reloader::new(issuers.clone(), file, settings);
    Ok((issuers, reloader))
}

fn build_issuers(settings: &Settings, server_settings: &ServerSettings) -> Result<Vec<Issuer>, String> {
    let rules = check::validate_and_compile(settings, &server_settings.issuers)?;
    settings.jwt.iter().zip(rules).map(|(jwt, rules)| Issuer::new(jwt, rules, server_settings)).collect()
}

/// Whether discovery has succeeded for all issuers.
async fn are_ready(issuers: &[Issuer]) -> bool {
    let checks: Vec<_> = issuers.iter().map(Issuer::is_ready).collect();
    join_all(checks).await.into_iter().all(|ready| ready)
}

#[async_trait]
impl RemoteAuthenticator for Issuers {
    async fn authenticate_token(&self, token: &str, audiences: &[String]) -> AuthResult {
        let api_audiences = &self.server_settings.audiences;
        let audiences: Vec<String> =
            audiences.iter().filter(|audience| api_audiences.contains(audience)).cloned().collect();
        if audiences.is_empty() {
            return Ok(None);
        }
        let issuers = self.issuers.load_full();
        for issuer in issuers.iter() {
            if let Some(user) = issuer.authenticate(token).await? {
                return Ok(Some(Authenticated { user, audiences }));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests;
