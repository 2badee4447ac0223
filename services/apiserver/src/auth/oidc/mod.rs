//! OpenID Connect authentication.
//!
//! Issuers are configured by `--authentication-config` or the `--oidc-*` flags. An issuer's keys are fetched when no cached
//! key verifies a token; everything else is checked locally.

mod check;
mod compile;
mod distributed;
mod instrumentation;
mod issuer;
mod jwks;
mod provider;
mod reloader;
mod rules;
pub(crate) mod settings;
mod web;

use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use futures::future::join_all;

use super::remote::{Answer, RemoteAuthenticator};
use crate::contract::Authenticated;
use issuer::Issuer;
pub(crate) use jwks::ALGORITHMS;
pub(crate) use reloader::Reloader;
pub(crate) use settings::Settings;

/// What issuers have to know of this server.
pub(crate) struct Own {
    /// Its own issuers, which nobody else may pass for.
    pub(crate) issuers: Vec<String>,
    /// Its audiences: a token that an issuer vouches for counts for them.
    pub(crate) audiences: Vec<String>,
    /// How tokens may be signed.
    pub(crate) algorithms: Vec<String>,
    /// The name of this replica.
    pub(crate) server: String,
}

/// The issuers that are believed now.
pub(crate) struct Issuers {
    issuers: ArcSwap<Vec<Issuer>>,
    own: Own,
}

/// Believes the issuers of `settings`, which `file` says if it is there. The keeper has to run.
pub(crate) fn believe(settings: Settings, file: Option<&Path>, own: Own) -> Result<(Arc<Issuers>, Reloader), String> {
    let issuers = Arc::new(Issuers { issuers: ArcSwap::from_pointee(made(&settings, &own)?), own });
    let keeper = Reloader::new(issuers.clone(), file, settings);
    Ok((issuers, keeper))
}

fn made(settings: &Settings, own: &Own) -> Result<Vec<Issuer>, String> {
    let rules = check::check(settings, &own.issuers)?;
    settings.jwt.iter().zip(rules).map(|(jwt, rules)| Issuer::new(jwt, rules, own)).collect()
}

/// Whether all of them have said where their keys are.
async fn are_ready(issuers: &[Issuer]) -> bool {
    let asked: Vec<_> = issuers.iter().map(Issuer::is_ready).collect();
    join_all(asked).await.into_iter().all(|ready| ready)
}

#[async_trait]
impl RemoteAuthenticator for Issuers {
    async fn vouch(&self, token: &str, audiences: &[String]) -> Answer {
        let own = &self.own.audiences;
        let audiences: Vec<String> = audiences.iter().filter(|audience| own.contains(audience)).cloned().collect();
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
