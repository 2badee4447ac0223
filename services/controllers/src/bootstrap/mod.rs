//! Bootstrap tokens, which new nodes use to join. Each token signs the `cluster-info` ConfigMap, so that its holder can
//! verify the CA ([`signer`]), and is deleted when it expires ([`cleaner`]).

pub(crate) mod cleaner;
pub(crate) mod signer;

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use trireme_machinery::time;

/// The namespace, type and name prefix of the token Secrets.
pub(crate) const NAMESPACE: &str = "kube-system";
pub(crate) const TYPE: &str = "bootstrap.kubernetes.io/token";
const PREFIX: &str = "bootstrap-token-";

/// The token's value for this key, or an empty string.
fn data_value<'a>(token: &'a Secret, key: &str) -> &'a str {
    let value = token.data.as_ref().and_then(|data| data.get(key));
    value.and_then(|value| std::str::from_utf8(&value.0).ok()).unwrap_or_default()
}

/// The token's remaining lifetime, or `None` if it never expires. An invalid expiry counts as expired.
fn remaining_lifetime(token: &Secret, now: Timestamp) -> Option<Duration> {
    let expiration = data_value(token, "expiration");
    let until = |expiration: Timestamp| Duration::try_from(expiration.duration_since(now)).unwrap_or_default();
    (!expiration.is_empty()).then(|| time::parse(expiration).map(until).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::ByteString;

    /// A token with this data.
    pub(super) fn token(name: &str, data: &[(&str, &str)]) -> Secret {
        let data = data.iter().map(|(key, value)| ((*key).to_owned(), ByteString(value.as_bytes().to_vec())));
        let mut token = Secret { data: Some(data.collect()), ..Secret::default() };
        token.metadata.name = Some(name.to_owned());
        token
    }

    #[test]
    fn a_token_is_valid_until_it_expires() {
        let now = "2026-01-01T00:00:00Z".parse().unwrap();
        let remaining = |expiration: &str| remaining_lifetime(&token("t", &[("expiration", expiration)]), now);
        assert_eq!(remaining(""), None);
        assert_eq!(remaining("2026-01-01T01:00:00+00:30"), Some(Duration::from_secs(1800)));
        // The last is not RFC 3339, so the API server rejects such a token too.
        for expired in ["2025-12-31T23:59:59Z", "soon", "2027-01-01 00:00:00Z"] {
            assert_eq!(remaining(expired), Some(Duration::ZERO), "{expired}");
        }
    }
}
