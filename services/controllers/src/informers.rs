//! The informers that controllers share, looked up by the type that they cache.

use std::any::{Any, TypeId};
use std::collections::HashMap;

use parking_lot::Mutex;
use trireme_client::{Cacheable, Informer};

/// One informer per type. A second view of a kind, with another selector or scope, needs its own type or stays
/// unshared.
#[derive(Default)]
pub(crate) struct Informers(Mutex<HashMap<TypeId, Box<dyn Any + Send>>>);

impl Informers {
    /// The informer of `K`. The first call starts it.
    pub(crate) fn get_or_start<K: Cacheable>(&self, start: impl FnOnce() -> Informer<K>) -> Informer<K> {
        let mut informers = self.0.lock();
        informers.get(&TypeId::of::<K>()).and_then(|any| any.downcast_ref().cloned()).unwrap_or_else(|| {
            let informer = start();
            informers.insert(TypeId::of::<K>(), Box::new(informer.clone()));
            informer
        })
    }

    /// The informer of `K`, if some controller uses it.
    pub(crate) fn get<K: Cacheable>(&self) -> Option<Informer<K>> {
        self.0.lock().get(&TypeId::of::<K>())?.downcast_ref().cloned()
    }
}
