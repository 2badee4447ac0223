//! The built-in kinds: scope, names, schema, defaults, validation, columns and subresources.
//!
//! A [`Kind`] is a schema (see `trireme_machinery::schema`) and [`Hooks`] for the rules that a schema cannot express.
//! The built-in schemas are in `facts.txt`, which `cargo xtask facts` generates from Kubernetes' Go types, and the
//! hooks are in one file per kind. A CustomResourceDefinition yields both at run time ([`custom`]) and is
//! [inserted](Registry::insert) alongside, so a custom resource takes the same path as a Pod.
//!
//! A write passes through [`Kind::decode`] → [`Kind::default`] → [`Kind::prepare_create`] (or `prepare_update`,
//! `prepare_subresource`) → admission → [`Kind::validate_create`] (or `validate_update`, …) → the store.
//!
//! Invariants: nothing here does I/O or depends on the transport; hooks never panic; objects stay `serde_json::Value`s
//! and are never serialized from a typed view.

mod builtin;
mod cells;
mod check;
mod conditions;
pub mod connect;
mod declarative;
mod decode;
mod defaults;
mod definition;
mod empties;
mod facts;
mod field_paths;
mod fn_hooks;
mod hooks;
mod internal;
mod ip;
mod json;
mod kind;
pub mod metadata;
mod registry;
mod rules;
mod signers;
mod strategy;
mod table;
mod versions;
mod workload;

mod admissionregistration;
mod apiextensions;
mod apiregistration;
mod apps;
mod authentication;
mod authorization;
mod autoscaling;
mod batch;
mod certificates;
mod coordination;
mod core;
pub mod custom;
mod disabled;
mod discovery;
mod events;
mod flowcontrol;
mod networking;
mod node;
mod policy;
pub mod quota;
mod rbac;
mod resource;
mod scheduling;
mod storage;
mod storagemigration;

pub use admissionregistration::{expressions as admission, typing};
pub use apiextensions::CLEANUP_FINALIZER;
pub use core::valid_pod::ValidPod;
pub use empties::Empties;
pub use hooks::{Context, Hooks, NoHooks, Requester};
pub use kind::{Kind, ScalePaths, Subresource};
pub use registry::Registry;
pub use rules::{NameRule, Propagation, Rules};
pub use strategy::Strategy;
pub use table::{CellFn, Column, Description, TableColumn};
pub use versions::compare_versions;

/// An error in the schema table (`facts.txt`).
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A line of the table cannot be parsed.
    #[error("facts, line {line}: {problem}")]
    Facts {
        /// The line.
        line: usize,
        /// The parse error.
        problem: String,
    },
    /// Defaults are registered for a type that is not in the table.
    #[error("defaults are registered for unknown type {name}")]
    UnknownType {
        /// The type.
        name: &'static str,
    },
}
