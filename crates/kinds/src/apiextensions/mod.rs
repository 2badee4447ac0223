//! Group `apiextensions.k8s.io`: one file a kind, and what is said of the schemas in it.
//!
//! [`props`] is a schema as it is written; [`schema`] checks each of its nodes, [`structural`] the whole, [`default_values`] that
//! its defaults are [values](values) of it, in their [`formats`] and [`pattern`]s too, [`rules`] that its rules in CEL fit it and cost
//! little. [`cel`] is how such rules see schemas and values. [`status`] is what the API server says of a definition.

mod approval;
mod ca_bundle;
mod cel;
mod custom_resource_definition;
mod default_values;
mod defaults;
pub(crate) mod embedded;
mod findings;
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
pub use custom_resource_definition::CLEANUP;
pub(crate) use defaults::DEFAULTS;
pub(crate) use props::{Additional, Child, Props, Rule};
pub use status::settle;
pub use validate::is_established;

use crate::definition::Definition;

/// The kinds of the group.
pub(crate) fn definitions() -> Vec<Definition> {
    vec![custom_resource_definition::definition()]
}
