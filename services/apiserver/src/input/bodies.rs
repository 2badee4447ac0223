//! Kinds that occur only in the requests and responses of subresources.

use std::sync::Arc;

use trireme_kinds::{Kind, NoHooks, Registry, connect};
use trireme_machinery::gvk::GroupVersionKind;

/// The kinds of subresource request bodies.
pub(crate) struct BodyKinds {
    /// `authentication.k8s.io/v1` TokenRequest.
    pub(crate) token_request: Arc<Kind>,
    /// `policy/v1` Eviction.
    pub(crate) eviction: Arc<Kind>,
    /// `policy/v1beta1` Eviction, which has the same fields.
    pub(crate) beta_eviction: Arc<Kind>,
    /// `v1` Binding.
    pub(crate) binding: Arc<Kind>,
}

impl BodyKinds {
    /// Finds their types in the registry's schema.
    #[must_use]
    pub(crate) fn new(registry: &Registry) -> Option<Self> {
        let eviction = body_kind(registry, "policy", "policy", "Eviction")?;
        let beta_eviction = Arc::new(Kind { version: "v1beta1".to_owned(), ..eviction.as_ref().clone() });

        Some(Self {
            token_request: body_kind(registry, "authentication.k8s.io", "authentication", "TokenRequest")?,
            eviction,
            beta_eviction,
            binding: registry.by_kind("", "v1", "Binding")?,
        })
    }
}

/// Looks up the kind of a body that belongs to no resource. Returns `None` if there is no such type.
pub(crate) fn find_kind(registry: &Registry, gvk: &GroupVersionKind) -> Option<Arc<Kind>> {
    let package = if gvk.group.is_empty() { "core" } else { gvk.group.split('.').next()? };
    let kind = registry.by_kind(&gvk.group, &gvk.version, &gvk.kind);
    kind.or_else(|| body_kind(registry, &gvk.group, package, &gvk.kind)).or_else(|| connect::options(gvk))
}

fn body_kind(registry: &Registry, group: &str, package: &str, name: &str) -> Option<Arc<Kind>> {
    let ty = registry.schema().find(&format!("io.k8s.api.{package}.v1.{name}"))?;
    // The resource-specific fields are left empty.
    let template = registry.iter().next()?;
    Some(Arc::new(Kind {
        group: group.to_owned(),
        version: "v1".to_owned(),
        kind: name.to_owned(),
        list_kind: String::new(),
        plural: name.to_lowercase(),
        singular: name.to_lowercase(),
        short_names: Vec::new(),
        categories: Vec::new(),
        namespaced: true,
        verbs: Vec::new(),
        subresources: Vec::new(),
        scale: None,
        storage: String::new(),
        schema: registry.schema().clone(),
        ty,
        hooks: Arc::new(NoHooks),
        ..template.as_ref().clone()
    }))
}
