//! Finds the component that blocks an object or makes it misbehave, from the objects and the evidence around it.
//!
//! The crate does no I/O and has no clock but [`Facts::now`]. The caller reads the API as the user, fills in [`Facts`],
//! and calls [`report`] or [`scan`]. The rules request further evidence as a [`Need`].
//!
//! - `model` holds the facts: objects, logs and histories, and the edges of ownership, reference and use.
//! - `rules` finds the faults of one object or of one edge.
//! - `report` applies the rules to a neighborhood, ranks their findings, compares the objects with the last state that
//!   worked, and derives a remedy.
//!
//! Each imports only those before it.
//!
//! Invariants:
//! - An object counts as missing only if its kind was listed completely (`Facts::lacks`), so a caller with few
//!   permissions gets a less specific diagnosis, never a wrong one.
//! - Each finding has a [`Certainty`]. A guess is worded as one, and ranks below what was observed.
//! - Messages are parsed in upstream's wording, so the rules work for any Kubernetes cluster.
//! - A rule's own text is never read again. Later stages use the typed facts of its finding.
//! - An event counts only while the object is still in the state that the event explains.
//! - Words in a log show that an application is failing and rank the causes. They are never the cause themselves.

mod model;
mod report;
mod rules;

pub use model::diagnosis::{Certainty, Component, Diagnosis, Evidence, Source};
pub use model::facts::{Call, Facts, Outcome, Purpose, Subject};
pub use model::need::Need;
pub use model::object::{Object, is_custom_group};

pub use report::relations::{Relation, relations};
pub use report::scan::{Finding, Scan, scan};
pub use report::step::Step;
pub use report::suspects::SuspectedChange;
pub use report::{Report, diagnose, diagnose_connection, report};
pub use rules::pod::needs_other_pods;
pub use rules::store::is_store_check;
