//! Field ownership: `metadata.managedFields`.
//!
//! With a create, update or patch ([`FieldWriter::update`]), an [`FieldWriter`] (a field manager) takes ownership of
//! the fields that it changes. With an apply ([`FieldWriter::apply`]), its configuration is merged into the object and
//! it owns every field that it specified. An [`overlay`] merges a configuration without recording a manager.

mod apply;
mod author;
mod check;
mod compare;
mod created;
mod fields_v1;
pub mod folded;
mod last_applied;
mod managers;
mod merge;
mod overlay;
mod owned;
mod prune;
mod reconcile;
pub mod scale;
mod set;
mod typed;
mod versions;

pub use apply::{ApplyError, Conflict};
pub use author::FieldWriter;
pub use check::format_violations;
pub use managers::{check_managers, eq_ignoring_timestamps};
pub use overlay::{OverlayError, overlay};
pub use set::{Element, Set};
pub use versions::{ConversionError, OneVersion, Version, Versions};
