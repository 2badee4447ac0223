//! Service account tokens, renewed before they expire.

use crate::api::Objects;
use crate::error::Result;
use crate::model::view::{self, spec};
use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequestSpec};
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::collections::HashMap;

/// The audience and `expirationSeconds`.
type Key = (String, i64);

/// The tokens of one volume, cached between refreshes.
#[derive(Debug, Default)]
pub(super) struct Tokens {
    cache: HashMap<Key, CachedToken>,
}

#[derive(Clone)]
struct CachedToken {
    token: String,
    requested_at: Timestamp,
    expires_at: Timestamp,
}

impl std::fmt::Debug for CachedToken {
    /// Shows the validity period and omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CachedToken")
            .field("requested_at", &self.requested_at)
            .field("expires_at", &self.expires_at)
            .finish()
    }
}

impl CachedToken {
    /// A token is renewed after 80% of its lifetime, or after 24 hours. One that was requested before the clock was set
    /// back is not valid yet, and is renewed too.
    fn needs_renewal(&self, now: Timestamp) -> bool {
        let lifetime = self.expires_at.duration_since(self.requested_at);
        let age = now.duration_since(self.requested_at);
        age.is_negative() || age > lifetime * 4 / 5 || age > SignedDuration::from_hours(24)
    }
}

impl Tokens {
    /// Returns a token, renewing it if that is due. If renewal fails, the old token is used until it expires.
    pub(super) async fn get(
        &mut self,
        pod: &Pod,
        projection: &ServiceAccountTokenProjection,
        objects: &dyn Objects,
    ) -> Result<String> {
        let key = key(projection);
        let now = Timestamp::now();
        let cached = self.cache.get(&key).cloned();
        if let Some(cached) = cached.as_ref().filter(|cached| !cached.needs_renewal(now)) {
            return Ok(cached.token.clone());
        }
        match request_token(pod, &key, objects, now).await {
            Ok(new) => {
                let token = new.token.clone();
                self.cache.insert(key, new);
                Ok(token)
            }
            Err(error) => match cached.filter(|cached| cached.expires_at > now) {
                Some(cached) => Ok(cached.token),
                None => Err(error),
            },
        }
    }

    /// The expiry time of the token that [`Self::get`] last returned.
    pub(super) fn expiry(&self, projection: &ServiceAccountTokenProjection) -> Option<Time> {
        self.cache.get(&key(projection)).map(|cached| Time(cached.expires_at))
    }

    /// When the next token is due for renewal.
    pub(super) fn next_renewal(&self) -> Option<Timestamp> {
        self.cache
            .values()
            .map(|cached| cached.requested_at + cached.expires_at.duration_since(cached.requested_at) * 4 / 5)
            .min()
    }
}

fn key(projection: &ServiceAccountTokenProjection) -> Key {
    (projection.audience.clone().unwrap_or_default(), projection.expiration_seconds.unwrap_or(3600))
}

async fn request_token(
    pod: &Pod,
    (audience, seconds): &Key,
    objects: &dyn Objects,
    now: Timestamp,
) -> Result<CachedToken> {
    let request = TokenRequestSpec {
        audiences: Some(if audience.is_empty() { Vec::new() } else { vec![audience.clone()] }),
        expiration_seconds: Some(*seconds),
        bound_object_ref: Some(BoundObjectReference {
            api_version: Some("v1".into()),
            kind: Some("Pod".into()),
            name: Some(view::name(pod).to_owned()),
            uid: Some(view::uid(pod).to_owned()),
        }),
        ..TokenRequestSpec::default()
    };
    let account = spec(pod).service_account_name.as_deref().unwrap_or("default");
    let status = objects.token(view::namespace(pod), account, request).await?.status.unwrap_or_default();
    let expires_at = status.expiration_timestamp.map_or(now, |time| time.0);
    Ok(CachedToken { token: status.token.unwrap_or_default(), requested_at: now, expires_at })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_renewed_after_the_clock_was_set_back() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let cached = CachedToken { token: String::new(), requested_at: at(1000), expires_at: at(2000) };
        assert_eq!([0, 1000, 1800, 1801].map(|second| cached.needs_renewal(at(second))), [true, false, false, true]);
    }
}
