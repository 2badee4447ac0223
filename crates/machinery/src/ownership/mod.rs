//! Who owns which field: what `metadata.managedFields` says, and how it changes.
//!
//! An [`Author`] makes a create, update or patch ([`Author::update`]): what it changes is its own from then on. Or it applies
//! what it wants ([`Author::apply`]): that is merged with what others want, and it owns all it named. Or nobody is the author
//! ([`overlay`]): the object gets what a configuration says, and no manager.
//!
//! - [`set`]: a set of field paths; [`fields_v1`]: such a set as the JSON that objects carry.
//! - [`typed`]: what has owners of its own, by the schema; [`check`]: whether a value fits it.
//! - [`merge`]: the fields of a value, two values together, a value without some fields; [`compare`]: how two differ.
//! - [`managers`]: the list in an object's metadata; [`owned`]: the fields of one of them.
//! - [`versions`]: each manager's paths are those of the version it wrote in; [`reconcile`]: and of the schema as it was then.
//! - [`prune`]: what is applied no more goes away; [`last_applied`]: the way from client-side apply, and back.
//! - [`scale`]: the managers of an object's replicas as those of its Scale.

mod apply;
mod author;
mod check;
mod compare;
mod fields_v1;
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

pub use apply::{Conflict, Refusal};
pub use author::Author;
pub use check::told;
pub use managers::{check_managers, same_but_times};
pub use overlay::{Unfit, overlay};
pub use set::{Element, Set};
pub use versions::{ConversionError, OneVersion, Version, Versions};
