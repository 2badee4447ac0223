//! The metric `apiserver_resource_objects`.
//!
//! It is read from the watch cache at each scrape, so the series of a deleted CustomResourceDefinition disappears.

use std::collections::HashSet;

use crate::cache::Cache;

const NAME: &str = "apiserver_resource_objects";

/// The number of stored objects of each resource, in Prometheus' text format.
pub(super) fn render(cache: &Cache) -> String {
    let registry = cache.kinds();
    let mut kinds = Vec::from_iter(registry.iter());
    kinds.sort_by_key(|&kind| (&kind.group, &kind.plural));

    // The versions of a resource share their objects, and so do the two groups that serve Events.
    let mut counted = HashSet::new();
    let mut text = format!("# TYPE {NAME} gauge\n");
    for kind in kinds {
        if counted.insert(&kind.storage)
            && let Some((snapshot, _)) = cache.snapshot(&kind.storage)
        {
            let count = snapshot.items.len();
            text.push_str(&format!("{NAME}{{group=\"{}\",resource=\"{}\"}} {count}\n", kind.group, kind.plural));
        }
    }
    text
}
