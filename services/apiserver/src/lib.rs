//! The API server: REST (actix-web) and gRPC (tonic) over one request pipeline.
//!
//! It is the only door to the store and keeps no state of its own: everything here can be thrown away and filled again
//! from the store, so any number of replicas run side by side.
//!
//! ```text
//!   rest (HTTPS, :6443) ─┐                                   ┌─ storage ── etcd v3 gRPC ──▶ store
//!                        ├─▶ pipeline ─▶ kinds (decode,      │
//!   grpc (mTLS, :6444) ──┘   auth        default, validate)  ├─ cache ◀── bus, store's Watch
//!                            admission                       └─ (snapshots, history, watchers)
//! ```
//!
//! | module | what it is | actor |
//! |---|---|---|
//! | `error`, `document`, `needed`, `memory`, `pod` | what goes wrong; files of the configuration; kinds that must be there; what was found out and is asked for again; what a Pod refers to | |
//! | `config`, `advertise`, `handshake` | flags; what they say of addresses and of TLS | |
//! | `contract` | what all others say to each other: requests, who asks, objects, who reads and writes them | |
//! | `input` | what a request brings: its options, and its body as an object | |
//! | `storage` | the store's client: keys, encryption, transactions, fences, compaction | the compactor |
//! | `cache` | every object, encoded once; snapshots, history, dispatch to watchers | the cache, fed by one feeder |
//! | `outbound`, `webhooks` | requests of this server's own: to Services, kubelets, other API servers; how webhooks are asked, and believed | |
//! | `tokens` | tokens of service accounts | |
//! | `auth` | who asks, and whether they may | |
//! | `flowcontrol` | who is served first when too many ask | the keeper |
//! | `conversion` | objects between the versions of their kind | |
//! | `admission` | plugins that change or refuse writes | |
//! | `pipeline` | the verbs: authenticate, authorize, decode, mutate, validate, admit, persist | none: a request is a future |
//! | `describe`, `tables` | what `kubectl explain` says; objects as rows | |
//! | `rest`, `grpc` | the two doors: they translate, nothing else | one task a connection |
//! | `openapi`, `aggregation`, `discovery` | what clients learn about the kinds; API servers beside this one | |
//! | `allocator` | addresses and ports of Services, given in the transaction that writes them | |
//! | `subresources` | what is asked of an object beside itself | |
//! | `checks`, `duties` | the health pages; what every replica keeps up, idempotently | one task a duty |
//! | `assembly`, `lasting`, `server` | putting the parts together; start and orderly stop | |
//!
//! The order is theirs: a module imports what stands above it or left of it, and nothing else (its tests may). What a lower one
//! needs of a higher one it gets as a trait of `contract`.
//!
//! Invariants: objects leave the cache as the bytes they came in as (nothing is parsed to be served); the cache has one
//! writer and publishes immutable snapshots; a write is one store transaction whose comparisons include the version
//! that was read and, when the writer holds a claim, the claim.

mod admission;
mod advertise;
mod aggregation;
mod allocator;
mod assembly;
mod auth;
mod cache;
mod checks;
mod config;
mod contract;
mod conversion;
mod describe;
mod discovery;
mod document;
mod duties;
mod entry;
mod error;
mod flowcontrol;
mod grpc;
mod handshake;
mod input;
mod lasting;
mod memory;
mod needed;
mod openapi;
mod outbound;
mod pipeline;
mod pod;
mod rest;
mod server;
mod storage;
mod subresources;
mod tables;
mod tokens;
mod webhooks;

pub use config::Config;
pub use entry::main;
pub use server::run;

// What fuzzing feeds.
pub use contract::{Context, Request, RequestInfo, UserInfo};
pub use input::decode::body as decode_body;
pub use pipeline::apply_patch;
