//! Defaults of APIServices.

use trireme_machinery::schema::DefaultFn;

use crate::defaults::set_if_absent;

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] =
    &[("io.k8s.kube-aggregator.pkg.apis.apiregistration.v1.ServiceReference", |o| set_if_absent(o, "port", 443))];
