//! OpenID Connect discovery, and verification against the issuer's keys.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Number, Value};
use tokio::sync::{Mutex as AsyncMutex, OnceCell};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use trireme_machinery::codec::json;
use trireme_machinery::go::quote;
use trireme_service::rate_limit::TokenBucket;

use super::https_client::{Document, HttpsClient};
use super::instrumentation::FetchMetrics;
use super::jwks::{self, Key};
use super::rules::{Claims, string_or_list};
use crate::tokens::jwt::{self, UnverifiedToken};
use crate::types::user::quoted_list;
use crate::webhooks::go_json;

/// The delay before retrying a failed discovery.
const DISCOVERY_BACKOFF: Duration = Duration::from_secs(10);
/// The rate limit of key fetches, which anyone can cause with a forged token.
const FETCHES_PER_SECOND: f64 = 0.1;
const FETCH_BURST: u32 = 3;
/// Keys count as stale this long before they expire.
const EXPIRY_MARGIN: Duration = Duration::from_secs(30);
/// The allowed clock skew for tokens that are not valid yet, in seconds.
const LEEWAY: i64 = 60;
/// The one issuer that sometimes omits its URL scheme, with and without it.
const GOOGLE: (&str, &str) = ("https://accounts.google.com", "accounts.google.com");

/// An issuer's keys, fetched on demand.
pub(super) struct Provider {
    issuer: String,
    /// The discovery URL.
    discovery_url: String,
    client: HttpsClient,
    /// The JWKS URL.
    jwks_url: OnceCell<String>,
    /// When discovery last failed.
    last_failure: Mutex<Option<Instant>>,
    keys: ArcSwap<Keys>,
    /// The fetch in progress. It outlives a cancelled request, which could otherwise use up the rate limit.
    refresh_lock: AsyncMutex<Option<Fetch>>,
    fetch_limit: TokenBucket,
    fetch_metrics: Option<FetchMetrics>,
}

type Fetch = AbortOnDropHandle<Result<Document, String>>;

#[derive(Clone, Default)]
struct Keys {
    keys: Arc<[Key]>,
    /// When the cached keys expire.
    expires_at: Option<Instant>,
    /// The error of the last refresh, if it failed.
    failure: Option<String>,
}

/// The requirements for every token of an issuer.
#[derive(Clone)]
pub(super) struct TokenRequirements {
    /// The token must have one of these audiences.
    pub(super) audiences: Vec<String>,
    pub(super) algorithms: Vec<String>,
}

impl Provider {
    /// An issuer whose discovery URL is `discovery_url`, or the well-known one if that is empty.
    pub(super) fn new(
        issuer: &str,
        discovery_url: &str,
        client: HttpsClient,
        fetch_metrics: Option<FetchMetrics>,
    ) -> Self {
        let well_known = || format!("{}/.well-known/openid-configuration", issuer.strip_suffix('/').unwrap_or(issuer));
        Self {
            issuer: issuer.to_owned(),
            discovery_url: if discovery_url.is_empty() { well_known() } else { discovery_url.to_owned() },
            client,
            jwks_url: OnceCell::new(),
            last_failure: Mutex::new(None),
            keys: ArcSwap::default(),
            refresh_lock: AsyncMutex::default(),
            fetch_limit: TokenBucket::new(FETCHES_PER_SECOND, FETCH_BURST),
            fetch_metrics,
        }
    }

    /// The JWKS URL. Discovery is not retried right after a failure.
    pub(super) async fn ensure_discovered(&self) -> Result<&str, String> {
        let backing_off = || self.last_failure.lock().is_some_and(|failed_at| failed_at.elapsed() < DISCOVERY_BACKOFF);
        let jwks_url = self.jwks_url.get_or_try_init(|| async {
            // Callers that waited for the failed attempt do not retry either.
            if backing_off() {
                return Err(());
            }
            self.discover().await.map_err(|reason| {
                *self.last_failure.lock() = Some(Instant::now());
                tracing::error!(issuer = self.issuer, %reason, "OIDC discovery failed");
            })
        });
        jwks_url.await.map(String::as_str).map_err(|()| "oidc: authenticator not initialized".to_owned())
    }

