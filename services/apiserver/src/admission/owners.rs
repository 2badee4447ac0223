//! OwnerReferencesPermissionEnforcement: changing an object's owners requires permission to delete it, and
//! `blockOwnerDeletion` requires permission to update the owner's finalizers.

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::Registry;
use trireme_machinery::go::quote;
use trireme_machinery::gvk::split_api_version;
use trireme_machinery::meta::{self, OwnerReference};
use trireme_machinery::status::Status;
use trireme_machinery::tree;

use super::{Attributes, Operation, Plugin};
use crate::auth::{self, Authorizer};

/// The kinds that are served now.
pub(crate) type Kinds = Arc<dyn Fn() -> Arc<Registry> + Send + Sync>;

/// The `OwnerReferencesPermissionEnforcement` admission plugin.
pub(crate) struct OwnerReferencesPermissionEnforcement {
    authorizer: Authorizer,
    kinds: Kinds,
}

impl OwnerReferencesPermissionEnforcement {
    /// Checks permissions with `authorizer` and resolves owner kinds with `kinds`.
    #[must_use]
    pub(crate) fn new(authorizer: Authorizer, kinds: Kinds) -> Self {
        Self { authorizer, kinds }
    }

    /// The reason for the denial, if the caller is not authorized.
    async fn denial_reason(&self, attributes: &Attributes<'_>, access: &auth::Attributes<'_>) -> Option<String> {
        let decision = self.authorizer.authorize(attributes.context, access).await;
        // Upstream prints the error after the reason, even if it is nil.
        let error = decision.error.as_deref().unwrap_or("<nil>");
        (!decision.allowed()).then(|| format!("{}, {error}", decision.reason))
    }

    async fn check_owner(&self, attributes: &Attributes<'_>, owner: &OwnerReference<'_>) -> Result<(), String> {
        let (group, version) = split_api_version(owner.api_version);
        let Some(kind) = (self.kinds)().by_kind(group, version, owner.kind) else {
            let (kind, version) = (owner.kind, owner.api_version);
            return Err(format!(
                "cannot set blockOwnerDeletion in this case because cannot find RESTMapping for APIVersion {version} Kind \
                 {kind}: no matches for kind {} in version {}",
                quote(kind),
                quote(version)
            ));
        };
        let namespace = if kind.namespaced { attributes.namespace } else { "" };
        let access = finalizers_access(&kind.group, &kind.version, &kind.plural).for_object(namespace, owner.name);
        match self.denial_reason(attributes, &access).await {
            Some(reason) => Err(format!(
                "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on: {reason}"
            )),
            None => Ok(()),
        }
    }
}

fn finalizers_access<'a>(group: &'a str, version: &'a str, resource: &'a str) -> auth::Attributes<'a> {
    let access = auth::Attributes::resource("update", group, resource);
    auth::Attributes { version, subresource: "finalizers", ..access }
}

fn owners(object: &Value) -> &[Value] {
    tree::list(object, &["metadata", "ownerReferences"])
}

/// The owners whose deletion the object newly blocks.
fn newly_blocked_owners<'a>(new: &'a Value, old: &'a Value) -> impl Iterator<Item = OwnerReference<'a>> {
    let before: HashMap<&str, bool> =
        meta::owner_references(old).map(|owner| (owner.uid, owner.block_owner_deletion)).collect();
    meta::owner_references(new).filter(move |owner| owner.block_owner_deletion && before.get(owner.uid) != Some(&true))
}

