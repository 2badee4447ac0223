//! Bootstrap tokens: Secrets with which a joining machine requests its first certificate.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};
use trireme_kinds::{Kind, Registry};
use trireme_machinery::{meta, time};

use crate::types::{Reader, UserInfo};

const NAMESPACE: &str = "kube-system";
const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
/// The prefixes of the Secret and user names, and the group of all bootstrap tokens.
const SECRET_PREFIX: &str = "bootstrap-token-";
const USER_PREFIX: &str = "system:bootstrap:";
const GROUP: &str = "system:bootstrappers";
/// The lengths of a token's ID and secret.
const LENGTHS: [usize; 2] = [6, 16];
/// The maximum length of an extra group's name after the common prefix.
const MAX_GROUP_LENGTH: usize = 256;

/// The bootstrap token authenticator.
pub(crate) struct BootstrapTokens {
    reader: Arc<dyn Reader>,
    secrets: Arc<Kind>,
}

// === impl BootstrapTokens ===

impl BootstrapTokens {
    /// Reads the Secrets from a cache.
    pub(crate) fn new(reader: Arc<dyn Reader>, registry: &Registry) -> Option<Self> {
        Some(Self { reader, secrets: registry.by_resource("", "v1", "secrets")? })
    }

    /// The user of a currently valid token.
    #[must_use]
    pub(crate) fn user(&self, token: &str) -> Option<UserInfo> {
        let (id, secret) =
            token.split_once('.').filter(|(id, secret)| is_valid_part(id, 0) && is_valid_part(secret, 1))?;
        let stored = self.reader.get(&self.secrets, NAMESPACE, &format!("{SECRET_PREFIX}{id}"))?.value();
        let data = |key: &str| {
            let value = STANDARD.decode(stored["data"][key].as_str().unwrap_or_default()).unwrap_or_default();
            String::from_utf8(value).unwrap_or_default()
        };
        // Compare digests, so that timing reveals nothing about the secret.
        let matches = Sha256::digest(data("token-secret")) == Sha256::digest(secret) && data("token-id") == id;
        let is_usable = stored["type"] == SECRET_TYPE && !meta::is_deleting(&stored);
        if !matches
            || !is_usable
            || data("usage-bootstrap-authentication") != "true"
            || has_expired(&data("expiration"))
        {
            return None;
        }
        let extra = data("auth-extra-groups");
        let mut groups: Vec<&str> = extra.split(',').filter(|_| !extra.is_empty()).collect();
        if !groups.iter().all(|group| is_valid_group(group)) {
            return None;
        }
        groups.push(GROUP);
        groups.sort_unstable();
        groups.dedup();
        Some(UserInfo::new(format!("{USER_PREFIX}{id}"), &groups))
    }
}

fn is_valid_part(text: &str, index: usize) -> bool {
    text.len() == LENGTHS[index] && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
}

/// An unparsable time counts as expired.
fn has_expired(expiration: &str) -> bool {
    !expiration.is_empty() && !time::parse(expiration).is_ok_and(|at| at > Timestamp::now())
}

/// Whether the name is valid for a token's extra group.
fn is_valid_group(name: &str) -> bool {
    let Some(rest) = name.strip_prefix(GROUP).and_then(|rest| rest.strip_prefix(':')) else { return false };
    let is_alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    rest.len() <= MAX_GROUP_LENGTH
        && rest.bytes().next_back().is_some_and(is_alphanumeric)
        && rest.bytes().all(|byte| is_alphanumeric(byte) || matches!(byte, b':' | b'-'))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::auth::testing::Objects;

    fn user(change: &Value, token: &str) -> Option<UserInfo> {
        let mut data = json!({
            "token-id": "abcdef", "token-secret": "0123456789abcdef", "usage-bootstrap-authentication": "true",
            "expiration": "2999-01-01T00:00:00Z", "auth-extra-groups": "system:bootstrappers:nodes",
        });
        for (key, value) in change.as_object().unwrap() {
            data[key] = value.clone();
        }
        data.as_object_mut()
            .unwrap()
            .values_mut()
            .for_each(|value| *value = json!(STANDARD.encode(value.as_str().unwrap())));
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "type": SECRET_TYPE, "data": data,
            "metadata": {"namespace": NAMESPACE, "name": "bootstrap-token-abcdef"},
        });
        BootstrapTokens::new(Objects::new([secret]), Registry::builtin()).unwrap().user(token)
    }

    #[test]
    fn token_maps_to_the_user_of_its_secret() {
        let found = user(&json!({}), "abcdef.0123456789abcdef").unwrap();
        assert_eq!(found, UserInfo::new("system:bootstrap:abcdef", &[GROUP, "system:bootstrappers:nodes"]));
        let minimal = user(&json!({"auth-extra-groups": "", "expiration": ""}), "abcdef.0123456789abcdef").unwrap();
        assert_eq!(minimal.groups, [GROUP]);
    }

    #[test]
    fn rejects_invalid_tokens() {
        for token in
            ["abcdef.0123456789abcdee", "abcdeg.0123456789abcdef", "abcdef.", "abcdef", "ABCDEF.0123456789abcdef"]
        {
            assert_eq!(user(&json!({}), token), None, "{token}");
        }
        for change in [
            json!({"usage-bootstrap-authentication": "false"}),
            json!({"expiration": "2020-01-01T00:00:00Z"}),
            json!({"expiration": "soon"}),
            json!({"auth-extra-groups": "system:masters"}),
            json!({"auth-extra-groups": "system:bootstrappers:"}),
            json!({"token-id": "bbcdef"}),
        ] {
            assert_eq!(user(&change, "abcdef.0123456789abcdef"), None, "{change}");
        }
    }
}