    async fn discover(&self) -> Result<String, String> {
        #[derive(Deserialize)]
        struct DiscoveryDocument {
            #[serde(default)]
            issuer: String,
            #[serde(default)]
            jwks_uri: String,
        }
        let document = self.client.get(&self.discovery_url).await?;
        let discovery: DiscoveryDocument = go_json::from_slice_ignoring_case(&document.body)
            .map_err(|error| format!("oidc: failed to decode provider discovery object: {error}"))?;
        if discovery.issuer != self.issuer {
            let (expected, found) = (quote(&self.issuer), quote(&discovery.issuer));
            let reason = "issuer did not match the issuer returned by provider";
            return Err(format!("oidc: {reason}, expected {expected} got {found}"));
        }
        if discovery.jwks_uri.is_empty() {
            return Err("provider did not return JWKS URL".to_owned());
        }
        Ok(discovery.jwks_uri)
    }

    /// Verifies a token's signature and claims, and returns the claims.
    pub(super) async fn verify(&self, token: &str, requirements: &TokenRequirements) -> Result<Claims, String> {
        let unverified = UnverifiedToken::parse(token).map_err(|reason| format!("oidc: malformed jwt: {reason}"))?;
        if !requirements.algorithms.contains(&unverified.algorithm) {
            let (supported, found) = (quoted_list(&requirements.algorithms), quote(&unverified.algorithm));
            return Err(format!("oidc: id token signed with unsupported algorithm, expected {supported} got {found}"));
        }
        self.verify_signature(&unverified).await.map_err(|reason| format!("failed to verify signature: {reason}"))?;
        let claims = parse_claims(&unverified.payload).map_err(invalid_claims)?;
        requirements.check(&self.issuer, &claims, Timestamp::now().as_second())?;
        Ok(claims)
    }

    /// Finds the key that signed the token, and refreshes the keys if none did.
    async fn verify_signature(&self, token: &UnverifiedToken) -> Result<(), String> {
        let cached = self.keys.load_full();
        // Use stale keys too, because the issuer may be unavailable.
        if cached.verifies(token) {
            return Ok(());
        }
        if cached.expires_at.is_some_and(|expires_at| Instant::now() + EXPIRY_MARGIN <= expires_at) {
            return Err(cached.rejection(token));
        }
        let mut guard = self.refresh_lock.lock().await;
        let mut keys = self.keys.load_full();
        // If the keys have changed, another task has fetched them in the meantime. Its result is used even if it
        // failed.
        if Arc::ptr_eq(&keys, &cached) && (guard.is_some() || self.fetch_limit.try_take()) {
            let fetched = self.fetch(&mut guard).await;
            keys = Arc::new(fetched.unwrap_or_else(|reason| Keys { failure: Some(reason), ..Keys::clone(&cached) }));
            self.keys.store(keys.clone());
        }
        drop(guard);
        match &keys.failure {
            _ if keys.verifies(token) => Ok(()),
            Some(reason) => Err(format!("fetching keys {reason}")),
            None => Err(keys.rejection(token)),
        }
    }

    /// Completes the fetch in progress, or else a new one.
    async fn fetch(&self, in_progress: &mut Option<Fetch>) -> Result<Keys, String> {
        let (client, jwks_url) = (self.client.clone(), self.ensure_discovered().await?.to_owned());
        let start = || AbortOnDropHandle::new(tokio::spawn(async move { client.get(&jwks_url).await }));
        let response = in_progress.get_or_insert_with(start).await.unwrap_or_else(|error| Err(error.to_string()));
        *in_progress = None;
        let fetched = response.and_then(|document| Ok((jwks::parse(&document.body)?, document)));
        if let Some(fetch_metrics) = &self.fetch_metrics {
            fetch_metrics.record(fetched.as_ref().ok().map(|(_, document)| &*document.body));
        }
        let (keys, document) = fetched?;
        Ok(Keys { keys: keys.into(), expires_at: Instant::now().checked_add(document.ttl), failure: None })
    }
}

impl Keys {
    fn verifies(&self, token: &UnverifiedToken) -> bool {
        self.keys.iter().any(|key| key.verifies(token))
    }

