//! Tests of the cluster's names and of the wire protocol.

mod names;
mod objects;
mod wire;
