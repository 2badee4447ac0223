//! The AuthorizationConfiguration of `--authorization-config`, or its equivalent from the older flags.

mod check;

use std::path::PathBuf;
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use trireme_machinery::{duration, field};

use crate::config::AuthorizationArgs;
use crate::document::parse_strict;
use crate::types::user::quoted_list;

/// Newest first.
const VERSIONS: [&str; 3] =
    ["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1", "apiserver.config.k8s.io/v1alpha1"];
/// The supported authorizer types.
const TYPES: [&str; 5] = ["AlwaysAllow", "AlwaysDeny", "Node", "RBAC", "Webhook"];
/// The only type that may appear more than once.
pub(super) const WEBHOOK: &str = "Webhook";
const SECOND: i64 = 1_000_000_000;

/// The authorizers, in the order in which they are consulted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Configuration {
    /// The authorizers.
    pub(crate) authorizers: Vec<Entry>,
}

/// One authorizer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Entry {
    /// The authorizer's type.
    #[serde(rename = "type")]
    pub(crate) kind: String,
    /// The authorizer's name.
    pub(crate) name: String,
    /// The webhook settings, if it is a webhook.
    pub(crate) webhook: Option<WebhookConfiguration>,
}

/// How a webhook is called and how its responses are cached.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct WebhookConfiguration {
    /// The cache TTL for authorized responses.
    #[serde(rename = "authorizedTTL")]
    pub(crate) authorized_ttl: Nanoseconds,
    /// Whether authorized responses are cached.
    pub(crate) cache_authorized_requests: bool,
    /// The cache TTL for other responses.
    #[serde(rename = "unauthorizedTTL")]
    pub(crate) unauthorized_ttl: Nanoseconds,
    /// Whether other responses are cached.
    pub(crate) cache_unauthorized_requests: bool,
    /// The timeout for one attempt.
    pub(crate) timeout: Nanoseconds,
    /// `v1` or `v1beta1`.
    pub(crate) subject_access_review_version: String,
    /// The review version that the conditions are written for: `v1`.
    pub(crate) match_condition_subject_access_review_version: String,
    /// The verdict when the call fails: `NoOpinion` or `Deny`.
    pub(crate) failure_policy: String,
    /// How to connect to the webhook.
    pub(crate) connection_info: ConnectionInfo,
    /// The webhook is called only if all of these are true.
    pub(crate) match_conditions: Option<Vec<MatchCondition>>,
}

/// How to connect to a webhook.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct ConnectionInfo {
    /// `KubeConfigFile`.
    #[serde(rename = "type")]
    pub(crate) kind: String,
    /// The kubeconfig.
    pub(crate) kube_config_file: Option<PathBuf>,
}

/// A condition on the authorization request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct MatchCondition {
    /// A CEL expression.
    pub(crate) expression: String,
}

/// A duration in nanoseconds, written in Go's notation in files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Nanoseconds(i64);

// === impl Configuration ===

impl Configuration {
    /// Parses a configuration file.
    pub(crate) fn read(text: &[u8]) -> Result<Self, String> {
        let mut configuration: Self = parse_strict(text, "AuthorizationConfiguration", &VERSIONS)?;
        for hook in configuration.authorizers.iter_mut().filter_map(|entry| entry.webhook.as_mut()) {
            let default = WebhookConfiguration::default();
            for (ttl, default) in [
                (&mut hook.authorized_ttl, default.authorized_ttl),
                (&mut hook.unauthorized_ttl, default.unauthorized_ttl),
            ] {
                if *ttl == Nanoseconds::default() {
                    *ttl = default;
                }
            }
        }
        let errors = check::validate(&configuration);
        if !errors.is_empty() {
            return Err(field::aggregate(&errors));
        }
        let misnamed = |entry: &&Entry| entry.kind != WEBHOOK && entry.name != entry.kind.to_lowercase();
        let misnamed: Vec<String> = configuration
            .authorizers
            .iter()
            .filter(misnamed)
            .map(|Entry { kind, name, .. }| {
                format!("expected name {} for authorizer {kind} instead of {name}", kind.to_lowercase())
            })
            .collect();
        if misnamed.is_empty() { Ok(configuration) } else { Err(field::aggregate(&misnamed)) }
    }

