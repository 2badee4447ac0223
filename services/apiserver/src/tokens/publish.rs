//! `/.well-known/openid-configuration` and `/openid/v1/jwks`, which external systems use to verify tokens.

use serde_json::{Value, json};

use super::flags::verifying_keys;
use super::keys::VerifyingKey;
use crate::config::Config;
use crate::types::{Body, DocumentResponse, Documents, RawResponse, Request};

/// Where the keys are served.
const JWKS_PATH: &str = "/openid/v1/jwks";
/// Where the discovery document is served.
const CONFIGURATION_PATH: &str = "/.well-known/openid-configuration";
/// The media type of a key set.
const JWKS_TYPE: &str = "application/jwk-set+json";

/// The OpenID documents for external verifiers of service account tokens.
pub(crate) struct OpenId {
    configuration: Option<String>,
    keys: Option<String>,
}

impl OpenId {
    /// Builds the documents for the keys in the flags. The JWKS URI defaults to one at `address`.
    #[must_use]
    pub(crate) fn new(config: &Config, address: &str) -> Self {
        let keys = verifying_keys(config).ok().filter(|keys| !keys.is_empty());
        let configured_uri = config.service_account_jwks_uri.clone().filter(|uri| !uri.is_empty());
        let uri = configured_uri.unwrap_or_else(|| format!("https://{address}{JWKS_PATH}"));
        let issuer = config.service_account_issuer.first();
        let configuration =
            issuer.zip(keys.as_ref()).map(|(issuer, keys)| configuration(issuer, &uri, keys).to_string());
        Self { configuration, keys: keys.map(|keys| key_set(&keys).to_string()) }
    }
}

impl Documents for OpenId {
    fn handle(&self, request: &Request) -> Option<DocumentResponse> {
        let (content_type, text) = match request.info.path.as_str() {
            CONFIGURATION_PATH => ("application/json", self.configuration.as_ref()?),
            JWKS_PATH => (JWKS_TYPE, self.keys.as_ref()?),
            _ => return None,
        };
        Some(DocumentResponse::Raw(RawResponse {
            code: 200,
            content_type: content_type.to_owned(),
            headers: vec![("Cache-Control".to_owned(), "public, max-age=3600".to_owned())],
            body: Body::Full(text.clone().into()),
        }))
    }
}

/// The discovery document of an issuer.
fn configuration(issuer: &str, jwks_uri: &str, keys: &[VerifyingKey]) -> Value {
    let mut algorithms: Vec<&str> = keys.iter().map(|key| key.algorithm.name()).collect();
    algorithms.sort_unstable();
    algorithms.dedup();
    json!({
        "issuer": issuer,
        "jwks_uri": jwks_uri,
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": algorithms,
    })
}

/// The key set.
fn key_set(keys: &[VerifyingKey]) -> Value {
    json!({ "keys": keys.iter().filter_map(VerifyingKey::jwk).collect::<Vec<_>>() })
}
