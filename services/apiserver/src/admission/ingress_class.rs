//! DefaultIngressClass.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::json;
use trireme_kinds::Kind;
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::{Attributes, Operation, Plugin, default_class};
use crate::types::Objects;

const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
const LEGACY_CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

/// Sets the default class on an Ingress that has none.
pub(crate) struct DefaultIngressClass {
    objects: Arc<dyn Objects>,
    classes: Arc<Kind>,
}

impl DefaultIngressClass {
    /// Reads `classes` from the cache.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, classes: Arc<Kind>) -> Self {
        Self { objects, classes }
    }
}

#[async_trait]
impl Plugin for DefaultIngressClass {
    fn name(&self) -> &'static str {
        "DefaultIngressClass"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if !attributes.is_resource("networking.k8s.io", "ingresses") || attributes.operation != Operation::Create {
            return Ok(());
        }
        let ingress = attributes.object();
        if !ingress["spec"]["ingressClassName"].is_null()
            || meta::annotation(ingress, LEGACY_CLASS_ANNOTATION).is_some()
        {
            return Ok(());
        }
        let classes = self.objects.reader().list(&self.classes, None);
        let class = default_class::select(&classes, &[DEFAULT_CLASS_ANNOTATION]);
        if let (Some(class), Some(ingress)) = (class, attributes.object.as_deref_mut()) {
            ingress["spec"]["ingressClassName"] = json!(class);
        }
        Ok(())
    }
}
