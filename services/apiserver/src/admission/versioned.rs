//! Converts the objects of a write to the version that a webhook or a policy expects.

use std::ops::Deref;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::status::Status;

use super::Attributes;
use super::matching::{Criteria, Matched};
use crate::conversion::Converter;

/// The objects passed to a webhook or policy.
pub(super) struct VersionedObjects<'a> {
    /// The new object; `None` on delete.
    pub(super) object: Option<VersionedObject<'a>>,
    /// The existing object; `None` on create.
    pub(super) old: Option<VersionedObject<'a>>,
}

/// An object in the version that a webhook or policy expects.
#[derive(Debug, Clone)]
pub(super) enum VersionedObject<'a> {
    /// In the request's version.
    Original(&'a Value),
    /// Converted to another version.
    Converted(Arc<Value>),
}

/// A write's objects in other versions. Each is converted once per version.
#[derive(Debug, Default)]
pub(crate) struct Versions {
    new: ConversionCache,
    old: ConversionCache,
    /// Whether no webhook or policy may see the new object, in any version.
    is_withheld: bool,
}

/// One object in the versions requested so far.
#[derive(Debug, Default)]
struct ConversionCache(Mutex<Vec<(GroupVersionKind, Arc<Value>)>>);

// === impl VersionedObjects ===

impl<'a> VersionedObjects<'a> {
    /// The objects in the version of the matching rule.
    pub(super) async fn new(
        converter: &Converter,
        matched: &Matched,
        attributes: &'a Attributes<'_>,
    ) -> Result<Self, Status> {
        let (object, old) = (attributes.object.as_deref(), attributes.old);
        if matched.gvk == attributes.gvk() {
            return Ok(Self { object: object.map(VersionedObject::Original), old: old.map(VersionedObject::Original) });
        }
        let Versions { new: new_cache, old: old_cache, .. } = &attributes.versions;
        let mut converted = [None, None];
        for (converted, (cache, object)) in converted.iter_mut().zip([(new_cache, object), (old_cache, old)]) {
            if let Some(object) = object {
                let value = cache.get(converter, attributes.kind, matched, object).await?;
                *converted = Some(VersionedObject::Converted(value));
            }
        }
        let [object, old] = converted;
        Ok(Self { object, old })
    }
}

// === impl VersionedObject ===

impl Deref for VersionedObject<'_> {
    type Target = Value;

    fn deref(&self) -> &Value {
        match self {
            Self::Original(object) => object,
            Self::Converted(object) => object,
        }
    }
}

impl VersionedObject<'_> {
    /// An owned copy, for mutation.
    pub(super) fn into_owned(self) -> Value {
        match self {
            Self::Original(object) => object.clone(),
            Self::Converted(object) => Arc::unwrap_or_clone(object),
        }
    }
}

// === impl Versions ===

impl Versions {
    /// If `is_withheld`, admission stops with [`object_withheld`] before a webhook or a policy sees the new object.
    pub(crate) fn new(is_withheld: bool) -> Self {
        Self { is_withheld, ..Self::default() }
    }

    /// Fails if the new object is withheld, and a webhook or a policy with one of these criteria may match it.
    pub(super) fn check_exposure<'a>(
        &self,
        kind: &Kind,
        criteria: impl Iterator<Item = &'a Result<Criteria, String>>,
    ) -> Result<(), Status> {
        // Invalid criteria match nothing.
        if self.is_withheld && criteria.flatten().any(|criteria| criteria.may_match(&kind.plural)) {
            return Err(object_withheld());
        }
        Ok(())
    }

    /// Drops the conversions of the new object, which may have changed.
    pub(super) fn invalidate(&self) {
        self.new.0.lock().clear();
    }
}

/// The error that tells the caller to repeat admission without withholding the object. No client receives it.
pub(crate) fn object_withheld() -> Status {
    Status::internal("a webhook or a policy needs an object that is withheld")
}

// === impl ConversionCache ===

impl ConversionCache {
    /// Converts `object` from `from` to the version of the matching rule.
    async fn get(
        &self,
        converter: &Converter,
        from: &Kind,
        matched: &Matched,
        object: &Value,
    ) -> Result<Arc<Value>, Status> {
        let cached = self.0.lock().iter().find(|(gvk, _)| *gvk == matched.gvk).map(|(_, converted)| converted.clone());
        if let Some(cached) = cached {
            return Ok(cached);
        }
        let converted = converter.convert(from, &matched.kind, object.clone()).await;
        let converted = Arc::new(converted.map_err(|status| Status::internal(status.message))?);
        self.0.lock().push((matched.gvk.clone(), converted.clone()));
        Ok(converted)
    }
}
