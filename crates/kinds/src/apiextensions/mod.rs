//! Group `apiextensions.k8s.io`, and the validation of its schemas.
//!
//! [`props`] is a schema as written. [`schema`] validates each node, [`structural`] the whole, [`default_values`] its
//! defaults, and [`rules`] the types and costs of its CEL rules. [`values`] validates a value against a schema, with
//! [`formats`] and [`pattern`]s. [`status`] computes a definition's status.

mod approval;
mod bounded_errors;
mod ca_bundle;
mod cel;
mod custom_resource_definition;
mod default_values;
mod defaults;
pub(crate) mod embedded;
mod formats;
mod pattern;
mod props;
mod ratcheting;
mod rules;
mod schema;
mod status;
mod structural;
mod validate;
pub(crate) mod values;

pub(crate) use cel::Rules;
pub use custom_resource_definition::CLEANUP_FINALIZER;
pub(crate) use defaults::DEFAULTS;
pub(crate) use props::{Additional, Child, Props, Rule};
pub use status::compute_status;
pub use validate::is_established;

use crate::definition::Definition;

/// The kinds of the group.
pub(crate) fn definitions() -> Vec<Definition> {
    vec![custom_resource_definition::definition()]
}
