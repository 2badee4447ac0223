//! The non-expiring tokens that the controllers write into `kubernetes.io/service-account-token` Secrets.

use serde::Deserialize;

use super::claims::{Binding, Claims, Reference};
use super::jwt;

const ISSUER: &str = "kubernetes/serviceaccount";

/// The claims of a legacy token.
#[derive(Deserialize)]
pub(super) struct LegacyClaims {
    iss: String,
    sub: String,
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    pub(super) namespace: String,
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    pub(super) secret: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    name: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    uid: String,
}

/// Whether the token has the legacy format. This verifies nothing.
pub(super) fn is_legacy(token: &str) -> bool {
    jwt::decode_unverified::<LegacyClaims>(token).is_some_and(|claims| claims.iss == ISSUER)
}

impl From<LegacyClaims> for Claims {
    fn from(LegacyClaims { sub, namespace, name, uid, .. }: LegacyClaims) -> Self {
        let kubernetes = Binding { namespace, serviceaccount: Reference { name, uid }, ..Binding::default() };
        Self { sub, kubernetes, ..Self::default() }
    }
}
