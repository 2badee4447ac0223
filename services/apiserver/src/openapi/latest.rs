//! Rebuilds the documents on the first request after a CustomResourceDefinition has changed.

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;
use serde_json::Value;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::gvk::GroupVersionResource;

use crate::cache::CacheReader;
use crate::contract::{Reader as _, Stored};
use crate::error::Error;
use crate::openapi::Remotes;

/// The sources of kinds, and of the definitions with their schemas.
pub(super) struct Sources {
    reader: CacheReader,
    definitions: Arc<Kind>,
    remotes: Arc<ArcSwap<Remotes>>,
}

/// A snapshot of the sources.
#[derive(Clone)]
pub(super) struct Moment {
    pub(super) kinds: Arc<Registry>,
    /// The version of the definitions. Their kinds may become visible before they do.
    definitions: u64,
    pub(super) remotes: Arc<Remotes>,
}

/// A custom resource and the definition that holds its schema.
pub(super) struct Custom {
    pub(super) kind: Arc<Kind>,
    definition: Arc<Stored>,
}

/// A value derived from the current sources.
pub(super) struct Latest<T> {
    built: ArcSwapOption<Built<T>>,
    /// Held during a rebuild.
    making: Mutex<()>,
}

pub(super) struct Built<T> {
    of: Moment,
    pub(super) value: T,
}

// === impl Sources ===

impl Sources {
    pub(super) fn new(reader: CacheReader, remotes: Arc<ArcSwap<Remotes>>) -> Result<Self, Error> {
        let definitions = Registry::builtin().by_resource("apiextensions.k8s.io", "v1", "customresourcedefinitions");
        let definitions = definitions.ok_or_else(|| Error::Kind("customresourcedefinitions".into()))?;
        Ok(Self { reader, definitions, remotes })
    }

    pub(super) fn now(&self) -> Moment {
        Moment {
            definitions: self.reader.edition(&self.definitions),
            kinds: self.reader.cache.kinds(),
            remotes: self.remotes.load_full(),
        }
    }

    /// The custom resources among the kinds.
    pub(super) fn customs(&self, kinds: &Registry) -> Vec<Custom> {
        let custom = |kind: &Arc<Kind>| {
            let name = format!("{}.{}", kind.plural, kind.group);
            Some(Custom { kind: kind.clone(), definition: self.reader.get(&self.definitions, "", &name)? })
        };
        kinds.iter().filter(|kind| kind.custom.is_some()).filter_map(custom).collect()
    }
}

// === impl Moment ===

impl Moment {
    fn is(&self, other: &Self) -> bool {
        self.definitions == other.definitions
            && Arc::ptr_eq(&self.kinds, &other.kinds)
            && Arc::ptr_eq(&self.remotes, &other.remotes)
    }
}

// === impl Custom ===

impl Custom {
    /// Its identity. Anything derived from it stays valid while this is unchanged.
    pub(super) fn id(&self) -> (GroupVersionResource, i64) {
        (self.kind.gvr(), self.definition.revision)
    }

    /// The definition's entry for its version.
    pub(super) fn version(&self) -> Value {
        let mut definition = self.definition.value();
        let versions = definition["spec"]["versions"].as_array_mut().map(std::mem::take).unwrap_or_default();
        versions.into_iter().find(|version| version["name"] == self.kind.version.as_str()).unwrap_or_default()
    }
}

// === impl Latest ===

impl<T> Default for Latest<T> {
    fn default() -> Self {
        Self { built: ArcSwapOption::empty(), making: Mutex::default() }
    }
}

impl<T> Latest<T> {
    /// Whether it was built from the current sources.
    pub(super) fn is_new(&self, sources: &Sources) -> bool {
        self.built.load().as_ref().is_some_and(|built| built.of.is(&sources.now()))
    }

    /// The most recently built value.
    pub(super) fn get(&self) -> Option<Arc<Built<T>>> {
        self.built.load_full()
    }

    /// Rebuilds the value, unless another caller just did. `make` receives the previous value.
    pub(super) fn renew(&self, sources: &Sources, make: impl FnOnce(Option<&T>, &Moment) -> T) -> Arc<Built<T>> {
        let _making = self.making.lock();
        let (of, before) = (sources.now(), self.built.load_full());
        if let Some(built) = before.as_ref().filter(|built| built.of.is(&of)) {
            return built.clone();
        }
        let value = make(before.as_ref().map(|built| &built.value), &of);
        let built = Arc::new(Built { of, value });
        self.built.store(Some(built.clone()));
        built
    }
}
