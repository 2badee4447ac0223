//! Rebuilds the documents on the first request after a CustomResourceDefinition has changed.

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;
use serde_json::Value;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::gvk::GroupVersionResource;

use crate::cache::CacheReader;
use crate::error::Error;
use crate::openapi::RemoteApis;
use crate::storage::codec::Codec;
use crate::types::testing;
use crate::types::{Reader as _, Stored};

/// The inputs of the documents: the served kinds, the CustomResourceDefinitions, and the aggregated API servers.
pub(super) struct Sources {
    reader: CacheReader,
    definitions: Arc<Kind>,
    remotes: Arc<ArcSwap<RemoteApis>>,
}

/// A snapshot of the sources.
#[derive(Clone)]
pub(super) struct Snapshot {
    pub(super) kinds: Arc<Registry>,
    /// The snapshot ID of the definitions. Their kinds may become visible before they do.
    definitions_id: u64,
    pub(super) remotes: Arc<RemoteApis>,
}

/// A custom resource and the definition that holds its schema.
pub(super) struct CustomResource {
    pub(super) kind: Arc<Kind>,
    definition: Arc<Stored>,
}

/// A value derived from the current sources.
pub(super) struct Memoized<T> {
    entry: ArcSwapOption<Entry<T>>,
    /// Held during a rebuild.
    rebuild_lock: Mutex<()>,
}

pub(super) struct Entry<T> {
    snapshot: Snapshot,
    pub(super) value: T,
}

// === impl Sources ===

impl Sources {
    pub(super) fn new(reader: CacheReader, remotes: Arc<ArcSwap<RemoteApis>>) -> Result<Self, Error> {
        let definitions = Registry::builtin().by_resource("apiextensions.k8s.io", "v1", "customresourcedefinitions");
        let definitions = definitions.ok_or_else(|| Error::MissingKind("customresourcedefinitions".into()))?;
        Ok(Self { reader, definitions, remotes })
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        Snapshot {
            definitions_id: self.reader.snapshot_id(&self.definitions),
            kinds: self.reader.cache.kinds(),
            remotes: self.remotes.load_full(),
        }
    }

    /// The custom resources among the kinds.
    pub(super) fn custom_resources(&self, kinds: &Registry) -> Vec<CustomResource> {
        let custom = |kind: &Arc<Kind>| {
            let name = format!("{}.{}", kind.plural, kind.group);
            let built_in = || {
                let definition = &testing::find(&kind.plural).filter(|it| Arc::ptr_eq(&it.kind, kind))?.definition;
                Some(Arc::new(Codec::new(self.definitions.clone()).build(&name, definition, 0, None)))
            };
            let definition = self.reader.get(&self.definitions, "", &name).or_else(built_in)?;
            Some(CustomResource { kind: kind.clone(), definition })
        };
        kinds.iter().filter(|kind| kind.custom.is_some()).filter_map(custom).collect()
    }
}

// === impl Snapshot ===

impl Snapshot {
    fn is_same(&self, other: &Self) -> bool {
        self.definitions_id == other.definitions_id
            && Arc::ptr_eq(&self.kinds, &other.kinds)
            && Arc::ptr_eq(&self.remotes, &other.remotes)
    }
}

// === impl CustomResource ===

impl CustomResource {
    /// A cache key: anything derived from the resource stays valid while this is unchanged.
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

// === impl Memoized ===

impl<T> Default for Memoized<T> {
    fn default() -> Self {
        Self { entry: ArcSwapOption::empty(), rebuild_lock: Mutex::default() }
    }
}

impl<T> Memoized<T> {
    /// Whether it was built from the current sources.
    pub(super) fn is_current(&self, sources: &Sources) -> bool {
        self.entry.load().as_ref().is_some_and(|entry| entry.snapshot.is_same(&sources.snapshot()))
    }

    /// The most recently built value.
    pub(super) fn get(&self) -> Option<Arc<Entry<T>>> {
        self.entry.load_full()
    }

    /// Rebuilds the value, unless another caller just did. `build` receives the previous value.
    pub(super) fn rebuild(&self, sources: &Sources, build: impl FnOnce(Option<&T>, &Snapshot) -> T) -> Arc<Entry<T>> {
        let _guard = self.rebuild_lock.lock();
        let (snapshot, previous) = (sources.snapshot(), self.entry.load_full());
        if let Some(entry) = previous.as_ref().filter(|entry| entry.snapshot.is_same(&snapshot)) {
            return entry.clone();
        }
        let value = build(previous.as_ref().map(|entry| &entry.value), &snapshot);
        let entry = Arc::new(Entry { snapshot, value });
        self.entry.store(Some(entry.clone()));
        entry
    }
}
