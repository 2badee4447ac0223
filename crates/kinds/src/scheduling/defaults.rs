//! Defaults of priorities.

use trireme_machinery::schema::DefaultFn;

use crate::defaults::set_if_absent;

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] =
    &[("scheduling.v1.PriorityClass", |o| set_if_absent(o, "preemptionPolicy", "PreemptLowerPriority"))];
