//! Defaults of APIServices.

use trireme_machinery::schema::DefaultFn;

use crate::defaults::absent;

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] =
    &[("io.k8s.kube-aggregator.pkg.apis.apiregistration.v1.ServiceReference", |o| absent(o, "port", 443))];
