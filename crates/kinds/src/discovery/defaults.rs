//! Defaults of endpoint slices.

use trireme_machinery::schema::DefaultFn;

use crate::defaults::set_if_absent;

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] = &[("discovery.v1.EndpointPort", |o| {
    set_if_absent(o, "name", "");
    set_if_absent(o, "protocol", "TCP");
})];
