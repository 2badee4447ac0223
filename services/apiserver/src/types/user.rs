//! A user, and the names that Kubernetes reserves.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trireme_machinery::go::quote;

/// The group whose members may do everything, regardless of RBAC.
pub(crate) const MASTERS: &str = "system:masters";
/// The group of every authenticated user.
pub(crate) const AUTHENTICATED: &str = "system:authenticated";
/// The group of the anonymous user.
pub(crate) const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The user without credentials.
pub(crate) const ANONYMOUS: &str = "system:anonymous";
/// The group of the nodes' kubelets.
pub(crate) const NODES: &str = "system:nodes";
/// The prefix of a kubelet's user name.
pub(crate) const NODE_PREFIX: &str = "system:node:";
/// The group of all service accounts.
pub(crate) const SERVICE_ACCOUNTS: &str = "system:serviceaccounts";
/// The group that may read health and metrics.
pub(crate) const MONITORING: &str = "system:monitoring";
/// The user name of the API server's bootstrap controllers.
pub(crate) const APISERVER: &str = "system:apiserver";
/// The prefix of a service account's user name.
pub(crate) const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";

/// Keys of `extra` that a credential fills in.
pub(crate) mod extra {
    /// Identifies the credential: `X509SHA256=…` or `JTI=…`.
    pub(crate) const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";
    /// The pod a service account token is bound to.
    pub(crate) const POD_NAME: &str = "authentication.kubernetes.io/pod-name";
    /// The UID of that pod.
    pub(crate) const POD_UID: &str = "authentication.kubernetes.io/pod-uid";
    /// The node of that pod, or the node the token is bound to.
    pub(crate) const NODE_NAME: &str = "authentication.kubernetes.io/node-name";
    /// The UID of that node.
    pub(crate) const NODE_UID: &str = "authentication.kubernetes.io/node-uid";
}

/// The user that makes a request. Its JSON is `authentication.k8s.io/v1` `UserInfo`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UserInfo {
    /// The name, unique among active users.
    #[serde(rename = "username", default, skip_serializing_if = "String::is_empty")]
    pub(crate) name: String,
    /// Distinguishes a user from one of the same name who was deleted.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) uid: String,
    /// The groups, in the order in which the credential names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) groups: Vec<String>,
    /// Additional attributes from the credential.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) extra: BTreeMap<String, Vec<String>>,
}

impl UserInfo {
    /// A user of this name in these groups.
    pub(crate) fn new(name: impl Into<String>, groups: &[&str]) -> Self {
        Self { name: name.into(), groups: groups.iter().map(ToString::to_string).collect(), ..Self::default() }
    }

    /// The caller without credentials.
    #[must_use]
    pub(crate) fn anonymous() -> Self {
        Self::new(ANONYMOUS, &[UNAUTHENTICATED])
    }

    /// The identity of the API server's bootstrap controllers.
    #[must_use]
    pub(crate) fn apiserver() -> Self {
        Self::new(APISERVER, &[MASTERS, AUTHENTICATED])
    }

    /// Whether the user has been identified, which is false before authentication. An identified user may have no name.
    #[must_use]
    pub(crate) fn is_identified(&self) -> bool {
        *self != Self::default()
    }

    /// Whether the user is a member of `group`.
    #[must_use]
    pub(crate) fn in_group(&self, group: &str) -> bool {
        self.groups.iter().any(|g| g == group)
    }

    /// Whether RBAC does not apply: a member of system:masters.
    #[must_use]
    pub(crate) fn is_privileged(&self) -> bool {
        self.in_group(MASTERS)
    }

    /// The node's name, if the user is a kubelet: `system:node:<name>` in `system:nodes`. The name may be empty.
    #[must_use]
    pub(crate) fn node_name(&self) -> Option<&str> {
        let name = self.name.strip_prefix(NODE_PREFIX)?;
        self.in_group(NODES).then_some(name)
    }

    /// The namespace and name, if the user is a service account.
    #[must_use]
    pub(crate) fn service_account(&self) -> Option<(&str, &str)> {
        split_service_account(&self.name)
    }

    /// The only value of an extra key.
    #[must_use]
    pub(crate) fn extra_value(&self, key: &str) -> Option<&str> {
        match self.extra.get(key)?.as_slice() {
            [value] => Some(value),
            _ => None,
        }
    }

    /// Adds a group unless the user has it.
    pub(crate) fn ensure_group(&mut self, group: &str) {
        if !self.in_group(group) {
            self.groups.push(group.to_owned());
        }
    }
}

/// The user name of a service account.
#[must_use]
pub(crate) fn service_account_name(namespace: &str, name: &str) -> String {
    [SERVICE_ACCOUNT_PREFIX, namespace, ":", name].concat()
}

/// The groups that every service account of a namespace has.
#[must_use]
pub(crate) fn service_account_groups(namespace: &str) -> Vec<String> {
    vec![SERVICE_ACCOUNTS.to_owned(), [SERVICE_ACCOUNTS, ":", namespace].concat()]
}

/// Splits a service account's user name into namespace and name; `None` if it is malformed.
#[must_use]
pub(crate) fn split_service_account(user: &str) -> Option<(&str, &str)> {
    let (namespace, name) = user.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':')?;
    let is_valid = !name.contains(':')
        && trireme_machinery::names::is_dns1123_label(namespace).is_empty()
        && trireme_machinery::names::is_dns1123_subdomain(name).is_empty();
    is_valid.then_some((namespace, name))
}

/// Go's `%q` of a list of strings: `["a" "b"]`.
#[must_use]
pub(crate) fn quoted_list(items: &[String]) -> String {
    let items: Vec<String> = items.iter().map(|item| quote(item)).collect();
    format!("[{}]", items.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_account_names_round_trip() {
        let user = service_account_name("kube-system", "coredns");
        assert_eq!(split_service_account(&user), Some(("kube-system", "coredns")));
        for bad in ["system:serviceaccount:a", "system:serviceaccount:a:b:c", "system:serviceaccount::b", "alice"] {
            assert_eq!(split_service_account(bad), None, "{bad}");
        }
    }

    #[test]
    fn node_identity_requires_name_and_group() {
        assert_eq!(UserInfo::new("system:node:n1", &[NODES]).node_name(), Some("n1"));
        assert_eq!(UserInfo::new("system:node:n1", &[]).node_name(), None);
        assert_eq!(UserInfo::new("alice", &[NODES]).node_name(), None);
    }

    #[test]
    fn quotes_as_go_does() {
        assert_eq!(quote("a\"b\\\n"), r#""a\"b\\\n""#);
        assert_eq!(quoted_list(&["a".into(), "b".into()]), r#"["a" "b"]"#);
    }
}
