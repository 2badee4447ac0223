//! Authenticates the tokens of one issuer.

use tokio::time::Instant;

use super::Own;
use super::distributed::Distributed;
use super::instrumentation::{self, Fetches};
use super::provider::{Provider, Terms, issuer_of};
use super::rules::Rules;
use super::settings::Jwt;
use super::web::Web;
use crate::contract::UserInfo;

/// A trusted issuer.
pub(super) struct Issuer {
    url: String,
    provider: Provider,
    terms: Terms,
    /// Resolves distributed groups, if groups are mapped from a claim.
    groups: Option<Distributed>,
    rules: Rules,
}

impl Issuer {
    /// Creates an issuer from its configuration and compiled rules.
    pub(super) fn new(jwt: &Jwt, rules: Rules, own: &Own) -> Result<Self, String> {
        let (issuer, groups) = (&jwt.issuer, &jwt.claim_mappings.groups.claim);
        let web = Web::new(&issuer.certificate_authority)?;
        let fetches = Fetches::new(&issuer.url, &own.server);
        Ok(Self {
            url: issuer.url.clone(),
            provider: Provider::new(&issuer.url, &issuer.discovery_url, web.clone(), Some(fetches)),
            terms: Terms { audiences: issuer.audiences.clone(), algorithms: own.algorithms.clone() },
            groups: (!groups.is_empty()).then(|| Distributed::new(groups, web)),
            rules,
        })
    }

    /// Whether discovery has succeeded. Attempts it if not.
    pub(super) async fn is_ready(&self) -> bool {
        self.provider.ready().await.is_ok()
    }

    /// The token's user, or `None` if the token is from another issuer.
    pub(super) async fn authenticate(&self, token: &str) -> Result<Option<UserInfo>, String> {
        if issuer_of(token).as_ref() != Some(&self.url) {
            return Ok(None);
        }
        let began = Instant::now();
        let user = self.user(token).await;
        instrumentation::judged(&self.url, user.is_ok(), began.elapsed());
        user.map(Some)
    }

    async fn user(&self, token: &str) -> Result<UserInfo, String> {
        self.provider.ready().await?;
        let verified = self.provider.verify(token, &self.terms).await;
        let mut claims = verified.map_err(|why| format!("oidc: verify token: {why}"))?;
        if let Some(groups) = &self.groups {
            let expanded = groups.expand(&mut claims, &self.terms).await;
            expanded.map_err(|why| format!("oidc: could not expand distributed claims: {why}"))?;
        }
        self.rules.user(&claims)
    }
}