#[async_trait]
impl Plugin for OwnerReferencesPermissionEnforcement {
    fn name(&self) -> &'static str {
        "OwnerReferencesPermissionEnforcement"
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let (new, old) = (attributes.object(), attributes.old.unwrap_or(&Value::Null));
        let is_write = matches!(attributes.operation, Operation::Create | Operation::Update);
        // A Pod status update cannot change its owners.
        if !is_write || attributes.is_subresource("", "pods", "status") || owners(new) == owners(old) {
            return Ok(());
        }
        if attributes.operation == Operation::Update {
            let kind = attributes.kind;
            let access = auth::Attributes {
                version: &kind.version,
                subresource: attributes.subresource,
                ..auth::Attributes::resource("delete", &kind.group, &kind.plural)
            };
            let access = access.for_object(attributes.namespace, attributes.name);
            if let Some(reason) = self.denial_reason(attributes, &access).await {
                let reason = format!("cannot set an ownerRef on a resource you can't delete: {reason}");
                return Err(attributes.forbidden(reason));
            }
        }
        let blocked: Vec<OwnerReference<'_>> = newly_blocked_owners(new, old).collect();
        // Most controllers that create owned objects have this permission for all owners.
        let any_owner = finalizers_access("*", "*", "*").for_object("", "*");
        if blocked.is_empty() || self.denial_reason(attributes, &any_owner).await.is_none() {
            return Ok(());
        }
        for owner in &blocked {
            self.check_owner(attributes, owner).await.map_err(|reason| attributes.forbidden(reason))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admission::testing::{self, FakeStore, Write};
    use crate::types::UserInfo;

    /// A plugin for which alice has these rules in the namespace `new`.
    fn plugin(rules: &Value) -> OwnerReferencesPermissionEnforcement {
        let group = "rbac.authorization.k8s.io";
        let version = format!("{group}/v1");
        let metadata = json!({"name": "r", "namespace": "new"});
        let subject = json!({"apiGroup": group, "kind": "User", "name": "alice"});
        let role = json!({"apiVersion": version, "kind": "Role", "metadata": metadata, "rules": rules});
        let binding = json!({
            "apiVersion": version,
            "kind": "RoleBinding",
            "metadata": metadata,
            "roleRef": {"apiGroup": group, "kind": "Role", "name": "r"},
            "subjects": [subject],
        });
        let authorizer = testing::authorizer(&FakeStore::cached(vec![role, binding]));
        OwnerReferencesPermissionEnforcement::new(authorizer, Arc::new(|| Arc::new(Registry::builtin().clone())))
    }

    fn pod(owners: Value) -> Value {
        json!({"metadata": {"name": "p", "ownerReferences": owners}})
    }

    fn owner(kind: &str, blocks: bool) -> Value {
        json!({"apiVersion": "apps/v1", "kind": kind, "name": "o", "uid": "u", "blockOwnerDeletion": blocks})
    }

    async fn validate(rules: Value, write: Write) -> Result<(), String> {
        let result = write.with_user(UserInfo::new("alice", &[])).validate(&plugin(&rules)).await;
        result.map_err(|status| status.message)
    }

    #[tokio::test]
    async fn changing_owners_requires_delete_permission() {
        let change = |from: Value, to: Value| Write::update("", "pods", pod(from), pod(to));
        let first = || json!([owner("ReplicaSet", false)]);
        assert_eq!(
            validate(json!([]), Write::create("", "pods", pod(first()))).await,
            Ok(()),
            "any user may set owners on create"
        );
        assert_eq!(validate(json!([]), change(first(), first())).await, Ok(()));
        let rejected = validate(json!([]), change(json!([]), first())).await.unwrap_err();
        let reason = "pods \"p\" is forbidden: cannot set an ownerRef on a resource you can't delete: , <nil>";
        assert_eq!(rejected, reason);
        let deleter = json!([{"apiGroups": [""], "resources": ["pods"], "verbs": ["delete"]}]);
        assert_eq!(validate(deleter, change(json!([]), first())).await, Ok(()));
    }

    #[tokio::test]
    async fn block_owner_deletion_requires_finalizer_permission() {
        let create = |kind: &str| Write::create("", "pods", pod(json!([owner(kind, true)])));
        let rejected = validate(json!([]), create("ReplicaSet")).await.unwrap_err();
        let reason = "pods \"p\" is forbidden: cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't \
                   set finalizers on: , <nil>";
        assert_eq!(rejected, reason);
        let rejected = validate(json!([]), create("Thing")).await.unwrap_err();
        assert!(rejected.ends_with("Kind Thing: no matches for kind \"Thing\" in version \"apps/v1\""), "{rejected}");
        let rule = json!([{"apiGroups": ["apps"], "resources": ["replicasets/finalizers"], "verbs": ["update"]}]);
        assert_eq!(validate(rule, create("ReplicaSet")).await, Ok(()));
        let deleter = json!([{"apiGroups": [""], "resources": ["pods"], "verbs": ["delete"]}]);
        let blocks = |blocks: bool| pod(json!([owner("ReplicaSet", blocks)]));
        assert!(validate(deleter.clone(), Write::update("", "pods", blocks(false), blocks(true))).await.is_err());
        assert_eq!(validate(deleter, Write::update("", "pods", blocks(true), blocks(false))).await, Ok(()));
    }
}
