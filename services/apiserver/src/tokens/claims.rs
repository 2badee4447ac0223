//! The claims of a service account token.

use serde::{Deserialize, Deserializer, Serialize};

/// The claims of a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claims {
    /// The audiences.
    #[serde(default, deserialize_with = "one_or_many")]
    pub(crate) aud: Vec<String>,
    /// When it expires.
    #[serde(default)]
    pub(crate) exp: i64,
    /// When it was issued.
    #[serde(default)]
    pub(crate) iat: i64,
    /// The issuer.
    #[serde(default)]
    pub(crate) iss: String,
    /// The token ID.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) jti: String,
    /// The objects that the token is bound to.
    #[serde(rename = "kubernetes.io", default)]
    pub(crate) kubernetes: Binding,
    /// When it becomes valid.
    #[serde(default)]
    pub(crate) nbf: i64,
    /// The user name.
    #[serde(default)]
    pub(crate) sub: String,
}

/// The objects that must exist for a token to be valid.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Binding {
    /// The namespace of all objects except the node.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) namespace: String,
    /// The node it is bound to; for a pod's token, the pod's node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<Reference>,
    /// The pod it is bound to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pod: Option<Reference>,
    /// The secret it is bound to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) secret: Option<Reference>,
    /// The service account it authenticates as.
    pub(crate) serviceaccount: Reference,
    /// The time after which its use is reported, because its lifetime was extended beyond the requested one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) warnafter: Option<i64>,
}

/// An object by name and UID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Reference {
    /// Its name.
    pub(crate) name: String,
    /// Its UID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) uid: String,
}

fn one_or_many<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Audience {
        One(String),
        Many(Vec<String>),
    }
    Ok(match Audience::deserialize(deserializer)? {
        Audience::One(audience) => vec![audience],
        Audience::Many(audiences) => audiences,
    })
}
