//! DefaultStorageClass, PersistentVolumeClaimResize and StorageObjectInUseProtection.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::{Value, json};
use trireme_kinds::Kind;
use trireme_machinery::quantity::Quantity;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, resources};

use super::{Attributes, Operation, Plugin, default_class};
use crate::pod::text;
use crate::types::{Objects, Stored};

const DEFAULT_CLASS_ANNOTATION: &str = "storageclass.kubernetes.io/is-default-class";
const BETA_DEFAULT_CLASS_ANNOTATION: &str = "storageclass.beta.kubernetes.io/is-default-class";
const BETA_CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

/// Sets the default class on a claim that has none.
pub(crate) struct DefaultStorageClass {
    objects: Arc<dyn Objects>,
    classes: Arc<Kind>,
}

impl DefaultStorageClass {
    /// Reads `classes` from the cache.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, classes: Arc<Kind>) -> Self {
        Self { objects, classes }
    }
}

#[async_trait]
impl Plugin for DefaultStorageClass {
    fn name(&self) -> &'static str {
        "DefaultStorageClass"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if !attributes.is_resource("", "persistentvolumeclaims") || attributes.operation != Operation::Create {
            return Ok(());
        }
        let claim = attributes.object();
        if meta::annotation(claim, BETA_CLASS_ANNOTATION).is_some() || !claim["spec"]["storageClassName"].is_null() {
            return Ok(());
        }
        let classes = self.objects.reader().list(&self.classes, None);
        let class = default_storage_class(&classes);
        if let (Some(class), Some(claim)) = (class, attributes.object.as_deref_mut()) {
            claim["spec"]["storageClassName"] = json!(class);
        }
        Ok(())
    }
}

/// The name of the class that a claim without one gets.
pub(crate) fn default_storage_class(classes: &[Arc<Stored>]) -> Option<String> {
    default_class::select(classes, &[DEFAULT_CLASS_ANNOTATION, BETA_DEFAULT_CLASS_ANNOTATION])
}

/// Adds the finalizer that a controller removes once the object is no longer in use.
pub(crate) struct StorageObjectInUseProtection;

#[async_trait]
impl Plugin for StorageObjectInUseProtection {
    fn name(&self) -> &'static str {
        "StorageObjectInUseProtection"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if attributes.operation != Operation::Create || !attributes.subresource.is_empty() {
            return Ok(());
        }
        let finalizer = match (attributes.kind.group.as_str(), attributes.kind.plural.as_str()) {
            ("", "persistentvolumes") => "kubernetes.io/pv-protection",
            ("", "persistentvolumeclaims") => "kubernetes.io/pvc-protection",
            ("storage.k8s.io", "volumeattributesclasses") => "kubernetes.io/vac-protection",
            _ => return Ok(()),
        };
        if let Some(object) = attributes.object.as_deref_mut() {
            meta::add_finalizer(object, finalizer);
        }
        Ok(())
    }
}

/// Allows a claim to expand only if its class allows expansion.
pub(crate) struct PersistentVolumeClaimResize {
    objects: Arc<dyn Objects>,
    classes: Arc<Kind>,
}

impl PersistentVolumeClaimResize {
    /// Reads `classes` from the cache.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, classes: Arc<Kind>) -> Self {
        Self { objects, classes }
    }

    fn allows_expansion(&self, class: &str) -> bool {
        let class = self.objects.reader().get(&self.classes, "", class);
        class.is_some_and(|class| class.value()["allowVolumeExpansion"] == true)
    }
}

fn class(claim: &Value) -> &str {
    meta::annotation(claim, BETA_CLASS_ANNOTATION).unwrap_or_else(|| text(&claim["spec"], "storageClassName"))
}

fn size(claim: &Value) -> Quantity {
    resources::parse(&claim["spec"]["resources"]["requests"]["storage"]).unwrap_or_else(Quantity::zero)
}

#[async_trait]
impl Plugin for PersistentVolumeClaimResize {
    fn name(&self) -> &'static str {
        "PersistentVolumeClaimResize"
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if !attributes.is_resource("", "persistentvolumeclaims") || attributes.operation != Operation::Update {
            return Ok(());
        }
        let (new, old) = (attributes.object(), attributes.old.unwrap_or(&Value::Null));
        if size(new) <= size(old) {
            return Ok(());
        }
        if old["status"]["phase"] != "Bound" {
            return Err(attributes.forbidden("Only bound persistent volume claims can be expanded"));
        }
        if class(new).is_empty() || class(new) != class(old) || !self.allows_expansion(class(new)) {
            return Err(attributes.forbidden(
                "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize",
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::Registry;

    use super::*;
    use crate::admission::testing::{FakeStore, Write};

    #[tokio::test]
    async fn pvc_expands_only_if_its_class_allows() {
        let class = |name: &str, expandable: bool| json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name}, "allowVolumeExpansion": expandable});
        let classes = Registry::builtin().by_resource("storage.k8s.io", "v1", "storageclasses").unwrap();
        let plugin = PersistentVolumeClaimResize::new(
            FakeStore::cached(vec![class("grows", true), class("stays", false)]),
            classes,
        );
        let claim = |class: &str, size: &str, phase: &str| {
            let spec = json!({"storageClassName": class, "resources": {"requests": {"storage": size}}});
            json!({"metadata": {"name": "c"}, "spec": spec, "status": {"phase": phase}})
        };
        let change = async |class: &str, phase: &str, from: &str, to: &str| {
            let write = Write::update("", "persistentvolumeclaims", claim(class, from, phase), claim(class, to, phase));
            write.validate(&plugin).await.map_err(|status| status.message)
        };
        assert_eq!(change("grows", "Bound", "1Gi", "2Gi").await, Ok(()));
        assert_eq!(change("stays", "Bound", "1Gi", "1024Mi").await, Ok(()));
        let unbound = "persistentvolumeclaims \"c\" is forbidden: Only bound persistent volume claims can be expanded";
        assert_eq!(change("grows", "Pending", "1Gi", "2Gi").await.unwrap_err(), unbound);
        for class in ["stays", "missing", ""] {
            let rejected = change(class, "Bound", "1Gi", "2Gi").await.unwrap_err();
            assert!(rejected.contains("only dynamically provisioned pvc can be resized"), "{rejected}");
        }
    }
}
