//! Resolves distributed group claims (OpenID Connect Core 1.0, section 5.6.2).

use std::collections::HashMap;
use std::sync::Arc;

use serde::Deserialize;
use trireme_machinery::go::quote;

use super::https_client::HttpsClient;
use super::provider::{Provider, TokenRequirements, issuer_of};
use super::rules::Claims;
use crate::webhooks::go_json;
use trireme_service::cache::{LookupCache, digest};

/// The maximum number of claim sources whose keys are cached.
const MAX_ISSUERS: usize = 1024;

/// Resolves a distributed claim.
pub(super) struct ClaimResolver {
    claim: String,
    client: HttpsClient,
    /// The issuers of the claim sources.
    issuers: LookupCache<Arc<Provider>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Endpoint {
    endpoint: String,
    access_token: String,
}

impl ClaimResolver {
    pub(super) fn new(claim: &str, client: HttpsClient) -> Self {
        Self { claim: claim.to_owned(), client, issuers: LookupCache::new(MAX_ISSUERS) }
    }

    /// Adds the claim if the token delegates it to another source.
    pub(super) async fn expand(&self, claims: &mut Claims, requirements: &TokenRequirements) -> Result<(), String> {
        let Some(endpoint) = self.endpoint(claims)? else { return Ok(()) };
        let resolved = self.resolve(&endpoint, requirements).await?;
        claims.extend(resolved.into_iter().filter(|(name, _)| *name == self.claim));
        Ok(())
    }

    /// The claim's endpoint, if the token does not contain the claim.
    fn endpoint(&self, claims: &Claims) -> Result<Option<Endpoint>, String> {
        let names = claims.get("_claim_names").filter(|_| !claims.contains_key(&self.claim));
        let Some(names) = names else { return Ok(None) };
        let names: HashMap<String, String> = go_json::from_value(names.clone())
            .map_err(|error| format!("oidc: error parsing distributed claim names: {error}"))?;
        let sources = claims.get("_claim_sources").ok_or("oidc: no claim sources")?;
        let mut sources: HashMap<String, Endpoint> = go_json::from_value(sources.clone())
            .map_err(|error| format!("oidc: could not parse claim sources: {error}"))?;
        let Some(source) = names.get(&self.claim) else { return Ok(None) };
        let endpoint = sources.remove(source);
        let endpoint = endpoint
            .ok_or_else(|| format!("id token _claim_names contained a source {source} missing in _claims_sources"))?;
        Ok(Some(endpoint).filter(|endpoint| !endpoint.endpoint.is_empty()))
    }

    /// Fetches and verifies the endpoint's token, which contains the claim.
    async fn resolve(&self, endpoint: &Endpoint, requirements: &TokenRequirements) -> Result<Claims, String> {
        let (url, claim) = (&endpoint.endpoint, &self.claim);
        let document = self.client.get_claims(url, &endpoint.access_token).await;
        let document =
            document.map_err(|reason| format!("while getting distributed claim {}: {reason}", quote(claim)))?;
        let token = String::from_utf8_lossy(&document.body);
        let issuer = issuer_of(&token)
            .ok_or_else(|| format!("getting untrusted issuer from endpoint {url} failed for claim {}", quote(claim)))?;
        let provider = self.provider(&issuer);
        provider.ensure_discovered().await.map_err(|_| {
            let reason = format!("verifier not initialized for issuer: {}", quote(&issuer));
            format!("verifying untrusted issuer {issuer} failed: {reason}")
        })?;
        let claims = provider.verify(&token, requirements).await;
        let claims = claims.map_err(|reason| format!("verify distributed claim token: {reason}"))?;
        if !claims.contains_key(claim) {
            let url = quote(url);
            return Err(format!("jwt returned by distributed claim endpoint {url} did not contain claim: {claim}"));
        }
        Ok(claims)
    }

    fn provider(&self, issuer: &str) -> Arc<Provider> {
        let new = || Arc::new(Provider::new(issuer, "", self.client.clone(), None));
        self.issuers.get_or_insert_with(digest(issuer), new)
    }
}
