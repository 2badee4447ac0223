//! The library that components are built on: a typed client, informers, work queues, controllers, shard leases and
//! events.
//!
//! Everything works over two transports: Trireme's gRPC endpoint, which carries fences, causes and progress, and the
//! REST API of any Kubernetes.
//!
//! Three kinds of supervised actor own the long-lived state:
//! - An [`Informer`] alone writes its store. Readers get immutable snapshots, and subscribers get messages.
//! - A [`ShardLease`] renews, acquires and releases shards.
//! - A [`Controller`]'s dispatcher owns its queue, and starts a task that runs the [`Reconciler`] for each key.
//!
//! They leave requests and decoding to tasks on the runtime that started them. All gRPC watches of a client share one
//! stream. An [`EventRecorder`] writes events from a bounded queue, and a [`SyncReporter`] reports a component's
//! progress.
//!
//! Invariants:
//! - A subscriber sees every version that the informer saw, once and in order, or the net difference after a relist. It
//!   never sees an older state after a newer one.
//! - A key is reconciled by one worker at a time, not before the informers have reached its lease's revision, and not
//!   again before they have seen its own writes.
//! - Losing a lease pauses work; nothing here exits the process.
//! - Reconcilers do not handle traces or fences, which are task-local ([`context`]).

mod actors;
mod api;
mod client;
pub mod clock;
mod config;
pub mod context;
mod controller;
pub mod csi;
mod decode;
pub mod delegation;
mod discovery;
mod error;
pub mod events;
mod fence;
pub mod informer;
mod interner;
mod key;
pub mod leases;
mod object;
mod params;
pub mod placement;
mod queue;
mod request_metrics;
mod runtime;
mod scope;
mod service_accounts;
mod spans;
mod stall;
pub mod storage;
pub mod synced;
mod tasks;
mod tls;
mod token;
pub mod transport;
pub mod trigger;

pub use api::{Api, DynApi, List};
pub use client::Client;
pub use clock::Clock;
pub use config::{ClientArgs, Config, Token};
pub use controller::{Action, Controller, ControllerHandle, ReconcileError, Reconciler};
pub use decode::decode;
pub use discovery::{Discovery, ServedResource};
pub use error::Error;
pub use events::{EventRecorder, EventType, SeriesRecorder};
pub use fence::Fence;
pub use informer::{Change, Event, Informer, Store, Subscription};
pub use interner::Interner;
pub use key::ObjectKey;
pub use leases::ShardLease;
pub use object::{ApiResource, Cacheable, DynObject, MetaObject, Object, ScopeKind, TypedResource, parse_revision};
pub use params::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions, Propagation};
pub use queue::WorkQueue;
pub use service_accounts::ServiceAccounts;
pub use spans::pod_span;
pub use synced::SyncReporter;
pub use tasks::Tasks;
pub use trigger::Triggers;