    /// The error for a token that none of the keys verifies.
    fn rejection(&self, token: &UnverifiedToken) -> String {
        let message = "failed to verify id token signature";
        match self.keys.iter().find_map(|key| key.weakness(token)) {
            Some(weakness) => format!("{message}: {weakness}"),
            None => message.to_owned(),
        }
    }
}

impl TokenRequirements {
    fn check(&self, issuer: &str, claims: &Claims, now: i64) -> Result<(), String> {
        let found = claims.get("iss").and_then(Value::as_str).unwrap_or_default();
        if found != issuer && (issuer, found) != GOOGLE {
            let (expected, found) = (quote(issuer), quote(found));
            return Err(format!("oidc: id token issued by a different provider, expected {expected} got {found}"));
        }
        let audiences = claims.get("aud").map(string_or_list).transpose();
        let audiences = audiences.map_err(invalid_claims)?.unwrap_or_default();
        if !audiences.iter().any(|audience| self.audiences.contains(audience)) {
            let expected = match self.audiences.as_slice() {
                [audience] => quote(audience),
                all => {
                    let mut sorted = all.to_vec();
                    sorted.sort();
                    format!("in {}", quoted_list(&sorted))
                }
            };
            return Err(format!("oidc: expected audience {expected} got {}", quoted_list(&audiences)));
        }
        let expiry = seconds(claims, "exp")?.unwrap_or_default();
        if expiry <= now {
            return Err(format!("oidc: token is expired (Token Expiry: {})", format_time(expiry)));
        }
        match seconds(claims, "nbf")? {
            Some(not_before) if now + LEEWAY < not_before => {
                let (now, not_before) = (format_time(now), format_time(not_before));
                Err(format!("oidc: current time {now} before the nbf (not before) time: {not_before}"))
            }
            _ => Ok(()),
        }
    }
}

/// Parses claims as Go does, which accepts names that are not valid Unicode.
fn parse_claims(payload: &[u8]) -> Result<Claims, String> {
    let parsed = json::parse(payload).map_err(|error| error.to_string())?;
    if parsed.too_deep {
        return Err("exceeded max depth".to_owned());
    }
    go_json::from_value(parsed.value)
}

fn invalid_claims(reason: String) -> String {
    format!("oidc: failed to unmarshal claims: {reason}")
}

/// Reads a time. Some issuers write it with a fraction, or as a string.
fn seconds(claims: &Claims, name: &str) -> Result<Option<i64>, String> {
    let seconds = match claims.get(name) {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::String(text)) => text.parse::<Number>().ok().and_then(|number| number.as_f64()),
        Some(other) => other.as_f64(),
    };
    let seconds = seconds.ok_or_else(|| invalid_claims(format!("{name} is not a number")))?;
    Ok(Some(seconds as i64))
}

/// A time as Go prints it.
fn format_time(seconds: i64) -> String {
    let at = Timestamp::from_second(seconds).unwrap_or_default();
    at.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string()
}

/// The token's issuer claim, unverified.
pub(super) fn issuer_of(token: &str) -> Option<String> {
    let payload = jwt::unverified_payload(token)?;
    let payload = String::from_utf8_lossy(&payload);

    // Anyone can send a token, so its other claims are not parsed yet.
    let claims: HashMap<String, &RawValue> = serde_json::from_str(&payload).ok()?;
    let issuer: String = serde_json::from_str(claims.get("iss")?.get()).ok()?;
    Some(if issuer == GOOGLE.1 { GOOGLE.0.to_owned() } else { issuer })
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use serde_json::json;

    use super::*;

    /// As in kube-apiserver 1.34. Both readers of the payload must find the same issuer.
    #[test]
    fn claims_may_be_repeated_or_invalid_unicode() {
        let payload = b"{\"iss\": \"a\", \"name\": \"\xe9\\ud83d\", \"iss\": \"b\"}";
        assert_eq!(issuer_of(&format!("e30.{}.", URL_SAFE_NO_PAD.encode(payload))).as_deref(), Some("b"));
        assert_eq!(json!(parse_claims(payload).unwrap()), json!({"iss": "b", "name": "\u{fffd}\u{fffd}"}));
    }
}