    /// Builds the configuration from the legacy flags. The error messages are upstream's.
    pub(crate) fn from_flags(args: &AuthorizationArgs) -> Result<Self, String> {
        let modes = &args.authorization_mode;
        if let Some(unknown) = modes.iter().find(|mode| !TYPES.contains(&mode.as_str())) {
            return Err(format!("authorization-mode {unknown:?} is not a valid mode"));
        }
        if modes.iter().enumerate().any(|(index, mode)| modes[..index].contains(mode)) {
            return Err(format!("authorization-mode {} has mode specified more than once", quoted_list(modes)));
        }
        let has_webhook = modes.iter().any(|mode| mode == WEBHOOK);
        match (&args.authorization_webhook_config_file, has_webhook) {
            (None, true) => {
                return Err("authorization-mode Webhook's authorization config file not passed".to_owned());
            }
            (Some(_), false) => {
                return Err("cannot specify --authorization-webhook-config-file without mode Webhook".to_owned());
            }
            _ => {}
        }
        let entry = |mode: &String| match mode.as_str() {
            WEBHOOK => Entry {
                kind: mode.clone(),
                name: "default".to_owned(),
                webhook: Some(WebhookConfiguration::from_flags(args)),
            },
            _ => Entry { kind: mode.clone(), name: mode.to_lowercase(), webhook: None },
        };
        Ok(Self { authorizers: modes.iter().map(entry).collect() })
    }
}

// === impl WebhookConfiguration ===

impl Default for WebhookConfiguration {
    fn default() -> Self {
        Self {
            authorized_ttl: Nanoseconds(300 * SECOND),
            cache_authorized_requests: true,
            unauthorized_ttl: Nanoseconds(30 * SECOND),
            cache_unauthorized_requests: true,
            timeout: Nanoseconds::default(),
            subject_access_review_version: String::new(),
            match_condition_subject_access_review_version: String::new(),
            failure_policy: String::new(),
            connection_info: ConnectionInfo::default(),
            match_conditions: None,
        }
    }
}

impl WebhookConfiguration {
    fn from_flags(args: &AuthorizationArgs) -> Self {
        let (authorized_ttl, unauthorized_ttl) =
            (args.authorization_webhook_cache_authorized_ttl, args.authorization_webhook_cache_unauthorized_ttl);
        Self {
            authorized_ttl: authorized_ttl.into(),
            cache_authorized_requests: !authorized_ttl.is_zero(),
            unauthorized_ttl: unauthorized_ttl.into(),
            cache_unauthorized_requests: !unauthorized_ttl.is_zero(),
            timeout: Nanoseconds(30 * SECOND),
            subject_access_review_version: args.authorization_webhook_version.clone(),
            failure_policy: "NoOpinion".to_owned(),
            connection_info: ConnectionInfo {
                kind: "KubeConfigFile".to_owned(),
                kube_config_file: args.authorization_webhook_config_file.clone(),
            },
            ..Self::default()
        }
    }

    /// The match conditions.
    #[must_use]
    pub(crate) fn conditions(&self) -> &[MatchCondition] {
        self.match_conditions.as_deref().unwrap_or_default()
    }
}

// === impl Nanoseconds ===

impl Nanoseconds {
    /// Converts to a `Duration`. Negative values become zero.
    #[must_use]
    pub(crate) fn to_duration(self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0).unwrap_or(0))
    }
}

impl From<Duration> for Nanoseconds {
    fn from(value: Duration) -> Self {
        Self(i64::try_from(value.as_nanos()).unwrap_or(i64::MAX))
    }
}

impl<'de> Deserialize<'de> for Nanoseconds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        duration::parse(&text).map(Self).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests;
