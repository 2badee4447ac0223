//! HTTPS with actix-web, and connection upgrades.
//!
//! `exec`, `attach`, `port-forward` and proxies upgrade a connection to WebSocket or, for clients before Kubernetes
//! 1.31 and for kube-apiserver, to SPDY/3.1. Actix supports only the former. So each request's head is inspected
//! (`inspect`), and a SPDY upgrade is presented to actix as a WebSocket one. [`Upgrade::requested`] returns the
//! original protocol, and [`relay`] relays the stream to a backend without parsing it. `heads` and `targets` also get
//! other requests past actix that Go's server accepts.
//!
//! [`send_goaway`] sends a GOAWAY that makes an HTTP/2 client reconnect, which actix cannot do either (`frames`).
//! `streams` and `head_timeout` add two limits that actix lacks, and `close` ends HTTP/2 connections at shutdown.
//! `backlog` and `linger` keep the last input and output of an upgraded connection from being lost.

mod backlog;
mod close;
mod frames;
mod head_timeout;
mod heads;
mod huffman;
mod inspect;
mod linger;
mod resets;
mod server;
mod streams;
mod targets;
mod upgrade;

pub use frames::send_goaway;
pub use server::{Settings, serve};
pub use upgrade::{BandwidthLimit, Error, PROTOCOL_VERSION, Upgrade, join, relay};
