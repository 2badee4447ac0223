//! Issues and verifies service account tokens, and publishes their keys.
//!
//! A token is a JWT (ES256; other clusters' RS256 keys are accepted too). It is bound to a service account and usually
//! to a Pod, Secret or Node, and becomes invalid when that object is deleted. Tokens are not stored: verification uses
//! the signature, the validity period and the watch cache.

pub(crate) mod claims;
pub(crate) mod flags;
pub(crate) mod issue;
pub(crate) mod jwt;
pub(crate) mod keys;
mod legacy;
pub(crate) mod publish;
pub(crate) mod verify;

pub(crate) use issue::Issuer;
pub(crate) use keys::{SigningKey, VerifyingKey};
pub(crate) use publish::OpenId;
pub(crate) use verify::ServiceAccountTokens;
