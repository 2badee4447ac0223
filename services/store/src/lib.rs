//! The store: replicates the cluster's data on 1, 3 or 5 members and serves etcd's v3 API.
//!
//! A write becomes a command in the Raft log, which every member applies in the same order. It is acknowledged when a
//! majority has it on disk and it is applied. Each version of a key is kept with its causes until it is compacted. Any
//! member serves clients, and followers forward writes to the leader.
//!
//! # Tasks
//!
//! | task | owns | input |
//! |---|---|---|
//! | Raft core (openraft) | term, votes, membership, replication | openraft's queue, behind `raft::Node` |
//! | apply (`StateMachine`) | the state; publishes views and revisions | committed entries |
//! | `store-wal` (thread) | the log files: one frame and one fsync for all waiting writes | a queue |
//! | proposer | pending commands, which it batches into one log entry | a bounded queue; "too many requests" when full |
//! | forwarder | on a follower, pending commands, which it batches into one call to the leader | a bounded queue |
//! | read index | pending reads, which share one quorum round or one call to the leader | a bounded queue |
//! | lessor (actor) | lease deadlines, on the leader | a bounded mailbox, and views |
//! | one per watch stream | its watches and their progress | its client's requests, views and revisions |
//! | publisher (actor) | its position in the stream of revisions, and the head timer | revisions; it skips ahead when it lags |
//! | membership | on the leader, completing membership changes | a timer |
//! | admission | when a member that started empty may vote | the other members' reports |
//! | rollback | on the leader, starting a new term for a member that lost entries | the Raft client's reports |
//! | snapshots | the decision to take a snapshot | the log's size |
//! | trim | finishing a compaction when there are no writes | views |
//!
//! # Invariants
//!
//! - Nothing is acknowledged before it is on the disks of a majority.
//! - A `raft::View` is immutable and only the apply task creates one, so reads never block writes.
//! - A proposal with an unknown outcome is never retried; its client gets an error.
//! - A slow watcher, reader or bus delays no one else, and catches up from a view.
//! - No openraft type is used outside `raft`.

mod api;
pub mod backup;
mod bootstrap;
mod config;
mod data_dir;
mod entry;
mod error;
mod export;
mod lease;
mod metrics_task;
mod mvcc;
mod publish;
mod quota;
mod raft;
mod serve;
mod trace;
mod trim;

pub use config::Config;
pub use entry::main;
