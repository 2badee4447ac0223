//! HTTPS by actix-web, and connections that become something else.
//!
//! `exec`, `attach`, `port-forward` and proxies turn a connection into a WebSocket or, for clients of before Kubernetes
//! 1.31 and for stock API servers, into SPDY/3.1. Actix knows the first only: what follows any other head it takes for more
//! requests. So the first head of a connection is looked at before actix reads it (`heard`), and one that asks for SPDY
//! reaches it as one that asks for a WebSocket. [`Upgrade::asked`] tells the application which of them it was.
//!
//! Nobody here reads what then passes: [`follow`] joins the connection with that to a backend which speaks the protocol.
//!
//! Clients of HTTP/2 are sent elsewhere by [`retire`], for which actix has no way either (`frames`).

mod frames;
mod heard;
mod linger;
mod server;
mod upgrade;

pub use frames::retire;
pub use server::{Settings, serve};
pub use upgrade::{Error, PROTOCOL_VERSION, Pace, Upgrade, follow, join};
