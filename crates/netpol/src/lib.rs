//! Evaluates NetworkPolicies, without I/O.
//!
//! The network agent compiles [`Policy`]s into firewall rules, and `trireme why` reports which of them block a
//! [`Connection`]. Both use this crate, so that they interpret a policy in the same way.
//!
//! Parsing never fails. The API server validates policies, and any part that is still malformed allows nothing.

mod addresses;
mod connection;
mod pod;
mod policy;
mod port;

pub use addresses::AddressSet;
pub use connection::Connection;
pub use pod::{Labels, Namespaces, Pod, labels};
pub use policy::{Direction, Peer, Policy, Rule};
pub use port::{Port, PortRange, Protocol};
