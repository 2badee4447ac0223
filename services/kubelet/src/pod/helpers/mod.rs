//! Accessors, arithmetic and small types that every other layer uses.

pub mod backoff;
pub mod desired;
pub mod expand;
pub mod failure;
pub mod qos;
pub mod resources;
pub mod view;
