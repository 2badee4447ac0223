//! The API server: REST (actix-web) and gRPC (tonic) over one request pipeline.
//!
//! It is the store's only client and has no state of its own, so any number of replicas can run side by side.
//!
//! ```text
//! rest (HTTPS, :6443) ─┐                                   ┌─ storage ── etcd v3 gRPC ──▶ store
//!                      ├─▶ pipeline ─▶ kinds (decode,      │
//! grpc (mTLS, :6444) ──┘   auth        default, validate)  ├─ cache ◀── bus, store's Watch
//!                          admission                       └─ (snapshots, history, watchers)
//! ```
//!
//! | module | purpose | background work |
//! |---|---|---|
//! | `error`, `document`, `required_kinds`, `pod` | errors, configuration files, and small helpers | |
//! | `config`, `advertise`, `handshake` | flags, the advertised address, and TLS settings | |
//! | `types` | shared types and traits: requests, users, stored objects | |
//! | `input` | parsing of options and bodies | |
//! | `storage` | the store's client: keys, encryption, transactions, fences, compaction | the compactor |
//! | `cache` | the watch cache: snapshots, history, dispatch to watchers | the writer, an actor, and its feed |
//! | `outbound`, `webhooks` | requests to Services, kubelets, extension API servers and webhooks | |
//! | `tokens` | service account tokens | |
//! | `auth` | authentication and authorization | |
//! | `flowcontrol` | API Priority and Fairness | its controller |
//! | `conversion` | conversion between versions | |
//! | `admission` | admission plugins | |
//! | `pipeline` | the verbs: authenticate, authorize, decode, mutate, validate, admit, persist; the API for tests | threads for costly writes; the task that finishes resets |
//! | `describe`, `tables` | field descriptions and table output | |
//! | `rest`, `grpc` | the two listeners, which only translate | one task per connection |
//! | `openapi`, `aggregation`, `discovery` | API documents and extension API servers | |
//! | `allocator` | cluster IPs and node ports, allocated in the Service's transaction | |
//! | `subresources` | binding, eviction, logs, exec and proxies | |
//! | `fork` | loads the objects of a fork | |
//! | `checks`, `controllers` | health checks and bootstrap controllers | one task per controller |
//! | `actors` | passes a query about actors to the other processes, and merges their responses | one stream per process |
//! | `assembly`, `shutdown_delay`, `server` | wiring, startup and graceful shutdown | |
//!
//! A module imports only those above it or to its left, except in tests. A lower module reaches a higher one through a
//! trait in `types`.
//!
//! Invariants: objects are served from the cache's bytes without being parsed; the cache has one writer and publishes
//! immutable snapshots; a write is one store transaction, conditional on the version that was read and on the writer's
//! shard lease, if it has one.

mod actors;
mod admission;
mod advertise;
mod aggregation;
mod allocator;
mod assembly;
mod auth;
mod cache;
mod checks;
mod config;
mod controllers;
mod conversion;
mod describe;
mod discovery;
mod document;
mod entry;
mod error;
mod flowcontrol;
mod fork;
pub mod fuzz;
mod grpc;
mod handshake;
mod input;
mod openapi;
mod outbound;
mod pipeline;
mod pod;
mod required_kinds;
mod rest;
mod server;
mod shutdown_delay;
mod storage;
mod subresources;
mod tables;
mod tokens;
mod types;
mod webhooks;

pub use config::Config;
pub use entry::main;
