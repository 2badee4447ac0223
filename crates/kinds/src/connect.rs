//! The options of streams and proxy requests, such as `PodExecOptions`.
//!
//! They arrive in the query, so they are neither published nor in the schema table. Admission plugins see them and may
//! change them.

use std::sync::{Arc, LazyLock};

use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::schema::SchemaBuilder;

use crate::definition::Definition;
use crate::{Kind, Registry, facts};

/// The types, in the notation of the main schema table.
const FACTS: &str = "\
core.v1.PodAttachOptions v1.PodAttachOptions
 kind 0 empty string
 apiVersion 0 empty string
 stdin 1 empty bool
 stdout 2 empty bool
 stderr 3 empty bool
 tty 4 empty bool
 container 5 empty string
core.v1.PodExecOptions v1.PodExecOptions
 kind 0 empty string
 apiVersion 0 empty string
 stdin 1 empty bool
 stdout 2 empty bool
 stderr 3 empty bool
 tty 4 empty bool
 container 5 empty string
 command 6 null []string required
core.v1.PodPortForwardOptions v1.PodPortForwardOptions
 kind 0 empty string
 apiVersion 0 empty string
 ports 1 empty []int32
core.v1.PodProxyOptions v1.PodProxyOptions
 kind 0 empty string
 apiVersion 0 empty string
 path 1 empty string
core.v1.NodeProxyOptions v1.NodeProxyOptions
 kind 0 empty string
 apiVersion 0 empty string
 path 1 empty string
core.v1.ServiceProxyOptions v1.ServiceProxyOptions
 kind 0 empty string
 apiVersion 0 empty string
 path 1 empty string
";

const KIND_NAMES: [&str; 6] = [
    "PodAttachOptions",
    "PodExecOptions",
    "PodPortForwardOptions",
    "PodProxyOptions",
    "NodeProxyOptions",
    "ServiceProxyOptions",
];

static KINDS: LazyLock<Registry> = LazyLock::new(|| {
    let schema = Arc::new(facts::parse(FACTS).map(SchemaBuilder::build).unwrap_or_default());
    let mut kinds = Registry::new(schema.clone());
    for name in KIND_NAMES {
        let kind = Definition::new("", "v1", name, &name.to_lowercase()).not_stored().bind(&schema);
        kind.into_iter().for_each(|kind| kinds.insert(Arc::new(kind)));
    }
    kinds
});

/// The kind of these options, or `None` if `gvk` is not a connect options kind.
pub fn options(gvk: &GroupVersionKind) -> Option<Arc<Kind>> {
    KINDS.by_kind(&gvk.group, &gvk.version, &gvk.kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every connect subresource has a known options kind.
    #[test]
    fn every_stream_has_options() {
        for (resource, subresources) in
            [("pods", &["attach", "exec", "portforward", "proxy"][..]), ("nodes", &["proxy"]), ("services", &["proxy"])]
        {
            let kind = Registry::builtin().by_resource("", "v1", resource).unwrap();
            for subresource in subresources {
                let gvk = kind.gvk_at(subresource);
                assert!(options(&gvk).is_some(), "{gvk}");
            }
        }
    }
}
