//! Service account tokens: signed, verified, issued, and their keys published.
//!
//! A token is a JWT (ES256; RS256 keys of other clusters are taken too) bound to a service account and mostly to a Pod,
//! Secret or Node: it is worth nothing once that object is gone. Nothing is kept: a token is judged by its signature,
//! its times and the objects in the watch cache.
//!
//! | module | concern |
//! |---|---|
//! | [`flags`] | what the flags say of them |
//! | [`keys`] | PEM keys, key ids, signing and verifying |
//! | [`jwt`] | the three parts of a token |
//! | [`claims`] | what is in it |
//! | [`verify`] | whose it is, and whether it still counts |
//! | [`issue`] | `POST …/serviceaccounts/<name>/token` |
//! | [`publish`] | OpenID discovery and the JSON Web Key Set |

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
