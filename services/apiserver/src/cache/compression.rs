//! Compresses the objects of a large resource that have not changed for a while.
//!
//! A version is read most while it is new: by watchers, and by the writes that react to it. So it is compressed only
//! after its event has left the history. Readers see no difference but the time to decompress it.

use std::sync::Arc;

use trireme_compression::Packed;

use super::Objects;
use crate::types::Stored;

/// A resource whose objects are smaller than this in total is not compressed, so that its lists only copy bytes.
const MIN_RESOURCE_BYTES: usize = 64 << 20;
/// The work of one step, during which no event is dispatched. Skipping an object counts as [`SKIP_BYTES`].
const STEP_BYTES: usize = 512 << 10;
const SKIP_BYTES: usize = 64;

/// The progress of one resource.
#[derive(Default)]
pub(super) struct Compressor {
    /// The versions up to this revision have been through a pass.
    done_revision: i64,
    pass: Option<Pass>,
}

/// A walk over all objects in the order of their keys, in which similar objects are adjacent.
struct Pass {
    /// Later versions are skipped.
    revision: i64,
    last_key: Arc<str>,
    /// The body that was compressed last, which provides the dictionary for the next.
    last_body: Option<Packed>,
}

impl Compressor {
    /// Continues the pass, or starts one for the versions up to `expired_revision`. Returns the compressed copies.
    pub(super) fn step(&mut self, objects: &Objects, expired_revision: i64) -> Vec<Stored> {
        if self.pass.is_none() && expired_revision > self.done_revision && objects.bytes() >= MIN_RESOURCE_BYTES {
            self.pass = Some(Pass { revision: expired_revision, last_key: Arc::default(), last_body: None });
        }
        let mut copies = Vec::new();
        let Some(mut pass) = self.pass.take() else { return copies };
        let mut work = 0;
        for object in objects.range("", &pass.last_key.clone()) {
            work += SKIP_BYTES;
            if object.revision > self.done_revision && object.revision <= pass.revision {
                work += object.body.len();
                let body = Packed::new(object.body.to_bytes(), || pass.last_body.as_ref());
                pass.last_body = Some(body.clone());
                copies.extend(body.is_compressed().then(|| Stored { body, ..Stored::clone(object) }));
            }
            if work >= STEP_BYTES {
                self.pass = Some(Pass { last_key: object.key.clone(), ..pass });
                return copies;
            }
        }
        self.done_revision = pass.revision;
        copies
    }

    /// Whether a pass is unfinished.
    pub(super) fn is_running(&self) -> bool {
        self.pass.is_some()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cache::resource::Resource;
    use crate::cache::testing::{codec, slot};
    use crate::cache::{Selection, Unreadable, WatchStart};

    const VALUE_BYTES: usize = 32 << 10;
    const LARGE: usize = MIN_RESOURCE_BYTES / VALUE_BYTES;

    fn config_map(number: usize, revision: i64) -> Stored {
        let metadata = json!({"name": format!("c{number}"), "namespace": "a", "managedFields": [{"manager": "m"}]});
        let object = json!({"metadata": metadata, "data": {"key": "v".repeat(VALUE_BYTES)}});
        codec().build(&format!("/registry/configmaps/a/c{number}"), &object, revision, None)
    }

    /// A resource that was listed at revision 10.
    fn listed(count: usize) -> Resource {
        let mut resource = Resource::new(slot());
        resource.reset((0..count).map(|number| Arc::new(config_map(number, 5))).collect(), Unreadable::new(), 10);
        resource
    }

    fn uncompressed(resource: &Resource) -> Vec<&str> {
        resource.objects().filter(|object| !object.body.is_compressed()).map(|object| &*object.name).collect()
    }

    #[test]
    fn a_small_resource_is_not_compressed() {
        let mut resource = listed(LARGE / 2);
        assert!(!resource.compress());
        assert_eq!(uncompressed(&resource).len(), LARGE / 2);
    }

    #[test]
    fn compression_is_invisible_and_skips_recent_versions() {
        let mut resource = listed(LARGE);
        let mut watch = resource.subscribe(Arc::new(Selection::all("/registry/")), WatchStart::After(10), 10).unwrap();
        assert!(resource.compress(), "a step is bounded");
        // One of them is compressed already, and the pass has yet to reach the other.
        resource.put(config_map(0, 11));
        resource.put(config_map(999, 12));
        while resource.compress() {}
        assert_eq!(uncompressed(&resource), ["c0", "c999"]);
        assert_eq!(std::iter::from_fn(|| watch.events.try_recv().ok()).count(), 2);

        let compressed = resource.objects().find(|object| &*object.name == "c7").unwrap();
        let reads = |object: &Stored| {
            let parts = [object.encode(), object.encode_metadata(), object.encode_without_managed_fields()];
            (parts, object.metadata().into_owned(), object.value())
        };
        assert_eq!(reads(compressed), reads(&config_map(7, 5)));
        assert_eq!(crate::storage::codec::at_revision(compressed, 13, None).body, config_map(7, 13).body);
    }
}
