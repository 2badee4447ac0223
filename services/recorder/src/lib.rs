//! Records the changes of objects, Events, audit records and spans in a SQL database, and serves them as
//! `history.trireme.dev`.
//!
//! | module | concern |
//! |---|---|
//! | `feed` | the client of the API server's change feed |
//! | `follower`, `resync` | the actor that copies the feed to the database, and its recovery from a gap |
//! | `audit` | the audit policy, and the records that the webhook receives |
//! | `writer` | the actor that makes every write to the database, including retention |
//! | `db` | the schema and all SQL |
//! | `diff` | compares two versions of an object; pure |
//! | `traces` | decodes spans, and selects those that a user may see; pure |
//! | `api`, [`model`] | the aggregated API and its response types |
//!
//! Invariants:
//! - Rows and the cursor are committed together, and only if the cursor is still the one that was read. So each change
//!   is stored once, through any failure and with any number of recorders.
//! - Secret values never reach this process: the API server redacts them, and audit records are stored without bodies.
//! - Retention preserves the latest version of every object that still exists.

mod api;
mod audit;
mod config;
mod db;
mod diff;
mod error;
mod feed;
mod follower;
mod resync;
mod run;
mod traces;
mod writer;

pub use config::Args;
pub use run::main;
