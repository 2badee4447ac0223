//! The request pipeline, shared by REST and gRPC.
//!
//! A listener turns its input into a [`Request`](crate::types::Request). The pipeline authenticates, authorizes,
//! decodes, mutates, validates, admits, persists and audits it, and the listener encodes the [`ApiResponse`]. Nothing
//! here depends on HTTP or gRPC.

mod apply;
pub(crate) mod audit;
mod cause_annotation;
mod causes;
mod change_feed;
pub(crate) mod commands;
mod component_status;
mod converted_selection;
mod corrupt;
mod create;
mod definition_guard;
mod delete;
mod deletion_plan;
mod dispatch;
pub(crate) mod engine;
mod fast_path;
mod fast_path_check;
mod fence;
mod gated_fields;
mod heartbeats;
pub(crate) mod limit;
mod list_response;
mod livez_grace;
mod memory;
mod metrics_protobuf;
mod mutation;
mod native_histogram;
mod notation;
mod object_counts;
mod objects;
mod offload;
mod ownership;
mod patch;
mod persist;
mod proposed_name;
mod read;
mod rendered;
mod request_metrics;
mod response;
mod scale;
mod serve;
mod stages;
mod startup;
mod store_topology;
mod templates;
pub(crate) mod testing;
mod trace;
mod trace_end;
mod update;
mod versions;
mod watch;
mod withholding;
mod write_op;

pub(crate) use cause_annotation::annotate;
pub(crate) use delete::check_preconditions;
pub(crate) use engine::Engine;
pub(crate) use memory::BodyReservation;
#[cfg(test)]
pub(crate) use memory::MemoryBudget;
pub(crate) use mutation::{dedup_owners, ensure_namespace_matches, response_object};
pub(crate) use ownership::set_unstored_managed_fields;
pub(crate) use patch::apply_patch;
pub(crate) use read::ListResponse;
pub(crate) use response::{ApiResponse, Handler, ObjectBody, ObjectResponse};
pub(crate) use serve::Completion;
pub(crate) use update::precondition_failed_message;
pub(crate) use watch::{WatchItem, Watcher};
