//! Context and helpers shared by the validators of a Pod's spec.

use std::collections::HashMap;

use serde_json::Value;

use crate::check::JsonField;

/// The Pod-level context for validating containers.
pub(super) struct PodContext<'a> {
    /// The volumes that are valid.
    pub(super) volumes: &'a HashMap<&'a str, &'a Value>,
    /// The names of the resource claims.
    pub(super) claims: &'a [&'a str],
    /// The termination grace period in seconds.
    pub(super) grace_period: Option<i64>,
    /// The restart policy of the Pod.
    pub(super) restart_policy: &'a str,
    /// The operating system, if specified.
    pub(super) os: Option<&'a str>,
    /// Whether the Pod uses the host's user namespace.
    pub(super) host_users: bool,
}

/// All containers of a spec, whatever their kind.
pub(super) fn containers<'a>(spec: &JsonField<'a>) -> Vec<JsonField<'a>> {
    ["initContainers", "containers", "ephemeralContainers"].into_iter().flat_map(|list| spec.list(list)).collect()
}
