//! Cached objects without their type.
//!
//! An informer's actor, cache and queues hold `dyn Cached`, so that they are compiled once and not for each kind in each
//! service. Only decoding knows the type, and the public handles restore it.

use std::any::Any;
use std::sync::Arc;

use trireme_machinery::shard::Identity;

use super::compression::decompress;
use super::event::{Change, Event};
use super::snapshot::Entry;
use crate::key::ObjectKey;
use crate::object::Cacheable;

/// The part of [`Cacheable`] that a trait object can offer.
pub(crate) trait Cached: Any + Send + Sync {
    fn id(&self) -> Identity<'_>;
    fn object_key(&self) -> ObjectKey;
    fn object_uid(&self) -> &str;
    fn object_revision(&self) -> i64;
    fn is_terminating(&self) -> bool;
}

impl<K: Cacheable> Cached for K {
    fn id(&self) -> Identity<'_> {
        self.identity()
    }
    fn object_key(&self) -> ObjectKey {
        self.key()
    }
    fn object_uid(&self) -> &str {
        self.uid()
    }
    fn object_revision(&self) -> i64 {
        self.revision()
    }
    fn is_terminating(&self) -> bool {
        self.is_deleting()
    }
}

pub(crate) type AnyChange = Change<dyn Cached>;
pub(crate) type AnyEvent = Event<dyn Cached>;
pub(crate) type AnyEntry = Entry<dyn Cached>;

/// Restores the type of an informer's objects. It is a value, so that its users need no bound on `K`.
pub(crate) struct Downcast<K>(fn(Arc<dyn Cached>) -> Arc<K>);

impl<K> Clone for Downcast<K> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K> Copy for Downcast<K> {}

impl<K: Cacheable> Downcast<K> {
    pub(crate) fn new() -> Self {
        Self(|object| (object as Arc<dyn Any + Send + Sync>).downcast().unwrap_or_else(|_| wrong_type()))
    }
}

impl<K> Downcast<K> {
    pub(crate) fn object(self, object: Arc<dyn Cached>) -> Arc<K> {
        (self.0)(decompress(object))
    }

    pub(crate) fn change(self, change: AnyChange) -> Change<K> {
        match change {
            Change::Added(object) => Change::Added(self.object(object)),
            Change::Updated { old, new } => Change::Updated { old: self.object(old), new: self.object(new) },
            Change::Deleted(object) => Change::Deleted(self.object(object)),
        }
    }

    pub(crate) fn event(self, Event { change, cause, revision, initial }: AnyEvent) -> Event<K> {
        Event { change: self.change(change), cause, revision, initial }
    }
}

/// Borrows a decoded object of an informer of `K`.
pub(crate) fn downcast_ref<K: Cacheable>(object: &dyn Cached) -> &K {
    (object as &dyn Any).downcast_ref().unwrap_or_else(|| wrong_type())
}

#[cold]
fn wrong_type() -> ! {
    unreachable!("an informer holds only the type that it decodes")
}
