//! SyncedLease: proxies and DNS servers may write only the Leases that report their progress.
//!
//! The shard leases are in the same namespace, and every node holds the proxies' credentials. RBAC cannot separate the
//! two groups, because the Leases' names include node names.

use async_trait::async_trait;
use trireme_machinery::status::Status;

use super::{Attributes, Plugin};

/// Users and the name prefixes of their Leases.
const LEASE_PREFIXES: [(&str, &str); 3] = [
    ("system:kube-proxy", "trireme-proxy-"),
    ("system:serviceaccount:kube-system:kube-proxy", "trireme-proxy-"),
    ("system:kube-dns", "trireme-dns-"),
];

/// The `SyncedLease` admission plugin.
pub(crate) struct SyncedLease;

#[async_trait]
impl Plugin for SyncedLease {
    fn name(&self) -> &'static str {
        "SyncedLease"
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let user = &attributes.context.user.name;
        let Some((_, prefix)) = LEASE_PREFIXES.iter().find(|(name, _)| user == name) else { return Ok(()) };
        if !attributes.is_resource("coordination.k8s.io", "leases") || attributes.display_name().starts_with(prefix) {
            return Ok(());
        }
        Err(attributes.forbidden(format!("{user} may only write Leases whose names begin with {prefix}")))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;
    use trireme_kinds::Registry;

    use super::*;
    use crate::admission::Operation;
    use crate::types::{Context, RequestInfo, UserInfo};

    #[tokio::test]
    async fn node_agents_may_not_write_shard_leases() {
        let validate = async |user: &str, name: &str| {
            let context = Context::new(RequestInfo::default(), UserInfo::new(user, &[]));
            let attributes = Attributes {
                context: &context,
                kind: &Registry::builtin().by_resource("coordination.k8s.io", "v1", "leases").unwrap(),
                operation: Operation::Update,
                subresource: "",
                namespace: "kube-system",
                name,
                object: None,
                old: None,
                options: &Value::Null,
                dry_run: false,
                reinvocation: crate::admission::Reinvocation::default(),
                versions: crate::admission::Versions::default(),
            };
            SyncedLease.validate(&attributes).await.is_ok()
        };
        assert!(validate("system:kube-proxy", "trireme-proxy-node-1").await);
        assert!(validate("system:kube-dns", "trireme-dns-host").await);
        assert!(!validate("system:kube-proxy", "trireme-controllers-0").await);
        assert!(!validate("system:kube-proxy", "trireme-dns-host").await);
        assert!(validate("system:kube-controller-manager", "trireme-controllers-0").await);
    }
}
