//! Defaults of priorities.

use trireme_machinery::schema::DefaultFn;

use crate::defaults::absent;

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] =
    &[("scheduling.v1.PriorityClass", |o| absent(o, "preemptionPolicy", "PreemptLowerPriority"))];
