//! Converts the objects of a write to the version that a webhook or a policy expects.

use std::ops::Deref;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::status::Status;

use super::Attributes;
use super::matching::Matched;
use crate::conversion::Converter;

/// What they are shown.
pub(super) struct Seen<'a> {
    /// The object that will be; None on delete.
    pub(super) object: Option<Shown<'a>>,
    /// The object that is; None on create.
    pub(super) old: Option<Shown<'a>>,
}

/// An object as somebody is shown it.
#[derive(Debug, Clone)]
pub(super) enum Shown<'a> {
    /// As it was written.
    Own(&'a Value),
    /// In another version.
    Converted(Arc<Value>),
}

/// The objects of a write in versions other than its own: each is converted once for all who ask for that version.
#[derive(Debug, Default)]
pub(crate) struct Versions {
    new: Known,
    old: Known,
}

/// One object in the versions that were asked for.
#[derive(Debug, Default)]
struct Known(Mutex<Vec<(GroupVersionKind, Arc<Value>)>>);

// === impl Seen ===

impl<'a> Seen<'a> {
    /// The objects as the rule has them that matched.
    pub(super) async fn new(
        converter: &Converter,
        matched: &Matched,
        attributes: &'a Attributes<'_>,
    ) -> Result<Self, Status> {
        let (object, old) = (attributes.object.as_deref(), attributes.old);
        if matched.gvk == attributes.gvk() {
            return Ok(Self { object: object.map(Shown::Own), old: old.map(Shown::Own) });
        }
        let Versions { new: known_new, old: known_old } = &attributes.versions;
        let mut converted = [None, None];
        for (converted, (known, object)) in converted.iter_mut().zip([(known_new, object), (known_old, old)]) {
            if let Some(object) = object {
                let seen = known.get(converter, attributes.kind, matched, object).await?;
                *converted = Some(Shown::Converted(seen));
            }
        }
        let [object, old] = converted;
        Ok(Self { object, old })
    }
}

// === impl Shown ===

impl Deref for Shown<'_> {
    type Target = Value;

    fn deref(&self) -> &Value {
        match self {
            Self::Own(object) => object,
            Self::Converted(object) => object,
        }
    }
}

impl Shown<'_> {
    /// The object, to be changed.
    pub(super) fn into_owned(self) -> Value {
        match self {
            Self::Own(object) => object.clone(),
            Self::Converted(object) => Arc::unwrap_or_clone(object),
        }
    }
}

// === impl Versions ===

impl Versions {
    /// The new object may be another one now.
    pub(super) fn forget(&self) {
        self.new.0.lock().clear();
    }
}

// === impl Known ===

impl Known {
    /// `object`, which is of `from`, as the rule has it that matched.
    async fn get(
        &self,
        converter: &Converter,
        from: &Kind,
        matched: &Matched,
        object: &Value,
    ) -> Result<Arc<Value>, Status> {
        let known = self.0.lock().iter().find(|(gvk, _)| *gvk == matched.gvk).map(|(_, seen)| seen.clone());
        if let Some(known) = known {
            return Ok(known);
        }
        let seen = converter.convert(from, &matched.kind, object.clone()).await;
        let seen = Arc::new(seen.map_err(|status| Status::internal(status.message))?);
        self.0.lock().push((matched.gvk.clone(), seen.clone()));
        Ok(seen)
    }
}
