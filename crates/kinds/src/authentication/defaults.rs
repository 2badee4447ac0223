//! Defaults of tokens.

use trireme_machinery::schema::DefaultFn;

use crate::defaults::set_if_absent;

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] =
    &[("authentication.v1.TokenRequestSpec", |o| set_if_absent(o, "expirationSeconds", 3600))];
