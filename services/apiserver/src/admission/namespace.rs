//! NamespaceLifecycle rejects creates in missing or terminating namespaces, and protects the system namespaces from
//! deletion. NamespaceExists rejects all writes to a missing namespace, and NamespaceAutoProvision creates it.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::json;
use trireme_kinds::Kind;
use trireme_machinery::status::{Status, cause};

use super::{Attributes, Operation, Plugin};
use crate::types::{Context, Objects, Stored};

/// Namespaces that cannot be deleted.
pub(crate) const IMMORTAL_NAMESPACES: [&str; 3] = ["default", "kube-system", "kube-public"];

/// Looks up namespaces, including those that the cache has not seen yet.
#[derive(Clone)]
pub(crate) struct Namespaces {
    objects: Arc<dyn Objects>,
    kind: Arc<Kind>,
}

impl Namespaces {
    /// `kind` must be the Namespace kind.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, kind: Arc<Kind>) -> Self {
        Self { objects, kind }
    }

    /// Looks up a namespace.
    pub(super) async fn get(&self, name: &str) -> Result<Arc<Stored>, Status> {
        self.objects.find(&self.kind, "", name).await
    }
}

/// The `NamespaceLifecycle` admission plugin.
pub(crate) struct NamespaceLifecycle {
    namespaces: Namespaces,
}

impl NamespaceLifecycle {
    /// Creates the plugin, which looks up namespaces in `namespaces`.
    #[must_use]
    pub(crate) fn new(namespaces: Namespaces) -> Self {
        Self { namespaces }
    }
}

#[async_trait]
impl Plugin for NamespaceLifecycle {
    fn name(&self) -> &'static str {
        "NamespaceLifecycle"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if attributes.is_namespaces() {
            if attributes.operation == Operation::Delete && IMMORTAL_NAMESPACES.contains(&attributes.name) {
                let resource = attributes.kind.group_resource();
                return Err(Status::forbidden(&resource, attributes.name, "this namespace may not be deleted"));
            }
            return Ok(());
        }
        let is_review = attributes.is_resource("authorization.k8s.io", "localsubjectaccessreviews");
        if attributes.namespace.is_empty() || attributes.operation != Operation::Create || is_review {
            return Ok(());
        }
        let namespace = self.namespaces.get(attributes.namespace).await?;
        if namespace.field("status.phase") != "Terminating" {
            return Ok(());
        }
        let name = attributes.namespace;
        let reason = format!("unable to create new content in namespace {name} because it is being terminated");
        let message = format!("namespace {name} is being terminated");
        Err(attributes.forbidden(reason).with_cause(cause::NAMESPACE_TERMINATING, message, "metadata.namespace"))
    }
}

/// Rejects every write to a namespace that does not exist.
pub(crate) struct NamespaceExists {
    namespaces: Namespaces,
}

impl NamespaceExists {
    /// Creates the plugin, which looks up namespaces in `namespaces`.
    #[must_use]
    pub(crate) fn new(namespaces: Namespaces) -> Self {
        Self { namespaces }
    }
}

#[async_trait]
impl Plugin for NamespaceExists {
    fn name(&self) -> &'static str {
        "NamespaceExists"
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if attributes.namespace.is_empty() || attributes.is_namespaces() {
            return Ok(());
        }
        match self.namespaces.get(attributes.namespace).await {
            Ok(_) => Ok(()),
            Err(status) if status.is_not_found() => Err(status),
            Err(status) => Err(Status::internal(status.message)),
        }
    }
}

/// Creates the namespace of a new object if it does not exist.
pub(crate) struct NamespaceAutoProvision {
    namespaces: Namespaces,
}

impl NamespaceAutoProvision {
    /// Creates the plugin, which adds missing namespaces to `namespaces`.
    #[must_use]
    pub(crate) fn new(namespaces: Namespaces) -> Self {
        Self { namespaces }
    }
}

#[async_trait]
impl Plugin for NamespaceAutoProvision {
    fn name(&self) -> &'static str {
        "NamespaceAutoProvision"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        let name = attributes.namespace;
        let is_create = attributes.operation == Operation::Create && !attributes.dry_run;
        if !is_create || name.is_empty() || attributes.is_namespaces() {
            return Ok(());
        }
        let Namespaces { objects, kind } = &self.namespaces;
        if objects.reader().get(kind, "", name).is_some() {
            return Ok(());
        }
        let context = Context::internal("namespace-auto-provision");
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        match objects.create(&context, kind, "", namespace).await {
            Err(status) if status.is_forbidden() => Err(status),
            Err(status) if !status.is_already_exists() => Err(attributes.forbidden(status.message)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::Registry;

    use super::*;
    use crate::admission::testing::{FakeStore, Write};

    fn namespaces(store: &Arc<FakeStore>) -> Namespaces {
        Namespaces::new(store.clone(), Registry::builtin().by_resource("", "v1", "namespaces").unwrap())
    }

    fn existing() -> Vec<serde_json::Value> {
        vec![json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "new"}})]
    }

    fn config_map() -> Write {
        Write::create("", "configmaps", json!({"metadata": {"name": "m"}}))
    }

    #[tokio::test]
    async fn writes_require_an_existing_namespace() {
        let exists = |store: &Arc<FakeStore>| NamespaceExists::new(namespaces(store));
        config_map().validate(&exists(&FakeStore::uncached(existing()))).await.unwrap();
        let missing = config_map().validate(&exists(&FakeStore::cached(Vec::new()))).await.unwrap_err();
        assert_eq!((missing.code, missing.message.as_str()), (404, "namespaces \"new\" not found"));
        let namespace = Write::create("", "namespaces", json!({"metadata": {"name": "new"}}));
        namespace.validate(&exists(&FakeStore::cached(Vec::new()))).await.unwrap();
    }

    #[tokio::test]
    async fn creates_a_missing_namespace() {
        let store = FakeStore::cached(Vec::new());
        let plugin = NamespaceAutoProvision::new(namespaces(&store));
        config_map().dry_run().mutate(&plugin).await.unwrap();
        assert!(store.created().is_empty(), "a dry run creates nothing");
        config_map().mutate(&plugin).await.unwrap();
        assert_eq!(store.created(), existing());
        let store = FakeStore::cached(existing());
        config_map().mutate(&NamespaceAutoProvision::new(namespaces(&store))).await.unwrap();
        assert!(store.created().is_empty());
    }

    /// Upstream's `accessReviewResources` matches on the group too.
    #[tokio::test]
    async fn only_builtin_access_review_skips_namespace_check() {
        let plugin = NamespaceLifecycle::new(namespaces(&FakeStore::cached(Vec::new())));
        let review =
            Registry::builtin().by_resource("authorization.k8s.io", "v1", "localsubjectaccessreviews").unwrap();
        let mut other_group = Kind::clone(&review);
        other_group.group = "example.com".to_owned();
        Write::new(review, json!({})).mutate(&plugin).await.unwrap();
        assert_eq!(Write::new(Arc::new(other_group), json!({})).mutate(&plugin).await.unwrap_err().code, 404);
    }
}
