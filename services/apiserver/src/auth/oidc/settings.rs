//! The AuthenticationConfiguration file format.

use serde::{Deserialize, Serialize};

use crate::auth::anonymous::Anonymous;
use crate::document::parse_strict;

const KIND: &str = "AuthenticationConfiguration";
const VERSIONS: [&str; 3] =
    ["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1", "apiserver.config.k8s.io/v1alpha1"];

/// The authentication configuration.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    pub(crate) jwt: Vec<Jwt>,
    pub(crate) anonymous: Option<AnonymousAuthConfig>,
    /// The source text.
    #[serde(skip)]
    pub(crate) text: Vec<u8>,
}

/// An issuer with its claim rules.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct Jwt {
    pub(crate) issuer: Issuer,
    pub(crate) claim_validation_rules: Vec<ClaimRule>,
    pub(crate) claim_mappings: Mappings,
    pub(crate) user_validation_rules: Vec<UserRule>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct Issuer {
    pub(crate) url: String,
    #[serde(rename = "discoveryURL")]
    pub(crate) discovery_url: String,
    pub(crate) certificate_authority: String,
    pub(crate) audiences: Vec<String>,
    pub(crate) audience_match_policy: String,
    pub(crate) egress_selector_type: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct ClaimRule {
    pub(crate) claim: String,
    pub(crate) required_value: String,
    pub(crate) expression: String,
    pub(crate) message: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct UserRule {
    pub(crate) expression: String,
    pub(crate) message: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Mappings {
    pub(crate) username: Mapping,
    pub(crate) groups: Mapping,
    pub(crate) uid: ClaimOrExpression,
    pub(crate) extra: Vec<ExtraMapping>,
}

/// A claim with a prefix, or an expression.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Mapping {
    pub(crate) claim: String,
    pub(crate) prefix: Option<String>,
    pub(crate) expression: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ClaimOrExpression {
    pub(crate) claim: String,
    pub(crate) expression: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct ExtraMapping {
    pub(crate) key: String,
    pub(crate) value_expression: String,
}

/// The anonymous access settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AnonymousAuthConfig {
    pub(crate) enabled: bool,
    pub(crate) conditions: Vec<Condition>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Condition {
    pub(crate) path: String,
}

impl Settings {
    /// Parses the file's contents.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, String> {
        if text.is_empty() {
            return Err("empty config data".to_owned());
        }
        let settings: Self = parse_strict(text, KIND, &VERSIONS)?;
        Ok(Self { text: text.to_vec(), ..settings })
    }
}

impl From<&AnonymousAuthConfig> for Anonymous {
    fn from(settings: &AnonymousAuthConfig) -> Self {
        match settings {
            AnonymousAuthConfig { enabled: false, .. } => Self::Disabled,
            AnonymousAuthConfig { conditions, .. } if conditions.is_empty() => Self::AllPaths,
            AnonymousAuthConfig { conditions, .. } => {
                Self::Paths(conditions.iter().map(|condition| condition.path.clone()).collect())
            }
        }
    }
}
