//! Authenticates the tokens of one issuer.

use tokio::time::Instant;

use super::ServerSettings;
use super::distributed::ClaimResolver;
use super::https_client::HttpsClient;
use super::instrumentation::{self, FetchMetrics};
use super::provider::{Provider, TokenRequirements, issuer_of};
use super::rules::Rules;
use super::settings::Jwt;
use crate::types::UserInfo;

/// A trusted issuer.
pub(super) struct Issuer {
    url: String,
    provider: Provider,
    requirements: TokenRequirements,
    /// Resolves distributed groups, if groups are mapped from a claim.
    groups: Option<ClaimResolver>,
    rules: Rules,
}

impl Issuer {
    /// Creates an issuer from its configuration and compiled rules.
    pub(super) fn new(jwt: &Jwt, rules: Rules, server_settings: &ServerSettings) -> Result<Self, String> {
        let (issuer, groups) = (&jwt.issuer, &jwt.claim_mappings.groups.claim);
        let client = HttpsClient::new(&issuer.certificate_authority)?;
        let fetch_metrics = FetchMetrics::new(&issuer.url, &server_settings.server);
        Ok(Self {
            url: issuer.url.clone(),
            provider: Provider::new(&issuer.url, &issuer.discovery_url, client.clone(), Some(fetch_metrics)),
            requirements: TokenRequirements {
                audiences: issuer.audiences.clone(),
                algorithms: server_settings.algorithms.clone(),
            },
            groups: (!groups.is_empty()).then(|| ClaimResolver::new(groups, client)),
            rules,
        })
    }

    /// Whether discovery has succeeded. Attempts it if not.
    pub(super) async fn is_ready(&self) -> bool {
        self.provider.ensure_discovered().await.is_ok()
    }

    /// The token's user, or `None` if the token is from another issuer.
    pub(super) async fn authenticate(&self, token: &str) -> Result<Option<UserInfo>, String> {
        if issuer_of(token).as_ref() != Some(&self.url) {
            return Ok(None);
        }
        let started = Instant::now();
        let user = self.user(token).await;
        instrumentation::record_authentication(&self.url, user.is_ok(), started.elapsed());
        user.map(Some)
    }

    async fn user(&self, token: &str) -> Result<UserInfo, String> {
        self.provider.ensure_discovered().await?;
        let verified = self.provider.verify(token, &self.requirements).await;
        let mut claims = verified.map_err(|reason| format!("oidc: verify token: {reason}"))?;
        if let Some(groups) = &self.groups {
            let expanded = groups.expand(&mut claims, &self.requirements).await;
            expanded.map_err(|reason| format!("oidc: could not expand distributed claims: {reason}"))?;
        }
        self.rules.user(&claims)
    }
}
